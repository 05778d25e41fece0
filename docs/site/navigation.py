"""Makes the navigation from the index pages, which are ordinary Markdown.

Each section of docs/README.md is a group. It has the pages whose links begin the items of its
lists. The README.md of a folder has below it the pages of that folder to which it links. A page
that is in neither fails the build.
"""

import posixpath
import re

from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx

ITEM = re.compile(r"^\* \[([^]]+)\]\(([^)#]+)\.md\)", re.MULTILINE)
NEIGHBOUR = re.compile(r"\]\(([\w-]+)\.md[#)]")


def _tree(entries: list[str], caption: str = "") -> str:
    options = [":hidden:", *([f":caption: {caption}"] if caption else [])]
    return "\n".join(["\n```{toctree}", *options, *entries, "```\n"])


def _add_trees(app: Sphinx, page: str, source: list[str]) -> None:
    if page == app.config.root_doc:
        for section in source[0].split("\n## ")[1:]:
            entries = [f"{title} <{target}>" for title, target in ITEM.findall(section)]
            source[0] += _tree(entries, caption=section.partition("\n")[0])
    elif page.startswith("docs/") and posixpath.basename(page) == "README":
        entries = list(dict.fromkeys(NEIGHBOUR.findall(source[0])))
        source[0] += _tree(entries) if entries else ""


def setup(app: Sphinx) -> dict[str, bool]:
    """Register this extension."""
    app.connect("source-read", _add_trees)
    app.add_lexer("mermaid", TextLexer)  # drawing it would take a script from the network
    return {"parallel_read_safe": True}
