"""Supervises a group of children: starts them in order, restarts them, and stops them in reverse.

A trio nursery provides neither ordering nor restarts: when cancelled, its tasks end in a different
order on each run. Every child therefore runs in a shielded task that reports its exit instead of
raising, and only its supervisor stops it. `RestartPolicy` decides what follows an exit.

Outside cancellation, a requested stop and an escalation all shut the group down in the same way.
So does an exception that is not an `Exception`, such as `SystemExit`, which the group then raises.
"""

import contextlib
import math
from collections.abc import Callable
from typing import Final, Protocol

import attrs
import trio

from actors._errors import RestartLimit, StartFailed
from actors._messaging.current_actor import ACTIVE, NOBODY
from actors._runtime.restart import GiveUp, Restart, RestartChildren, RestartPolicy
from actors.introspection import GroupTree, Tree

# A run number that no slot has. An exit report with this number only wakes the loop.
_NO_RUN: Final = -1


class Child(Protocol):
    """A cell or a group, as its supervisor sees it."""

    path: str

    @property
    def restart(self) -> Restart:
        """Its restart type."""

    async def incarnate(self, on_ready: Callable[[], None]) -> Exception | None:
        """Run one incarnation, shielded; return the error that ended it, if there was one."""

    def request_stop(self, *, final: bool) -> None:
        """Begin a graceful stop. `final` means that no restart will follow."""

    def restarting(self, delay_s: float) -> None:
        """Record that a restart is scheduled."""

    def close(self) -> None:
        """Terminate permanently. Called only while no incarnation is running."""

    def introspect(self) -> Tree:
        """Return its statistics."""


@attrs.define(eq=False)
class Slot:
    """A child, and the state that its supervisor tracks for it."""

    child: Child
    run: int = 0
    """Increases with each start and requested stop, so that stale exit reports can be ignored."""
    running: bool = False
    ready: bool = False
    leaving: bool = False
    """Whether `remove_child` is stopping the child permanently."""
    due: float = math.inf
    """When the child's next incarnation starts; infinite if none is scheduled."""
    failure: Exception | None = None
    begun: trio.Event = attrs.field(factory=trio.Event)
    """Set when the child is ready, or exits before becoming ready."""
    over: trio.Event = attrs.field(factory=trio.Event)
    gone: trio.Event = attrs.field(factory=trio.Event)
    """Set when the child has terminated permanently."""


