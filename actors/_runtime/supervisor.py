"""A group of children: starts them in order, restarts them, stops them in reverse order.

A nursery provides parenthood, but neither order nor restarts: when it is cancelled, its tasks end
in an order that differs from run to run. So every child runs in a shielded scope in a task that
never raises and reports its end as data, and only this supervisor stops it. `RestartPolicy` decides
what follows an exit; the supervisor carries it out.

A cancel from outside, an ordered stop and an escalation all end the group in the same way.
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

_NO_RUN: Final = -1  # matches no `Slot.run`, so an exit with it only wakes the loop


class Child(Protocol):
    """A cell or a group, as its supervisor sees it."""

    path: str

    @property
    def restart(self) -> Restart:
        """Which of its exits are followed by a restart."""

    async def incarnate(self, on_ready: Callable[[], None]) -> Exception | None:
        """Run one incarnation, shielded; return the error that ended it, if there was one."""

    def request_stop(self, *, final: bool) -> None:
        """Begin the ordered stop; final if there will be no other incarnation."""

    def restarting(self, delay_s: float) -> None:
        """Note that another incarnation will follow."""

    def close(self) -> None:
        """End for good. Called when no incarnation runs."""

    def introspect(self) -> Tree:
        """Return its statistics."""


@attrs.define(eq=False)
class Slot:
    """A child and its supervisor's notes about it."""

    child: Child
    run: int = 0
    """Counts the incarnations; tells a new exit from one that was already handled."""
    running: bool = False
    ready: bool = False
    leaving: bool = False
    """Whether `remove_child` is stopping it for good."""
    due: float = math.inf
    """When its next incarnation starts."""
    failure: Exception | None = None
    begun: trio.Event = attrs.field(factory=trio.Event)
    """Set when it is ready, or has ended before that."""
    over: trio.Event = attrs.field(factory=trio.Event)
    gone: trio.Event = attrs.field(factory=trio.Event)
    """Set when it has ended for good."""


class Supervisor:
    """One group, for as many incarnations as its parent allows."""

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
        """In start order. There may be one for each client, and all may end at once."""
        self._exits_in, self._exits_out = trio.open_memory_channel[tuple[Slot, int]](math.inf)
        # Made before it is entered: a stop may come before the task of the group has run.
        self._serving = trio.CancelScope()
        self._nursery: trio.Nursery
        self._over = trio.Event()

    def add(self, child: Child) -> None:
        """Add a child of the static tree: it starts with the group."""
        self._slots[Slot(child)] = None

    def add_now(self, child: Child) -> None:
        """Add a child that starts as soon as the group runs."""
        slot = Slot(child, due=-math.inf)
        self._slots[slot] = None
        self._exits_in.send_nowait((slot, _NO_RUN))  # the loop then starts children that are due

    # One incarnation of the group.

    async def incarnate(self, on_ready: Callable[[], None]) -> Exception | None:
        """Start all children, supervise them, stop them.

        Return the error if it was not asked to stop.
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
        await trio.lowlevel.checkpoint()  # a stop that came first ends it here
        self.running = True
        for slot in tuple(self._slots):
            if slot.due == math.inf:  # `_serve` starts the children of `add_now`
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
        """Run an incarnation in the only task of a child. No exception of the child gets out."""
        ACTIVE.set(NOBODY)

        def on_ready() -> None:
            slot.ready = True
            slot.begun.set()

        with trio.CancelScope(shield=True):
            slot.failure = await slot.child.incarnate(on_ready)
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

        Exits come first: they may change which restarts are due.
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
            return  # dealt with already, or the wake-up of `add_now`
        failed = slot.failure is not None
        if not slot.child.restart.follows(failed=failed):
            self._remove(slot)  # without a look at the other children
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
        """Stop the other affected children now; start them again when the backoff has passed."""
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
                return  # its exit is in the feed and may concern the ones after it

    def _remove(self, slot: Slot) -> None:
        """Remove a child that has ended; its name is free from now on."""
        if slot in self._slots:
            del self._slots[slot]
            self._policy.forget(slot.child.path)
            slot.child.close()
            slot.gone.set()

    async def remove_child(self, child: object) -> None:
        """Stop a child for good and wait until it has ended."""
        for slot in self._slots:
            if slot.child is child:
                slot.leaving = True
                self._exits_in.send_nowait((slot, slot.run))
                await slot.gone.wait()
                return

    # Stopping.

    def request_stop(self, *, final: bool) -> None:
        """Begin the ordered stop of the group."""
        self._final = self._final or final
        self._serving.cancel(f"ordered stop of {self.path}")

    async def shut_down(self) -> None:
        """Stop the group and wait until it has ended."""
        self.request_stop(final=True)
        await self._over.wait()

    def restarting(self, delay_s: float) -> None:  # noqa: ARG002  # cells trace it
        """Count a restart of the whole group."""
        self.restarts += 1

    def close(self) -> None:
        """End all children for good, last started first."""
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
        for slot in reversed(tuple(self._slots)):
            await self._stop(slot, final=self._final)
            if self._final:
                slot.child.close()
                slot.gone.set()

    async def _stop(self, slot: Slot, *, final: bool) -> None:
        """Stop a child, if it runs, and wait; its exit then counts as handled."""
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
