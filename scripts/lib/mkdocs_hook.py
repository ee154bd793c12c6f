"""Lets mkdocs build pages that were written for a repository browser. Requires mkdocs 1.4."""
import html
import pathlib
import posixpath
import re

from mkdocs.structure.files import File

# These files outside docs/ become pages too, so that the site's search finds them.
PROJECT_PAGES = {"README.md": "project/overview.md", "SECURITY.md": "project/security.md",
                 "bench/README.md": "project/benchmarks.md", "ARCHITECTURE.md": "project/architecture.md",
                 "CONTRIBUTING.md": "project/contributing.md", "CHANGELOG.md": "project/changelog.md",
                 "PATTERNS.md": "project/patterns.md"}
RELATIVE_LINK = re.compile(r"\[([^\[\]]*)\]\((?![a-z]+:)([^)#\s]+)([^)\s]*)\)")
COPY_PAGE = """<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width,initial-scale=1">
<title>{path} - Outrider</title><link rel="stylesheet" href="{top}site.css">
<body class="repository-file"><nav><a href="{top}index.html">Outrider documentation</a> / {path}</nav>
<pre>{text}</pre>
"""

# The other files that a page links to, as paths from the top of the repository.
linked_files = set()


def github_anchor(heading, _):
    return re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-")


def repository(config):
    return pathlib.Path(config["docs_dir"]).parent


def copy_path(path):
    """Returns where the site has its copy of a file. Web servers often hide names such as .ci."""
    return f"source/{path.lstrip('.')}.html"


def navigation(index):
    """Makes a group of the pages under each heading of the table of contents."""
    def pages(text):
        return list(dict.fromkeys(re.findall(r"\]\((\w[\w/-]*\.md)\)", text)))

    return [{section.splitlines()[0]: pages(section)}
            for section in index.split("\n## ")[1:] if pages(section)]


def on_config(config):
    """Lists the pages in the order of the table of contents, and makes anchors as GitHub does."""
    index = pathlib.Path(config["docs_dir"], "index.md").read_text(encoding="utf-8")
    config["nav"] = [{"Home": "index.md"}, *navigation(index)]
    config["nav"].append({"Project": list(PROJECT_PAGES.values())})
    config["mdx_configs"]["toc"] = {"slugify": github_anchor, "permalink": True}
    linked_files.clear()
    return config


def on_files(files, config):
    for source, name in PROJECT_PAGES.items():
        file = File(name, config["docs_dir"], config["site_dir"], config["use_directory_urls"])
        file.abs_src_path = str(repository(config) / source)
        files.append(file)
    return files


def on_page_markdown(markdown, page, config, **_):
    """Points each relative link at the site's page for its target, or else at a copy of the target."""
    source = pathlib.Path(page.file.abs_src_path).relative_to(repository(config))
    here = posixpath.dirname(page.file.src_uri) or "."

    def rewrite(link):
        text, target, anchor = link.groups()
        path = posixpath.normpath(posixpath.join(source.parent, target))
        if path.startswith("docs/") or path in PROJECT_PAGES:
            name = PROJECT_PAGES.get(path, path.removeprefix("docs/"))
            return f"[{text}]({posixpath.relpath(name, here)}{anchor})"
        linked_files.add(path)
        # mkdocs would report a Markdown link to the copy as broken, because the copy is written later.
        return f'<a href="{posixpath.relpath(copy_path(path), here)}">{text}</a>'

    return RELATIVE_LINK.sub(rewrite, markdown)


def on_post_build(config):
    """Copies the linked files into the site, so that links work offline and need no repository URL."""
    for path in linked_files:
        source = repository(config) / path
        if source.is_dir():
            text = "\n".join(sorted(one.name for one in source.iterdir()))
        else:
            text = source.read_text(encoding="utf-8")
        copy = pathlib.Path(config["site_dir"], copy_path(path))
        copy.parent.mkdir(parents=True, exist_ok=True)
        top = "../" * copy_path(path).count("/")
        copy.write_text(COPY_PAGE.format(path=path, top=top, text=html.escape(text)), encoding="utf-8")
