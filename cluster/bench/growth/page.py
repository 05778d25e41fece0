"""Puts the tables of a run into a page of Markdown, between two marks that have its title."""

import re
from pathlib import Path

from cluster.bench.findings import Findings, tables_of


def marks_of(title: str) -> tuple[str, str]:
    """Return the lines before and after the tables of the findings with this title."""
    return f"<!-- {title}: written by the benchmark -->", f"<!-- {title}: end -->"


def check_page(path: Path, title: str) -> None:
    """Check that a page has the marks, before minutes are spent on its figures.

    Raises:
        ValueError: it has not, or cannot be read; the message is one line.
    """
    try:
        text = path.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        raise ValueError(f"--page: cannot read {path}: {error.strerror}") from None
    if not _between(title).search(text):
        raise ValueError(f"--page: {path} needs the lines {' and '.join(marks_of(title))}")


def write_page(path: Path, findings: Findings) -> None:
    """Replace what stands between the marks."""
    first, last = marks_of(findings.title)
    setup = findings.setup
    redis = f" and Redis {setup['redis']}" if "redis" in setup else ""
    blocks = [
        first,
        f"Measured on {setup['cpu_count']} cores with Python {setup['python']}{redis}.",
    ]
    for head, *rows in tables_of(findings.curves):
        lines = [head, ["---", *["--:"] * (len(head) - 1)], *rows]
        blocks.append("\n".join(f"| {' | '.join(line)} |" for line in lines))
    tables = "\n\n".join([*blocks, last])
    text = _between(findings.title).sub(lambda _: tables, path.read_text(encoding="utf-8"))
    path.write_text(text, encoding="utf-8")


def _between(title: str) -> re.Pattern[str]:
    return re.compile(".*?".join(map(re.escape, marks_of(title))), re.DOTALL)
