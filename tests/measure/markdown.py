"""Writes and reads Markdown tables, the output format of the measurement scripts."""

from itertools import groupby


def rounded(figure):
    """Format a number with about three significant digits."""
    if figure >= 100:
        return f"{float(f'{figure:.3g}'):,.0f}"
    return f"{figure:.1f}" if figure >= 10 else f"{figure:.2f}"


def text_of(cell):
    if isinstance(cell, str):
        return cell
    if isinstance(cell, int):
        return f"{cell:,}"
    return "< 0.01" if 0 < cell < 0.005 else rounded(cell)


def line_of(cells):
    return f"| {' | '.join(map(text_of, cells))} |"


def table(head, rows=()):
    return "\n".join([line_of(head), "|---|" + "--:|" * (len(head) - 1), *map(line_of, rows)])


def print_head(*columns):
    print(f"\n{table(columns)}", flush=True)  # noqa: T201 - the result


def print_row(*cells):
    print(line_of(cells), flush=True)  # noqa: T201 - the result


def tables_in(lines):
    """Return the header and the rows of each table, ignoring all other lines."""
    tables = []
    for is_table, group in groupby(lines, lambda line: line.startswith("|")):
        if is_table:
            head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in group)
            tables.append((head, rows))
    return tables


def number_in(cell):
    """Return the number with which a cell starts."""
    return float(cell.split()[0].replace(",", ""))
