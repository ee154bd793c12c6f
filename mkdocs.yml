# `mkdocs serve` shows docs/ as a site, and `mkdocs build --strict` writes it. The site loads nothing from other hosts.
# The navigation follows the index of each folder: see the hook.
site_name: outrider
site_dir: build/site
use_directory_urls: false     # so that the pages also open from the disk
theme:
  name: mkdocs
  highlightjs: false          # it would come from a CDN
  navigation_depth: 2
hooks:
  - scripts/lib/mkdocs_hook.py
