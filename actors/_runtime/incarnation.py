"""One run of an actor between restarts: its behaviour, message loop, helper tasks and children.

The actor's task handles up to `BATCH` messages, or as many as fit in `batch_s`. It then calls
`settled` and yields, so that other tasks do not starve. A crash is stored in `failure` instead of
being raised. Only an `Exception` is a crash: anything else propagates and ends the system.

The task is shielded, so outside cancellation reaches only the supervisors, which then stop their
children gracefully. An actor that exceeds its grace period is cancelled.
"""

import math
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final

import trio

from actors._errors import NoReply, StartFailed, single
from actors._messaging.current_actor import ACTIVE, NOBODY, Active, origin
from actors._messaging.dead_letters import DeadReason
from actors._messaging.envelope import ControlItem, Directive, Envelope, FromIncarnation, Tick
from actors._messaging.hooks import SlowHandler
from actors._messaging.ref import Ref
from actors._messaging.reply import Reply
from actors._runtime.cell import Cell
from actors._runtime.lifecycle import LifecycleEvent
from actors._runtime.outcome import Outcome, outcome_of
from actors._runtime.specs import (
    HOW_TO_ANSWER,
    ChildSpec,
    Handler,
    Settled,
    SupervisorSpec,
    awaitable_of,
)
from actors._runtime.supervisor import Supervisor

BATCH: Final = 64
_ONE_BATCH: Final = range(BATCH)


