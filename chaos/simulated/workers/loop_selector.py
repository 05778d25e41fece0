"""The selector of a simulated event loop, which waits in virtual time."""

import selectors
import threading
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
        self._has_news = False
        self._busy_turns = self._real_waits = 0

    def register(self, *args: Any, **kwargs: Any) -> selectors.SelectorKey:
        """Watch a real file."""
        self.expect_reply()
        return super().register(*args, **kwargs)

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
        if timeout == 0:
            self._busy_turns += 1
            if self._busy_turns >= FREE_TURNS:
                self._wait(STEP_S, self._process.simulation.world.sleep)
            return super().select(0) if self.get_map() else []
        left_s, waited_s = inf if timeout is None else timeout, 0.0
        while left_s > 0 and not self._has_news:
            step_s = left_s
            if self.get_map():
                is_due, self._real_waits = self._real_waits > 0, max(0, self._real_waits - 1)
                if ready := super().select(REAL_WAIT_S * is_due):
                    self._real_waits = 1  # for the rest of a long reply
                    return ready
                step_s = min(left_s, STEP_S if is_due else back_off(waited_s))
            self._wait(step_s, self._sleep_until_woken)
            left_s, waited_s = left_s - step_s, waited_s + step_s
        self._has_news = False
        return []

    def _wait(self, seconds: float, sleep: Any) -> None:
        __tracebackhide__ = True
        self._busy_turns = 0
        block_on(self._process, partial(sleep, max(seconds, SHORTEST_WAIT_S)))

    async def _sleep_until_woken(self, seconds: float) -> None:
        self._woken = woken = trio.Event()
        if not self._has_news:
            with trio.move_on_after(seconds):
                await woken.wait()
        self._woken = None
