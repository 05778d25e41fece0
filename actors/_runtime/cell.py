"""The cell of an actor: the part that survives its restarts.

`Recipient` provides the path, mailbox and watchers. This class adds the lifecycle, which the
supervisor drives. An `Incarnation` owns everything that a crash must discard. Messages queued for a
crashed actor stay in the cell for the next incarnation.
"""

import math
import random
from collections.abc import Callable
from typing import Any, Final, Protocol

import attrs
import trio

from actors._errors import InjectedCrash
from actors._messaging.current_actor import ACTIVE
from actors._messaging.dead_letters import DeadLetters
from actors._messaging.envelope import Directive, Envelope
from actors._messaging.hooks import CrashReport, Hook, SlowHandler
from actors._messaging.ref import Recipient, Ref
from actors._runtime.lifecycle import LifecycleEvent, State, advance
from actors._runtime.specs import ChildSpec, SupervisorSpec
from actors._runtime.supervisor import Supervisor
from actors._runtime.timers import Timers
from actors._trace import TraceLog
from actors.introspection import ActorTree

FLIGHT_RECORDS: Final = 50  # number of the actor's trace records in a crash report
DELAY_S: Final = 0.25
DELAYS_KEPT_S: Final = 30.0


class Running(Protocol):
    """An `Incarnation`, as its cell and its system see it."""

    group: Supervisor | None
    failure: Exception | None
    helpers: int

    @property
    def in_hand(self) -> Envelope | None: ...

    async def run(self, on_ready: Callable[[], None]) -> None: ...

    def crash(self, error: Exception) -> None: ...

    def request_stop(self) -> None: ...

    def shorten_grace(self, deadline: float) -> None: ...


class CellHost(Protocol):
    """An `ActorSystem`, as its cells and their incarnations see it."""

    trace: TraceLog
    dead_letters: DeadLetters
    timers: Timers
    on_crash: Hook[CrashReport]
    on_slow: Hook[SlowHandler]
    slow_handler_s: float
    stop_deadline: float

    def make_group(self, spec: SupervisorSpec, path: str, *, final: bool) -> Supervisor: ...

    def make_cell(self, spec: ChildSpec, parent: str) -> "Cell": ...

    def forget(self, cell: "Cell") -> None: ...

    def stream(self, name: str) -> random.Random: ...