class Incarnation:
    """The part of an actor that is discarded when it stops or crashes.

    Attributes:
        group: The supervisor of the children started so far, if any.
    """

    __slots__ = (
        "_behaviour", "_context", "_nursery", "_scope", "_settled",
        "active", "cell", "failure", "group", "helpers", "stopping",
    )  # fmt: skip

    def __init__(self, cell: Cell) -> None:
        self.cell = cell
        self._behaviour: Handler
        self._nursery: trio.Nursery
        self._settled: Settled | None = None
        self.active = Active(cell)
        self._context: object
        self._scope = trio.CancelScope(shield=True)
        self.group: Supervisor | None = None
        self.failure: Exception | None = None
        self.stopping = False
        self.helpers = 0

    @property
    def in_hand(self) -> Envelope | None:
        """The message that is being handled, or None."""
        return self.active.in_hand

    # Lifecycle.

    async def run(self, on_ready: Callable[[], None]) -> None:
        """Run until the actor stops or crashes. A crash is stored in `failure`, not raised."""
        ACTIVE.set(self.active)
        escaped: BaseException | None = None
        try:
            with self._scope:
                await self._live_with_helpers(on_ready)
        except Exception as error:  # noqa: BLE001  # stored for the supervisor
            # `_live_with_helpers` does not catch exception groups that also contain a cancellation.
            self.crash(error)
        except BaseException as error:
            escaped = single(error)
            raise
        finally:
            self._end(escaped or self.failure)

    async def _live_with_helpers(self, on_ready: Callable[[], None]) -> None:
        async with trio.open_nursery() as self._nursery:
            try:
                await self._live(on_ready)
            except Exception as error:  # noqa: BLE001  # stored for the supervisor
                self.crash(error)
            except BaseException:
                self._dead_letter_current(DeadReason.CANCELLED)
                raise
            finally:
                self._nursery.cancel_scope.cancel("the incarnation of its actor is over")

    async def _live(self, on_ready: Callable[[], None]) -> None:
        cell = self.cell
        if self.stopping:
            return  # stopped before the task first ran
        began = cell.trace.clock()
        self._behaviour = cell.spec.factory()
        self._context, self._settled = self._behaviour._bind_to_runtime(self)  # noqa: SLF001
        try:
            with trio.fail_after(cell.spec.start_timeout_s):
                await awaitable_of("started", self._behaviour.started(self._context))
        except trio.TooSlowError as error:
            limit_s = cell.spec.start_timeout_s
            raise StartFailed(f"{cell.path} was not ready within {limit_s} s") from error
        cell.step(LifecycleEvent.READY)
        cell.note("start", took=cell.trace.clock() - began)
        on_ready()
        await self._serve()
        await self._stop_children()
        await awaitable_of("stopping", self._behaviour.stopping(self._context))

    def _end(self, error: BaseException | None) -> None:
        cell = self.cell
        if error is not None:
            outcome = type(error).__name__
        else:
            outcome = "killed" if self._scope.cancelled_caught else "normal"
        cell.system.timers.cancel_all(cell)
        cell.cancel_watches()
        self._fail_deferred_asks()
        cell.note("stop", outcome=outcome)

    def crash(self, error: Exception) -> None:
        """End the incarnation because a handler, a helper task or its group of children failed."""
        if self.failure is None:
            self.failure = error
            self.cell.handle_now = None
            try:
                self.cell.crashed(error)
            finally:  # the hook `on_crash` may raise a `BaseException`
                self._nursery.cancel_scope.cancel(f"{self.cell.path} crashed")
        if ACTIVE.get() is self.active:
            self._dead_letter_current(DeadReason.CRASHED)
        self._fail_deferred_asks()

    def _dead_letter_current(self, reason: DeadReason) -> None:
        envelope, self.active.in_hand = self.active.in_hand, None
        if envelope is not None:
            self.cell.dead_letter(envelope, reason, self.failure)

    def _fail_deferred_asks(self) -> None:
        """Fail the deferred asks now, so that their askers need not wait for a timeout."""
        for reply in tuple(self.cell.kept.values()):
            reply.stop(self.failure)

    # Graceful stop.

    def request_stop(self) -> None:
        """Stop after the current message. The actor is cancelled if its grace period expires."""
        if self.stopping:
            return
        self.stopping = True
        self.cell.step(LifecycleEvent.STOP)
        self._set_grace()
        self.cell.mailbox.put_control(Directive.STOP)

    def _set_grace(self) -> None:
        cell = self.cell
        grace_ends = cell.trace.clock() + cell.spec.grace_s
        self._scope.deadline = min(grace_ends, cell.system.stop_deadline)

    def shorten_grace(self, deadline: float) -> None:
        """If the actor is stopping, end its grace period no later than `deadline`."""
        if self.stopping:
            self._scope.deadline = min(self._scope.deadline, deadline)

    async def _stop_children(self) -> None:
        """Stop the children, then restart this actor's own grace period."""
        if self.group is not None:
            self._scope.deadline = self.cell.system.stop_deadline
            await self.group.shut_down()
            self._set_grace()

    # The message loop.

    async def _serve(self) -> None:
        cell, behaviour = self.cell, self._behaviour
        cell.handle_now = self._handle_now if behaviour.never_waits else None
        while not self.stopping:
            if cell.gate is not None:
                await cell.gate.wait()
                continue
            await cell.mailbox.wait()
            await self._drain()
            if self._settled is not None and (waiting := self._settled(self._context)) is not None:
                cell.blocked_at = cell.trace.clock()
                await awaitable_of("settled", waiting)
                cell.note_delay(cell.trace.clock() - cell.blocked_at)
                cell.blocked_at = math.inf
            self.active.cause = 0

    async def _drain(self) -> None:
        """Handle one batch of queued messages. Most batches contain just one."""
        cell, active = self.cell, self.active
        mailbox, trace = cell.mailbox, cell.trace
        began = trace.clock()
        until = began + self._behaviour.batch_s
        for _ in _ONE_BATCH:
            item = mailbox.take()
            if type(item) is not tuple:
                if item is None:
                    break
                item = self._valid_envelope(item)  # None for a directive or a stale event
                if item is None:
                    if self.stopping or cell.gate is not None:
                        break
                    continue
            message, message_id, cause, chain, sent_at, reply, weight = item
            if reply is not None and self._expired(item, reply, began):
                continue
            type_name = type(message).__name__
            waited = began - sent_at
            trace.append((
                trace.next_seq(), began, "deliver", cell.path, cell.incarnation, message_id, cause,
                chain, type_name, mailbox.length, waited, 0.0, "", weight,
            ))  # fmt: skip
            active.in_hand = item
            active.cause = message_id
            waiting = self._behaviour.receive(self._context, message)
            if waiting is not None:
                cell.blocked_at = began
                await awaitable_of("receive", waiting)
                cell.blocked_at = math.inf
            if reply is not None and reply.open and not reply.taken:
                raise NoReply(
                    f"{cell.path} returned from {type_name} without an answer; {HOW_TO_ANSWER}"
                )
            active.in_hand = None
            now = trace.clock()
            took = now - began
            trace.append((
                trace.next_seq(), now, "handle", cell.path, cell.incarnation, message_id, cause,
                chain, type_name, mailbox.length, 0.0, took, "", weight,
            ))  # fmt: skip
            self._count(took, type_name, waited)
            if not (mailbox.length or mailbox.control_length) or now >= until:
                break
            began = now

    def _handle_now(self, envelope: Envelope, kind: str) -> None:
        """Handle one message as `_drain` would, but in the caller's task."""
        cell, active, handle_now = self.cell, self.active, self.cell.handle_now
        cell.handle_now = None  # one message at a time
        message, message_id, cause, chain, sent_at, _, weight = envelope
        trace, type_name = cell.trace, type(message).__name__
        path, number = cell.path, cell.incarnation
        trace.append((
            trace.next_seq(), sent_at, kind, path, number, message_id, cause, chain, type_name,
            0, 0.0, 0.0, "", weight,
        ))  # fmt: skip
        trace.append((
            trace.next_seq(), sent_at, "deliver", path, number, message_id, cause, chain, type_name,
            0, 0.0, 0.0, "", weight,
        ))  # fmt: skip
        token = ACTIVE.set(active)
        active.in_hand = envelope
        active.cause = message_id
        try:
            waiting = self._behaviour.receive(self._context, message)
            assert waiting is None, f"{path} promised never to wait, so receive must return None"
            active.in_hand = None
            if self._settled is not None and (waiting := self._settled(self._context)) is not None:
                # The caller cannot await this, so wake the actor's task to call `settled` again.
                assert isinstance(waiting, Coroutine), "settled returns a coroutine or nothing"
                waiting.close()  # it has not started yet
                cell.mailbox.put_control(Directive.SETTLE)
            else:
                active.cause = 0
        except Exception as error:  # noqa: BLE001  # stored for the supervisor
            self.crash(error)
            return
        except BaseException as error:  # noqa: BLE001  # it ends this actor, not the caller
            self._nursery.start_soon(_raise, error, name=path)
            self._nursery.cancel_scope.cancel(f"{path} raised {type(error).__name__}")
            return
        finally:
            ACTIVE.reset(token)
        cell.handle_now = handle_now
        now = trace.clock()
        took = now - sent_at
        trace.append((
            trace.next_seq(), now, "handle", path, number, message_id, cause, chain, type_name,
            0, 0.0, took, "", weight,
        ))  # fmt: skip
        self._count(took, type_name)

    def _count(self, took_s: float, type_name: str, waited_s: float = 0.0) -> None:
        cell = self.cell
        cell.handled += 1
        cell.took_total_s += took_s
        if took_s > cell.took_max_s:  # noqa: PLR1730  # max() costs three times as much here
            cell.took_max_s = took_s
        if waited_s:
            cell.waited_total_s += waited_s
            if waited_s > cell.waited_max_s:  # noqa: PLR1730  # as above
                cell.waited_max_s = waited_s
        if took_s > cell.slow_s:
            cell.note_delay(took_s)
            cell.system.on_slow(SlowHandler(cell.path, type_name, took_s))

    def _valid_envelope(self, item: ControlItem) -> Envelope | None:
        """Return the envelope of a control event; None for a directive or a stale event."""
        cell = self.cell
        if isinstance(item, Tick):
            valid = cell.system.timers.claim(cell, item.key, item.generation)
            return item.envelope if valid else None
        if isinstance(item, FromIncarnation):
            return item.envelope if item.incarnation == cell.incarnation else None
        return None  # a directive only wakes the loop, which then checks the flags

    def _expired(self, envelope: Envelope, reply: Reply[Any], now: float) -> bool:
        """Return whether the asker has given up or timed out. If so, trace the dropped message."""
        if reply.open and reply.deadline > now:
            return False
        self.cell.record("drop", envelope, outcome="expired", waited=now - envelope[4])
        return True

    # The operations behind `Context`.

    def start_task[T](
        self, fn: Callable[[], Awaitable[T]], then: Callable[[Outcome[T]], Any] | None, name: str
    ) -> None:
        """Start a helper task, which is cancelled when the incarnation ends."""
        self.helpers += 1
        starter = ACTIVE.get()
        active = Active(in_hand=starter.in_hand, cause=starter.cause)
        self._nursery.start_soon(
            self._run_helper, active, fn, then, name=f"{self.cell.path}#{name}"
        )

    async def _run_helper[T](
        self,
        active: Active,
        fn: Callable[[], Awaitable[T]],
        then: Callable[[Outcome[T]], Any] | None,
    ) -> None:
        ACTIVE.set(active)
        try:
            outcome = await outcome_of(fn)
            if then is not None:
                cause, chain = origin()
                self.cell.post_control(then(outcome), cause, chain, self.cell.incarnation)
            elif outcome.error is not None:
                self.crash(outcome.error)
        except Exception as error:  # noqa: BLE001  # an error in `then` crashes the actor
            self.crash(error)
        finally:
            self.helpers -= 1

    def start_child(self, spec: ChildSpec) -> Ref[Any]:
        """Add a child to this actor's group. Its messages are queued until it has started."""
        system = self.cell.system
        if self.group is None:
            limits = self._behaviour.child_limits
            group = SupervisorSpec(
                "", (), intensity=limits.intensity, period_s=limits.period_s,
                backoff=limits.backoff,
            )  # fmt: skip
            self.group = system.make_group(group, self.cell.path, final=True)
            self._nursery.start_soon(self._run_group, self.group, name=f"{self.cell.path}/*")
        child = system.make_cell(spec, self.cell.path)
        self.group.add_now(child)
        return child.ref

    async def _run_group(self, group: Supervisor) -> None:
        ACTIVE.set(NOBODY)
        failure = await group.incarnate(lambda: None)
        if failure is not None:
            self.crash(failure)


async def _raise(error: BaseException) -> None:
    raise error
