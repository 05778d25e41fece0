"""Shows the progress of long work: as a bar for people, as some lines in a pipe."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

from cluster.cli.terminal.output import Printer
from cluster.cli.terminal.quoting import harmless

Show: TypeAlias = Callable[[int, int, str], None]
"""Takes the total amount of work, the amount left, and the reason for waiting, if any. The reason
is printed once, until it changes."""

STEP_PERCENT: Final = 25
"""In a pipe, a line is printed for each step."""


@contextmanager
def shown_progress(output: Printer, title: str) -> Iterator[Show]:
    """Show progress on standard error; a bar disappears at the end."""
    if not output.remarks.isatty():
        yield _lines(output, title)
        return
    from rich.console import Console  # noqa: PLC0415 - loads rich, for people only
    from rich.progress import (  # noqa: PLC0415
        BarColumn,
        Progress,
        TaskProgressColumn,
        TextColumn,
        TimeRemainingColumn,
    )

    columns = (
        TextColumn("{task.description}"),
        BarColumn(),
        TaskProgressColumn(),
        TimeRemainingColumn(),
    )
    console = Console(file=output.remarks)
    with Progress(*columns, console=console, transient=True) as bar:
        task = bar.add_task(harmless(title), total=None)
        last_waiting = ""

        def show(total: int, to_go: int, waiting: str) -> None:
            nonlocal last_waiting
            bar.update(task, total=total, completed=total - to_go)
            if waiting and waiting != last_waiting:  # above the bar
                console.print(f"hypercache: {harmless(waiting)}", markup=False, highlight=False)
            last_waiting = waiting

        yield show


def _lines(output: Printer, title: str) -> Show:
    """Return a function that prints progress as lines, for output that is no terminal."""
    next_percent, last_waiting = 0, ""

    def show(total: int, to_go: int, waiting: str) -> None:
        nonlocal next_percent, last_waiting
        percent = 100 * (total - to_go) // max(1, total)
        if percent >= next_percent:
            output.remark(f"{title}: {percent} %")
            next_percent = percent - percent % STEP_PERCENT + STEP_PERCENT
        if waiting and waiting != last_waiting:
            output.remark(f"{title}: {waiting}")
        last_waiting = waiting

    return show
