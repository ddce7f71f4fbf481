"""An mdBook preprocessor that makes links to files outside docs/ work in the site.

Each linked file becomes a page under repository/. Markdown is rendered and its links are followed in turn, other
files are shown as code, and a directory is shown as a list of its entries. A link to a missing file stays unchanged,
so that .ci/site-links reports it.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
# The first two alternatives consume code, so that text in it is not mistaken for a link.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`\n]*`|\]\((?P<path>[^)#:\s]+)(?=[#)])", re.DOTALL)


def site_path(source: Path) -> Path:
    """Returns the path of a file within the book."""
    if source.is_relative_to(DOCS):
        return source.relative_to(DOCS)
    return Path("repository", f"{str(source.relative_to(ROOT)).removesuffix('.md')}.md")


def rewrite_links(markdown: str, source: Path, linked_files: set[Path]) -> str:
    """Points the links of `source` into the book, and adds their targets outside docs/ to `linked_files`."""

    def rewrite(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = (source.parent / match["path"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            return match[0]
        if not target.is_relative_to(DOCS):
            linked_files.add(target)
        return f"]({os.path.relpath(site_path(target), site_path(source).parent)}"

    return CODE_OR_LINK.sub(rewrite, markdown)


def render(source: Path, linked_files: set[Path]) -> str:
    """Returns the Markdown of the page for a file or directory outside docs/."""
    heading = f"# `{source.relative_to(ROOT)}`\n\n"
    if source.is_dir():
        names = sorted(entry.name for entry in source.iterdir() if not entry.name.startswith((".", "__pycache__")))
        return f"{heading}This directory of the repository contains:\n\n" + "".join(f"- `{name}`\n" for name in names)
    text = source.read_text(encoding="utf-8")
    if source.suffix == ".md":
        return rewrite_links(text, source, linked_files)
    return f"{heading}``````{source.suffix.lstrip('.')}\n{text.rstrip()}\n``````\n"


def chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin.buffer)
    linked_files: set[Path] = set()
    for chapter in chapters(book["items"]):
        chapter["content"] = rewrite_links(chapter["content"], DOCS / chapter["path"], linked_files)
    pages: dict[Path, str] = {}
    while pending := linked_files - pages.keys():
        pages |= {source: render(source, linked_files) for source in pending}
    book["items"].append({"PartTitle": "Files of the repository"})
    for source, content in sorted(pages.items()):
        name = "/".join(source.relative_to(ROOT).parts[-2:])
        chapter = {"name": name, "content": content, "path": str(site_path(source))}
        book["items"].append({"Chapter": chapter | {"sub_items": [], "parent_names": []}})
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
