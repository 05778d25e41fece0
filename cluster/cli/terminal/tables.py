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
    widths = _widths(list(zip(columns, *rows, strict=True)), console.width)
    if widths is None:
        text = _listed(columns, rows)
    else:
        table = Table(show_edge=False, pad_edge=False)
        for column, column_width in zip(columns, widths, strict=True):
            table.add_column(column, overflow="fold", width=column_width)
        for row in rows:
            table.add_row(*map(Text, row))
        with console.capture() as captured:
            console.print(table)
        text = captured.get().rstrip("\n")
    return f"{title}\n{text}" if title else text


def _widths(columns: Sequence[Sequence[str]], total: int) -> list[int] | None:
    """Share out the width so that no word is broken; None if it is too small for that.

    Each column gets the width of its longest word. The rest goes to the narrowest of those that
    are still wrapped.
    """
    widths = [max(1, *map(_longest_word, column)) for column in columns]
    wanted = [max(map(cell_len, column)) for column in columns]
    spare = total - sum(widths) - BETWEEN_CHARS * (len(columns) - 1)
    if spare < 0:
        return None
    for _ in range(spare):
        wrapped = [at for at, width in enumerate(widths) if width < wanted[at]]
        if not wrapped:
            break
        widths[min(wrapped, key=widths.__getitem__)] += 1
    return widths


def _longest_word(cell: str) -> int:
    return max(map(cell_len, cell.split()), default=0)


def _listed(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    longest = max(map(len, columns))
    return "\n\n".join(
        "\n".join(f"{name:<{longest}}  {cell}" for name, cell in zip(columns, row, strict=True))
        for row in rows
    )
