"""The selector of a simulated event loop, which waits in virtual time."""

import selectors
import socket
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from math import inf
from typing import Any, Final

import trio

from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import (
    STEP_S,
    RunOver,
    back_off,
    block_on,
    current_worker_thread,
    on_loop,
)

FREE_TURNS: Final = 100
"""A loop that is never idle takes `STEP_S` for this many turns, so that a polling loop ends."""
SHORTEST_WAIT_S: Final = 1e-6
REAL_WAIT_S: Final = 0.02
REAL_WAITS: Final = 100
"""How often to wait `REAL_WAIT_S` for the reply of a real server, with `STEP_S` in between."""


class VirtualSelector(selectors.DefaultSelector):  # type: ignore[misc,valid-type,unused-ignore]
    """Waits for timers and wake-ups in virtual time, and polls real sockets if there are any.

    While a reply from a real server is due, virtual time almost stands still. Otherwise every
    timeout would expire first. The other workers continue, since the reply may depend on them.
    """

    def __init__(self, process: Process) -> None:
        super().__init__()
        self._process: Final = process
        self._token: Final = on_loop(trio.lowlevel.current_trio_token)
        self._trio_thread: Final = on_loop(threading.get_ident)
        self._woken: trio.Event | None = None
        self.is_reply_certain: Callable[[], bool] = bool
        """Whether a real server is about to answer. Then no virtual time passes until it has."""
        self._has_news = False
        self._turn_at_s = 0.0
        self._turns = self._real_waits = self._waits_in_vain = 0

    def register(self, *args: Any, **kwargs: Any) -> selectors.SelectorKey:
        """Watch a real file. Drivers in C do this for each reply, and again while they wait."""
        if self._waits_in_vain < REAL_WAITS:
            self.expect_reply()
        key = super().register(*args, **kwargs)
        with suppress(OSError), ExitStack() as stack:  # it may be a pipe
            end = socket.socket(fileno=key.fd)
            stack.callback(end.detach)
            end.recv(0)  # shows `boundary` the connection, even if C code has opened it
        return key

    def expect_reply(self) -> None:
        """Give a real server time to answer."""
        self._real_waits = REAL_WAITS

    def wake(self) -> None:
        """End the current or next wait. Any thread can call this."""
        self._has_news = True
        woken, self._woken = self._woken, None
        if woken is None or not self._process.is_alive:
            return
        if current_worker_thread() is not None or threading.get_ident() == self._trio_thread:
            on_loop(woken.set)
        else:
            self._token.run_sync_soon(woken.set)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Return the real files that are ready, at the latest after `timeout` virtual seconds."""
        __tracebackhide__ = True
        if not self._process.is_alive:
            raise RunOver
        world = self._process.simulation.world
        if self.get_map() and self._turns < FREE_TURNS and self.is_reply_certain():
            if timeout == 0:  # the other tasks go first, however fast the server is
                self._turns += 1
                return []
            self._turns = self._real_waits = 0
            if ready := super().select(REAL_WAIT_S * REAL_WAITS):
                return ready
        self._turns = self._turns + 1 if world.now_s() == self._turn_at_s else 0
        self._turn_at_s = world.now_s()
        if self._turns >= FREE_TURNS:
            block_on(self._process, partial(world.sleep, STEP_S))
            timeout = 0
        if timeout == 0:
            return super().select(0) if self.get_map() else []
        left_s, waited_s = inf if timeout is None else timeout, 0.0
        while left_s > 0 and not self._has_news:
            step_s = left_s
            if self.get_map():
                if ready := self._poll():
                    return ready
                step_s = min(left_s, STEP_S if self._real_waits else back_off(waited_s))
            block_on(self._process, partial(self._sleep_until_woken, max(step_s, SHORTEST_WAIT_S)))
            left_s, waited_s = left_s - step_s, waited_s + step_s
        self._has_news = False
        return []

    def _poll(self) -> list[tuple[selectors.SelectorKey, int]]:
        if ready := super().select(REAL_WAIT_S if self._real_waits else 0):
            self._real_waits, self._waits_in_vain = 1, 0  # one more, for the rest of a long reply
        elif self._real_waits:
            self._real_waits -= 1
            self._waits_in_vain += 1
        return ready

    async def _sleep_until_woken(self, seconds: float) -> None:
        self._woken = woken = trio.Event()
        if not self._has_news:
            with trio.move_on_after(seconds):
                await woken.wait()
        self._woken = None
