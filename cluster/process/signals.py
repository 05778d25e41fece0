"""How a node responds to the signals of an operating system.

SIGTERM and SIGINT shut it down cleanly. So does SIGHUP if the process has a terminal: it means that
the terminal was closed. In a service, which has no terminal, SIGHUP asks the node to read files
again, and so do SIGUSR1 and SIGUSR2: see `reloaded_files`. If there are no such files, these
signals are only logged, since a node must not lose its memory to them. If `nohup` has disabled a
signal, it stays disabled. All other signals have their usual effect.
"""

import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio
from loguru import logger

from cluster.unix import IS_UNIX

STOPS: Final = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGHUP} if IS_UNIX else ())
HARMLESS: Final = frozenset({signal.SIGUSR1, signal.SIGUSR2} if IS_UNIX else ())
"""Both are empty on Windows, where commands import this module but do not use it."""

AGAIN_S: Final = 1.0
"""A stop signal counts as a second one only if it comes this much later. Earlier, it is the same
request by another way: a terminal signals a whole group of processes, and the launcher in that
group passes the signal on."""


@contextmanager
def receive_signals() -> Iterator[AsyncIterator[int]]:
    """Receive the signals that a node responds to while the block runs.

    Afterwards they are ignored: the process is about to end, and must keep its exit code.
    """
    numbers = STOPS | HARMLESS
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        numbers -= {signal.SIGHUP}
    for number in numbers:
        signal.signal(number, signal.SIG_IGN)  # trio restores this at the end
    with trio.open_signal_receiver(*numbers) as signals:
        yield signals


async def follow_signals(
    signals: AsyncIterator[int],
    stop: Callable[[], Awaitable[None]],
    stop_now: Callable[[], None],
    reload: Callable[[], bool] = lambda: False,
) -> None:
    """Respond to signals, until cancelled.

    Args:
        signals: the numbers of received signals.
        stop: shuts the node down cleanly; called once.
        stop_now: stops it without waiting for requests, at a second signal.
        reload: reads files again; returns False if there are none.
    """
    terminal = has_terminal()
    first_stop_at_s: float | None = None
    async with trio.open_nursery() as nursery:
        async for number in signals:
            name = signal.Signals(number).name
            if number in HARMLESS or (number == signal.SIGHUP and not terminal):
                if not reload():
                    text = "{}: no file to reload; SIGTERM stops the node"
                    logger.warning(text, name)
            elif first_stop_at_s is None:
                first_stop_at_s = trio.current_time()
                logger.info("{}: shutting down cleanly", name)
                nursery.start_soon(stop)
            elif trio.current_time() - first_stop_at_s >= AGAIN_S:
                logger.warning("{}: stopping without waiting for requests", name)
                stop_now()


def has_terminal() -> bool:
    """Whether this process has a terminal, wherever its output goes."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return False
    return True