class Cell(Recipient):
    """One actor, from its creation until it terminates.

    Attributes:
        current: The running incarnation, or None.
        gate: The event that resumes the actor; None unless the actor is suspended.
        restart: Its restart type.
        slow_s: The duration in seconds beyond which a handler is reported as slow.
        blocked_at: When the handler or `settled` began to wait; infinite if neither is waiting.
        frozen_at: When `ActorSystem.suspend` suspended the actor; infinite otherwise.
        delays_at: The end times of recent stalls that lasted at least `DELAY_S`.
    """

    __slots__ = (
        "_launch", "_rng", "_stop_early", "blocked_at", "crashes", "current", "delays_at",
        "frozen_at", "gate", "handled", "injected_crashes", "last_error", "ref", "restart",
        "restarts", "slow_s", "spec", "state", "system", "took_max_s", "took_total_s",
        "waited_max_s", "waited_total_s",
    )  # fmt: skip

    def __init__(
        self, system: CellHost, spec: ChildSpec, path: str, launch: Callable[["Cell"], Running]
    ) -> None:
        super().__init__(path, spec.mailbox, system.trace, system.dead_letters)
        self._rng: random.Random | None = None
        self.slow_s = system.slow_handler_s
        self._launch = launch
        self._stop_early = False
        self.system = system
        self.spec = spec
        self.restart = spec.restart
        self.ref: Ref[Any] = Ref(self)
        self.state = State.NEW
        self.current: Running | None = None
        self.gate: trio.Event | None = None
        self.last_error: BaseException | None = None
        self.blocked_at = self.frozen_at = math.inf
        self.delays_at: tuple[float, ...] = ()
        self.handled = self.crashes = self.injected_crashes = self.restarts = 0
        self.waited_total_s = self.waited_max_s = self.took_total_s = self.took_max_s = 0.0

    @property
    def rng(self) -> random.Random:
        """The actor's random generator, seeded by its path. Created lazily, as it takes 2.5 kB."""
        if self._rng is None:
            self._rng = self.system.stream(self.path)
        return self._rng

    # Lifecycle, driven by the supervisor.

    async def incarnate(self, on_ready: Callable[[], None]) -> Exception | None:
        """Run one incarnation. Return the error if it crashed, or else None."""
        self.step(LifecycleEvent.LAUNCH)
        self.incarnation += 1
        self.current = incarnation = self._launch(self)
        if self._stop_early:
            incarnation.request_stop()
        try:
            await incarnation.run(on_ready)
        finally:
            self.current = self.handle_now = None
            self._stop_early = False
            self.blocked_at = math.inf
            self.waiting_on.clear()
            self.step(LifecycleEvent.EXIT)
        return incarnation.failure

    def step(self, step: LifecycleEvent) -> None:
        """Apply a lifecycle event."""
        self.state = advance(self.state, step)

    def request_stop(self, *, final: bool) -> None:  # noqa: ARG002  # only groups use `final`
        """Begin a graceful stop of the running or just launched incarnation."""
        self.resume()
        if self.current is None:
            self._stop_early = True  # launched, but its task has not run yet
        else:
            self.current.request_stop()

    def crashed(self, error: Exception) -> None:
        """Count, trace and report the crash of the running incarnation."""
        self.crashes += 1
        self.injected_crashes += InjectedCrash.caused(error)
        self.last_error = error
        envelope = ACTIVE.get().in_hand  # in a helper task, the message that started it
        leaf: BaseException = error
        while isinstance(leaf, BaseExceptionGroup):  # each nursery adds a level
            leaf = leaf.exceptions[0]
        outcome = type(leaf).__name__
        if envelope is None:
            self.note("fail", outcome=outcome)
        else:
            self.record("fail", envelope, outcome=outcome)
        self._keep_in_story()
        self.system.on_crash(
            CrashReport(
                path=self.path,
                incarnation=self.incarnation,
                error=error,
                message_type="" if envelope is None else type(envelope[0]).__name__,
                chain=0 if envelope is None else envelope[3],
                records=tuple(self.trace.last_of(self.path, FLIGHT_RECORDS)),
            )
        )

    def restarting(self, delay_s: float) -> None:
        """Count and trace a scheduled restart."""
        self.restarts += 1
        self.note("restart", waited=delay_s)
        self._keep_in_story()

    def _keep_in_story(self) -> None:
        (record,) = self.trace.last_of(self.path, 1)
        self.trace.kept.add_to_story(attrs.astuple(record))

    def close(self) -> None:
        """Terminate permanently, and free the path."""
        if self.state is not State.ENDED:
            self.step(LifecycleEvent.END)
            super().close()
            self.system.forget(self)

    def suspend(self) -> None:
        """Handle no further messages after the current one, until resumed or stopped."""
        if self.gate is None:
            self.gate = trio.Event()
            self.mailbox.put_control(Directive.SUSPEND)

    def resume(self) -> None:
        """Handle messages again."""
        if self.gate is not None:
            self.gate.set()
            self.gate = None

    def note_delay(self, seconds: float) -> None:
        """Record a stall that has just ended, unless it was short or spent asking another actor."""
        now = self.trace.clock()
        if min(seconds, now - self.answered_at) >= DELAY_S:
            self.delays_at = (*self._recent_delays(), now)

    def _recent_delays(self) -> list[float]:
        return [at for at in self.delays_at if at > self.trace.clock() - DELAYS_KEPT_S]

    def _oldest_s(self) -> float:
        in_hand = None if self.current is None else self.current.in_hand
        sent_at = min(self.mailbox.oldest_sent_at(), in_hand[4] if in_hand else math.inf)
        return max(0.0, self.trace.clock() - sent_at)

    def may_be_delayed(self) -> bool:
        """Whether the actor is or has been stalled. This costs much less than `introspect`."""
        return bool(self.delays_at) or self.blocked_at < math.inf or self.frozen_at < math.inf

    def stalled_s(self) -> float | None:
        """See `ActorTree.stalled_s`."""
        since = max(min(self.blocked_at, self.frozen_at), self.answered_at)
        if since == math.inf or self.waiting_on:
            return None
        return min(self.trace.clock() - since, self._oldest_s())

    def introspect(self, *, children: bool = True) -> ActorTree:
        """Return a snapshot of the actor's statistics, optionally with its children."""
        mailbox, current = self.mailbox, self.current
        group = current.group if current and children else None
        return ActorTree(
            path=self.path,
            state="suspended" if self.gate is not None else self.state.value,
            incarnation=self.incarnation,
            restarts=self.restarts,
            crashes=self.crashes,
            injected_crashes=self.injected_crashes,
            last_error="" if self.last_error is None else repr(self.last_error),
            queue_len=mailbox.length,
            queue_peak=mailbox.peak,
            queue_capacity=mailbox.capacity,
            queue_weight=mailbox.weight,
            control_len=mailbox.control_length,
            oldest_s=self._oldest_s(),
            stalled_s=self.stalled_s(),
            recent_delays=len(self._recent_delays()),
            handled=self.handled,
            refused=self.refused,
            dropped=self.dropped,
            dead=self.dead,
            late_replies=self.late_replies,
            waited_total_s=self.waited_total_s,
            waited_max_s=self.waited_max_s,
            took_total_s=self.took_total_s,
            took_max_s=self.took_max_s,
            helpers=0 if current is None else current.helpers,
            timers=self.system.timers.count(self),
            waiting_on=tuple(other.path for other in self.waiting_on),
            children=() if group is None else group.introspect().children,
        )
