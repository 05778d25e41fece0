"""Assembles the page: template, style, scripts and the data of one run, in one text.

Text from a run (keys, values, errors) reaches the page only as JSON in a block that browsers do not
execute, with `<`, `>` and `&` escaped, and is shown only as text nodes. A content security policy
with the hashes of the page's own style and script is the second barrier: nothing else runs, and
nothing is loaded.
"""

import base64
import hashlib
import html
import json
import re
from collections.abc import Sequence
from importlib import resources
from os import PathLike
from pathlib import Path
from typing import Any, Final

from chaos.history.result import Run
from chaos.report.data import page_data

SCRIPTS: Final = (
    "base.js",
    "head.js",
    "violations.js",
    "view.js",
    "lanes.js",
    "operations.js",
    "timeline.js",
    "overview.js",
    "moves.js",
    "flow.js",
    "causes.js",
    "tables.js",
    "page.js",
)
"""In the order of their dependencies; the last one starts the page."""

_ESCAPES: Final = str.maketrans({"<": "\\u003c", ">": "\\u003e", "&": "\\u0026"})
_SVG_NAMESPACE: Final = ' xmlns="http://www.w3.org/2000/svg"'
"""A file needs it, and a picture within HTML does not."""
_SLOT: Final = re.compile(r"\{\{(\w+)\}\}")


def write(run: Run, path: str | PathLike[str], notes: Sequence[str] = ()) -> None:
    """Write the report of a run.

    Args:
        run: the run; it is not changed.
        path: the file to create or overwrite, usually `*.html`; its folder must exist.
        notes: what a search has found out about the run, as printed in the terminal.

    Raises:
        OSError: the file cannot be written.
    """
    # Names from a command line may hold bytes that are no valid text.
    page = render(run, notes).encode("utf-8", "backslashreplace")
    Path(path).write_bytes(page)


def render(run: Run, notes: Sequence[str] = ()) -> str:
    """Return the page of a run as text; equal runs give equal text."""
    style = "\n".join((_of_console("base.css"), _part("page.css")))
    script = "\n".join(_part(name) for name in SCRIPTS)
    slots = {
        "policy": _policy(style, script),
        "title": html.escape(f"{run.verdict.value}: {run.scenario}, seed {run.seed}"),
        "command": html.escape(run.command),
        "icon": _of_console("icon.svg").replace(_SVG_NAMESPACE, ""),
        "style": style,
        "data": embedded(page_data(run, notes)),
        "script": script,
    }
    # One pass, so that the name of a slot inside the data is not replaced.
    return _SLOT.sub(lambda match: slots[match[1]], _part("page.html"))


def embedded(data: dict[str, Any]) -> str:
    """Return JSON that is safe inside a `<script>` element, whatever its strings hold.

    Raises:
        ValueError: a number is not finite, which JSON cannot express.
    """
    text = json.dumps(data, ensure_ascii=True, allow_nan=False, separators=(",", ":"))
    return text.translate(_ESCAPES)


def _part(name: str) -> str:
    return resources.files("chaos.report").joinpath(name).read_text(encoding="utf-8")


def _of_console(name: str) -> str:
    return resources.files("cluster.management.http").joinpath("static", name).read_text("utf-8")


def _policy(style: str, script: str) -> str:
    return f"default-src 'none'; style-src {_hash(style)}; script-src {_hash(script)}"


def _hash(text: str) -> str:
    digest = hashlib.sha256(text.encode()).digest()
    return f"'sha256-{base64.b64encode(digest).decode()}'"
