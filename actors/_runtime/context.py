"""The `ctx` argument through which a behaviour uses the runtime.

A context belongs to one incarnation. Messages sent through it inherit the current message's trace
id, and record that message as their cause. In a helper task, the current message is the one that
started the task.
"""

import random
from collections.abc import Awaitable, Callable, Hashable, Iterable
from functools import partial
from typing import Any, cast

from actors._errors import NotAnAsk
from actors._messaging.current_actor import ACTIVE, origin
from actors._messaging.ref import ASK_TIMEOUT_S, Ref
from actors._messaging.reply import Askable, Reply, Request
from actors._runtime.incarnation import Incarnation
from actors._runtime.outcome import Outcome
from actors._runtime.specs import ChildSpec
from actors._runtime.system import ActorSystem


class Context[M]:
    """An incarnation's interface to the runtime.

    Attributes:
        path: The actor's path.
        ref: Its reference.
        incarnation: The incarnation's number, from 1.
        now: Returns the trio clock's time.
    """

    __slots__ = (
        "_active", "_cell", "_incarnation", "_trace", "incarnation", "now", "path", "ref",
    )  # fmt: skip

    def __init__(self, incarnation: Incarnation) -> None:
        self._active = incarnation.active
        self._cell = cell = incarnation.cell
        self._incarnation = incarnation
        self._trace = cell.trace
        self.now: Callable[[], float] = cell.trace.clock
        self.path = cell.path
        self.ref: Ref[M] = cell.ref
        self.incarnation = cell.incarnation

    @property
    def system(self) -> ActorSystem:
        """The actor's system."""
        return cast("ActorSystem", self._cell.system)

    @property
    def rng(self) -> random.Random:
        """A random generator, seeded per path, that survives restarts."""
        return self._cell.rng

    @property
    def message_id(self) -> int:
        """The current message's id, or 0."""
        envelope = ACTIVE.get().in_hand
        return 0 if envelope is None else envelope[1]

    @property
    def chain(self) -> int:
        """The current message's trace id, or 0."""
        return origin()[1]

    # Sending.

    def tell[T](self, ref: Ref[T], message: T, *, chain: int | None = None) -> bool:
        """Like `Ref.tell`, but `chain` defaults to the current trace id."""
        return ref.tell(message, chain=self.chain if chain is None else chain)

    async def ask[T, R](
        self, ref: Ref[T], request: Askable[T, R], *, timeout_s: float = ASK_TIMEOUT_S
    ) -> R:
        """Like `Ref.ask`, but with the current trace id.

        If the current message is itself an ask, its deadline also applies.
        """
        envelope = ACTIVE.get().in_hand
        if envelope is None:
            return await ref.ask(request, timeout_s=timeout_s)
        outer = envelope[5]
        if outer is not None:
            timeout_s = min(timeout_s, outer.deadline - self.now())
        return await ref.ask(request, timeout_s=timeout_s, chain=envelope[3])

    # Answering.

    def answer[R](self, _request: Request[R], value: R, /) -> None:
        """Answer the current request. The first argument only lets type checkers verify `value`.

        Raises `NotAnAsk` unless an answer is pending.
        """
        self.reply(value)

    def answer_later[R](self, _request: Request[R], /) -> Reply[R]:
        """Defer the answer, and return its reply slot. Raises like `answer`.

        The ask fails if the incarnation ends first.
        """
        return self.take_reply()

    def reply(self, value: object) -> None:
        """Like `answer`, without type checking."""
        self._slot().send(value)

    def fail(self, error: BaseException) -> None:
        """Fail the current request. Raises like `answer`."""
        self._slot().fail(error)

    def take_reply(self) -> Reply[Any]:
        """Like `answer_later`, without type checking."""
        slot = self._slot()
        slot.taken = True
        self._cell.kept[slot.message_id] = slot
        return slot

    def _slot(self) -> Reply[Any]:
        envelope = self._active.in_hand
        # A helper task must not answer: the actor may be handling another message by now.
        slot = None if envelope is None or ACTIVE.get() is not self._active else envelope[5]
        if slot is None or slot.taken or slot.answered:
            raise NotAnAsk(f"{self.path} is not handling an ask that awaits an answer")
        return slot

    # Timers, helpers, watches.

    def set_timer(self, key: Hashable, delay_s: float, message: M) -> None:
        """Send this actor a message after a delay, on the control lane.

        Reusing a key replaces the earlier timer, even if that timer's message is already queued.
        Timers end with the incarnation.
        """
        payload = message, ACTIVE.get().cause
        self._cell.system.timers.set(self._cell, key, self.now() + max(0.0, delay_s), payload)

    def cancel_timer(self, key: Hashable) -> None:
        """Cancel a timer, even if its message is queued."""
        self._cell.system.timers.cancel(self._cell, key)

    def start_task[T](
        self,
        fn: Callable[..., Awaitable[T]],
        *args: object,
        then: Callable[[Outcome[T]], M] | None = None,
        name: str | None = None,
    ) -> None:
        """Run `fn(*args)` as a helper task, which is cancelled when the incarnation ends.

        This incarnation receives `then(outcome)` on the control lane. Without `then`, an exception
        crashes the actor.
        """
        label = name or str(getattr(fn, "__name__", "helper"))
        self._incarnation.start_task(partial(fn, *args), then, label)

    def watch(self, ref: Ref[Any], message: M) -> None:
        """Receive `message` once `ref` has terminated. Restarts do not count."""
        self._cell.watch(ref._recipient, message, *origin())  # noqa: SLF001  # same package

    # Children, stopping and lookup.

    def start_child(self, spec: ChildSpec) -> Ref[Any]:
        """Start a child, supervised one-for-one within `Behaviour.child_limits`.

        The child stops before this actor stops or restarts. Raises `NameTaken` for a name in use.
        """
        return self._incarnation.start_child(spec)

    async def stop_child(self, ref: Ref[Any]) -> None:
        """Stop a child permanently, and wait until its name is free."""
        group = self._incarnation.group
        if group is not None:
            await group.remove_child(ref._recipient)  # noqa: SLF001  # same package

    def stop(self) -> None:
        """Stop this actor after the current message."""
        if self._cell.current is self._incarnation:
            self._cell.request_stop(final=False)

    def lookup(self, path: str) -> Ref[Any]:
        """Find an actor by its path, absolute or relative to this actor's parent.

        Raises `NoSuchActor` if there is none.
        """
        return self.system.find(path, beside=self.path)

    # Tracing.

    def notes(
        self,
        type: str,  # noqa: A002  # the name of the field
        chains: Iterable[int],
        *,
        message_id: int | None = 0,
        cause: int = 0,
        outcome: str = "",
        bytes: int = 0,  # noqa: A002  # the name of the field
    ) -> None:
        """Like calling `note` for each trace id, but faster.

        If `cause` is 0 or `message_id` is None, each note uses its trace id for that field.
        """
        append, next_seq, now = self._trace.append, self._trace.next_seq, self.now()
        path, incarnation = self.path, self.incarnation
        kept = self._trace.kept
        fresh = kept.fresh
        for chain in chains:
            record = (
                next_seq(), now, "note", path, incarnation,
                chain if message_id is None else message_id, cause or chain, chain,
                type, 0, 0.0, 0.0, outcome, bytes,
            )  # fmt: skip
            append(record)
            fresh += record
        if len(fresh) >= kept.due_at:
            kept.on_due()

    def note(
        self,
        type: str,  # noqa: A002  # the name of the field
        *,
        chain: int = 0,
        message_id: int = 0,
        cause: int = 0,
        outcome: str = "",
        bytes: int = 0,  # noqa: A002  # the name of the field
        took: float = 0.0,
        actor: str | None = None,
    ) -> None:
        """Trace an item inside a batch, which has no message of its own."""
        trace = self._trace
        record = (
            trace.next_seq(), self.now(), "note", actor or self.path, self.incarnation,
            message_id, cause, chain, type, 0, 0.0, took, outcome, bytes,
        )  # fmt: skip
        trace.append(record)
        kept = trace.kept
        kept.fresh.extend(record)
        if len(kept.fresh) >= kept.due_at:
            kept.on_due()
