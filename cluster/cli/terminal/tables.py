"""Tables for people, as wide as their terminal."""

from collections.abc import Sequence
from typing import Final

from rich.cells import cell_len
from rich.console import Console
from rich.table import Table
from rich.text import Text

BETWEEN_CHARS: Final = 3
"""Width of the gap between two columns: a line with a blank on both sides."""


def drawn(
    columns: Sequence[str], rows: Sequence[Sequence[str]], title: str = "", width: int | None = None
) -> str:
    """Return a table as text. Cells are data, never markup.

    Sentences are wrapped. If a word, such as an address or a key, does not fit into its column,
    each row becomes a list of lines instead, so that every word can be copied.

    Args:
        columns: their names.
        rows: their cells.
        title: a line above the table; empty: none.
        width: width of the terminal; None: detect it.
    """
    console = Console(width=width)
    table = Table(show_edge=False, pad_edge=False)
    for column in columns:
        table.add_column(column, overflow="fold")
    for row in rows:
        table.add_row(*map(Text, row))
    words = (max(map(_longest_word, column)) for column in zip(columns, *rows, strict=True))
    if sum(words) + BETWEEN_CHARS * (len(columns) - 1) > console.width:
        text = _listed(columns, rows)
    else:
        with console.capture() as captured:
            console.print(table)
        text = captured.get().rstrip("\n")
    return f"{title}\n{text}" if title else text


def _longest_word(cell: str) -> int:
    return max(map(cell_len, cell.split()), default=0)


def _listed(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    longest = max(map(len, columns))
    return "\n\n".join(
        "\n".join(f"{name:<{longest}}  {cell}" for name, cell in zip(columns, row, strict=True))
        for row in rows
    )
