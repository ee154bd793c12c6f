# `mkdocs serve` shows docs/ as a site, and `mkdocs build --strict` writes it. The site loads nothing from other hosts.
# The navigation follows docs/index.md: see the hook.
site_name: Outrider
site_dir: build/site
use_directory_urls: false     # so that the pages also open from the disk
theme:
  name: material
  font: false                 # fonts would come from another host
  features: [navigation.tabs, navigation.top]
  palette: { primary: blue grey }
extra_css: [site.css]
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.snippets: { check_paths: true }
  - pymdownx.tabbed: { alternate_style: true }
hooks:
  - scripts/lib/mkdocs_hook.py
