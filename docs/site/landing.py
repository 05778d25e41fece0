"""Prepares the template of the landing page, index.html, and links the site's title to it."""

from collections.abc import Callable
from typing import Any

from sphinx.application import Sphinx


def _extend_context(
    app: Sphinx, _page: str, _template: str, context: dict[str, Any], _: Any
) -> None:
    def code(language: str, caller: Callable[[], str]) -> str:
        """Highlight the body of a template's `call` block."""
        html = app.builder.highlighter.highlight_block(caller().strip(), language)
        return f'<div class="highlight-{language}">{html}</div>'

    context["code"] = code
    context["master_doc"] = "index"  # the theme links the title to this page


def setup(app: Sphinx) -> dict[str, bool]:
    """Register this extension."""
    app.connect("html-page-context", _extend_context)
    return {"parallel_read_safe": True}