class Supervisor:
    """Supervises one group. Like a cell, it can be restarted by its parent."""

    def __init__(
        self, path: str, policy: RestartPolicy, *, final: bool, stop_begins: Callable[[], None]
    ) -> None:
        self.path = path
        self.restart = Restart.PERMANENT
        self.restarts = 0
        self.running = False
        self._policy = policy
        self._final = final
        self._stop_begins = stop_begins
        self._slots: dict[Slot, None] = {}
        """In start order. A dict makes removal cheap when many client sessions end at once."""
        self._exits_in, self._exits_out = trio.open_memory_channel[tuple[Slot, int]](math.inf)
        # Created in advance, because a stop may be requested before the group's task first runs.
        self._serving = trio.CancelScope()
        self._nursery: trio.Nursery
        self._over = trio.Event()

    def add(self, child: Child) -> None:
        """Add a child that is declared in the group's spec, and starts with the group."""
        self._slots[Slot(child)] = None

    def add_now(self, child: Child) -> None:
        """Add a child that starts as soon as the group runs."""
        slot = Slot(child, due=-math.inf)
        self._slots[slot] = None
        self._exits_in.send_nowait((slot, _NO_RUN))  # the loop then starts children that are due

    # One incarnation of the group.

    async def incarnate(self, on_ready: Callable[[], None]) -> Exception | None:
        """Start, supervise and finally stop all children.

        Return the error if a child failed to start or the restart limit was exceeded.
        """
        failure: Exception | None = None
        try:
            async with trio.open_nursery() as self._nursery:
                try:
                    with self._serving:
                        await self._start_all()
                        on_ready()
                        await self._serve()
                except (RestartLimit, StartFailed) as error:
                    failure = error
                finally:
                    self._stop_begins()
                    with trio.CancelScope(shield=True):
                        await self._stop_all()
        finally:
            self.running = False
            self._serving = trio.CancelScope()
            self._over.set()
        return failure

    async def _start_all(self) -> None:
        await trio.lowlevel.checkpoint()  # an earlier stop request cancels here
        self.running = True
        for slot in tuple(self._slots):
            if slot.due == math.inf:  # children from `add_now` are started by `_serve` instead
                await self._start(slot)
                if not slot.ready:
                    raise _start_failed(slot)

    async def _start(self, slot: Slot) -> None:
        """Start a child and wait until it is ready or has failed."""
        slot.run += 1
        slot.due = math.inf
        slot.running, slot.ready, slot.failure = True, False, None
        slot.begun, slot.over = trio.Event(), trio.Event()
        self._nursery.start_soon(self._host, slot, slot.run, name=slot.child.path)
        await slot.begun.wait()

    async def _host(self, slot: Slot, run: int) -> None:
        """Run one incarnation of a child in this task, and report its stop or crash."""
        ACTIVE.set(NOBODY)

        def on_ready() -> None:
            slot.ready = True
            slot.begun.set()

        try:
            with trio.CancelScope(shield=True):
                slot.failure = await slot.child.incarnate(on_ready)
        finally:
            slot.running = False
            slot.begun.set()
            slot.over.set()
        self._exits_in.send_nowait((slot, run))

    async def _serve(self) -> None:
        while True:
            item = await self._next_exit()
            if item is not None:
                await self._on_exit(*item)
            else:
                await self._start_due()

    async def _next_exit(self) -> tuple[Slot, int] | None:
        """Return the next exit, or None once a restart is due.

        Exits take priority, because they may change which restarts are due.
        """
        with contextlib.suppress(trio.WouldBlock):
            return self._exits_out.receive_nowait()
        due = min((slot.due for slot in self._slots), default=math.inf)
        if due > trio.current_time():
            with trio.CancelScope(deadline=due):
                return await self._exits_out.receive()
        return None

    # Exits and restarts.

    async def _on_exit(self, slot: Slot, run: int) -> None:
        if slot.leaving:
            if slot.running:
                slot.child.request_stop(final=True)
            else:
                self._remove(slot)
            return
        if run != slot.run or slot.running:
            return  # already handled, or just the wake-up from `add_now`
        failed = slot.failure is not None
        if not slot.child.restart.follows(failed=failed):
            self._remove(slot)  # fast path: avoids listing the other children
            return
        now = trio.current_time()
        children = [(other.child.path, other.child.restart) for other in self._slots]
        index = list(self._slots).index(slot)
        match self._policy.on_exit(index, children, failed=failed, now=now):
            case GiveUp(restarts):
                raise RestartLimit(
                    f"{slot.child.path} ended after {restarts} restarts of children of "
                    f"{self.path} within {self._policy.period_s} s"
                ) from slot.failure
            case RestartChildren() as decision:
                await self._plan_restart(decision, now)

    async def _plan_restart(self, decision: RestartChildren, now: float) -> None:
        """Stop the other affected children now, and schedule the restarts for after the backoff."""
        slots = list(self._slots)
        stopped = [slots[index] for index in decision.stop]
        again = [slots[index] for index in decision.start]
        for slot in stopped:
            await self._stop(slot, final=False)
        for slot in again:
            slot.due = now + decision.delay_s
            slot.child.restarting(decision.delay_s)
        for slot in stopped:
            if slot not in again:
                self._remove(slot)

    async def _start_due(self) -> None:
        now = trio.current_time()
        for slot in [slot for slot in self._slots if slot.due <= now]:
            if slot.leaving:
                self._remove(slot)
                continue
            await self._start(slot)
            if not slot.ready:
                return  # handle this child's exit first, as it may affect the later children

    def _remove(self, slot: Slot) -> None:
        if slot in self._slots:
            del self._slots[slot]
            self._policy.forget(slot.child.path)
            slot.child.close()
            slot.gone.set()

    async def remove_child(self, child: object) -> None:
        """Stop a child permanently, and wait until it has terminated."""
        for slot in self._slots:
            if slot.child is child:
                slot.leaving = True
                self._exits_in.send_nowait((slot, slot.run))
                await slot.gone.wait()
                return

    # Stopping.

    def request_stop(self, *, final: bool) -> None:
        """Begin a graceful stop of the group."""
        self._final = self._final or final
        self._serving.cancel(f"ordered stop of {self.path}")

    async def shut_down(self) -> None:
        """Stop the group and wait until it has ended."""
        self.request_stop(final=True)
        await self._over.wait()

    def restarting(self, delay_s: float) -> None:  # noqa: ARG002  # only cells use `delay_s`
        """Count a restart of the whole group."""
        self.restarts += 1

    def close(self) -> None:
        """Terminate all children permanently, in reverse start order."""
        for slot in reversed(self._slots):
            slot.child.close()
            slot.gone.set()

    def introspect(self) -> GroupTree:
        """Return the statistics of the group and everything below it."""
        children = tuple(slot.child.introspect() for slot in self._slots)
        return GroupTree(
            path=self.path,
            strategy=self._policy.strategy.value,
            running=self.running,
            restarts=self.restarts,
            children=children,
        )

    async def _stop_all(self) -> None:
        # The stack continues after an exception, such as Ctrl-C. Otherwise the remaining children,
        # which are shielded, would run forever.
        async with contextlib.AsyncExitStack() as in_reverse:
            for slot in self._slots:
                in_reverse.push_async_callback(self._stop_with_group, slot)

    async def _stop_with_group(self, slot: Slot) -> None:
        await self._stop(slot, final=self._final)
        if self._final:
            slot.child.close()
            slot.gone.set()

    async def _stop(self, slot: Slot, *, final: bool) -> None:
        """Stop a child if it is running, wait for it, and mark its exit as handled."""
        slot.due = math.inf
        if slot.running:
            slot.child.request_stop(final=final)
            await slot.over.wait()
        slot.run += 1


def _start_failed(slot: Slot) -> StartFailed:
    if isinstance(slot.failure, StartFailed):
        return slot.failure
    error = StartFailed(f"{slot.child.path} did not start: {slot.failure}")
    error.__cause__ = slot.failure
    return error
