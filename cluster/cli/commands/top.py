"""`hypercache top`: a live view of the whole cluster in the terminal.

One node gathers most of it from the others, as it does for the console. If that node does not
answer, the next target or member is asked.
"""

import argparse
import os
import signal
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import attrs
import trio

from cluster.cli.asking import EACH_BY_ITSELF, ask_all, find_members, first_answer
from cluster.cli.commands.activity import busiest_keys, slowest_requests
from cluster.cli.commands.top_page import (
    PIPED_COLUMNS,
    SORTS,
    View,
    clients_of_all,
    page,
    piped_rows,
)
from cluster.cli.exits import DONE
from cluster.cli.parsing import Commands
from cluster.cli.shell import Shell
from cluster.errors import ClusterError, Forbidden, Unauthorized
from cluster.management.diagnosis.answers import ALIVE, Answer, SurveyedMember
from cluster.process.signals import STOPS, receive_signals
from cluster.unix import IS_UNIX

if IS_UNIX:
    import termios

QUIT: Final = ("q", "\x03", "\x04")
"""Keys that end it: also Ctrl-C and Ctrl-D, since the terminal passes them on."""
_LOCAL_MODES: Final = 3
"""The position of `lflag` in the attributes of a terminal."""


def add_commands(commands: Commands) -> None:
    """Add the command."""
    top = commands.add("top", _top, without_level=EACH_BY_ITSELF)
    top.add_argument("--once", action="store_true", help="print once and exit, as when piped")
    top.add_argument(
        "--sort", choices=SORTS, default="node", help="column to sort nodes by (default: node)"
    )


async def _top(shell: Shell, arguments: argparse.Namespace) -> int:
    output = shell.output
    view = await look(shell)
    if output.as_json:
        output.json(attrs.asdict(view))
    elif not output.for_people:
        output.table(PIPED_COLUMNS, piped_rows(view, arguments.sort))
    elif arguments.once:
        output.line(page(view, arguments.sort))
    elif not IS_UNIX:
        output.line(page(view, arguments.sort))
        output.remark("the live view needs Linux or macOS: use the console in a browser")
    else:
        await _Watch(shell, view, arguments.sort).run()
    return DONE


async def look(shell: Shell) -> View:
    """Ask for all that is shown.

    Raises:
        Unavailable: no target answers.
    """
    _, overview = await first_answer(shell, "overview", {})
    members = [each for each in await find_members(shell) if each.state == ALIVE]
    clients = await _busiest_clients(shell, members)
    try:
        hot = await ask_all(shell, members, "hot_keys")
        slow = await ask_all(shell, members, "slow_requests")
        queues = await ask_all(shell, members, "queues") if overview["databases"] else []
    except Unauthorized, Forbidden:  # this identity may not read keys
        return View(overview, busiest_clients=clients)
    rows = [row for body in _bodies(queues) for row in body["queues"]]
    rows.sort(key=lambda row: -row["length"])
    gaps = [gap for each in queues for gap in (each.body["gaps"] if each.body else [each.error])]
    keys = busiest_keys(_bodies(hot))
    return View(overview, keys, slowest_requests(_bodies(slow)), rows, gaps, clients)


async def _busiest_clients(shell: Shell, members: Sequence[SurveyedMember]) -> list[dict[str, Any]]:
    try:
        return clients_of_all(_bodies(await ask_all(shell, members, "busiest_clients")))
    except Unauthorized, Forbidden:  # only admins may see clients
        return []


def with_members(shell: Shell, view: View) -> Shell:
    """Return the shell with all members as further targets: the first ones may fail meanwhile."""
    options = shell.options
    members = (row["address"] for row in view.overview["nodes"])
    targets = tuple(dict.fromkeys((*options.targets, *members)))
    return attrs.evolve(shell, options=attrs.evolve(options, targets=targets))


def _bodies(answers: Sequence[Answer]) -> list[Any]:
    return [each.body for each in answers if each.body is not None]


class _Watch:
    """The page on the terminal.

    It is drawn again when a key is pressed, figures arrive, or the terminal gets another size.
    """

    def __init__(self, shell: Shell, view: View, sort: str) -> None:
        self._shell: Final = shell
        self._view = view
        self._sort = sort
        self._error = ""

    async def run(self) -> None:
        """Show the page until a key or a signal ends it."""
        from rich.console import Console  # noqa: PLC0415 - loads rich, for people only
        from rich.live import Live  # noqa: PLC0415

        console = Console()
        with (
            receive_signals() as signals,
            _single_keys(),
            Live(console=console, screen=True, auto_refresh=False) as self._live,
        ):
            self._draw()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow_keys, nursery.cancel_scope)
                nursery.start_soon(self._refresh)
                nursery.start_soon(self._follow_size)
                async for number in signals:
                    if number in STOPS:
                        break
                nursery.cancel_scope.cancel()

    def _draw(self) -> None:
        from rich.text import Text  # noqa: PLC0415

        console = self._live.console
        parts = [
            f"NO ANSWER, showing stale data: {self._error}" if self._error else "",
            page(self._view, self._sort, console.width),
        ]
        text = Text.from_ansi("\n\n".join(filter(None, parts)))  # tables have styles
        lines = text.wrap(console, console.width)[: console.height - 2]
        keys = "   ".join(f"{name[0]} {name}" for name in SORTS)
        help_line = Text(f"q quit   sort by: {keys}", overflow="ellipsis", no_wrap=True)
        self._live.update(Text("\n").join([*lines, Text(), help_line]), refresh=True)

    async def _refresh(self) -> None:
        while True:
            await trio.sleep(self._view.overview["interval_s"])
            try:
                self._view = await look(with_members(self._shell, self._view))
                self._error = ""
            except ClusterError as error:
                self._error = str(error)
            self._draw()

    async def _follow_size(self) -> None:
        """Draw again when the terminal gets another size."""
        with trio.open_signal_receiver(signal.SIGWINCH) as resized:
            async for _ in resized:
                self._draw()

    async def _follow_keys(self, scope: trio.CancelScope) -> None:
        async for key in _pressed():
            if key in QUIT:
                scope.cancel()
            for name in SORTS:
                if name[0] == key:
                    self._sort = name
                    self._draw()


@contextmanager
def _single_keys() -> Iterator[None]:
    """Let the terminal pass on each key at once, without showing it."""
    if sys.stdin is None or not sys.stdin.isatty():
        yield
        return
    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    changed: list[Any] = [*before]
    changed[_LOCAL_MODES] &= ~(termios.ICANON | termios.ECHO | termios.ISIG)
    termios.tcsetattr(descriptor, termios.TCSADRAIN, changed)
    try:
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


async def _pressed() -> AsyncIterator[str]:
    """Yield the keys that are pressed; none without a terminal."""
    if sys.stdin is None or not sys.stdin.isatty():
        return
    number = sys.stdin.fileno()
    while True:
        await trio.lowlevel.wait_readable(number)
        keys = os.read(number, 64)
        if not keys:
            return
        for key in keys.decode(errors="replace"):
            yield key
