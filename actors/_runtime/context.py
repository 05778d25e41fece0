"""The interface of an actor to its runtime, while it handles a message.

A context belongs to one incarnation. Messages sent through it carry the cause (the message being
handled) and the chain (the client request). In a helper task these are the ones of the message
during which the helper was started.
"""

import random
from collections.abc import Awaitable, Callable, Hashable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from actors._errors import NotAnAsk
from actors._messaging.current_actor import ACTIVE, Active, origin
from actors._messaging.ref import ASK_TIMEOUT_S, Ref
from actors._messaging.reply import Askable, Reply, Request

if TYPE_CHECKING:
    from actors._runtime.behaviour import ChildSpec
    from actors._runtime.cell import Cell
    from actors._runtime.incarnation import Incarnation
    from actors._runtime.outcome import Outcome
    from actors._runtime.system import ActorSystem

M_contra = TypeVar("M_contra", contravariant=True)
R = TypeVar("R")
T = TypeVar("T")


class Context(Generic[M_contra]):
    """The interface of one incarnation of an actor to its runtime.

    Attributes:
        path: The actor's path.
        ref: Its reference.
        incarnation: Its number, from 1.
        now: Returns the seconds on the trio clock.
    """

    __slots__ = (
        "_active", "_cell", "_incarnation", "_trace", "incarnation", "now", "path", "ref",
    )  # fmt: skip

    def __init__(self, cell: "Cell", incarnation: "Incarnation", active: Active) -> None:
        self._active = active
        self._cell = cell
        self._incarnation = incarnation
        self._trace = cell.trace
        self.now: Callable[[], float] = cell.trace.clock
        self.path = cell.path
        self.ref: Ref[M_contra] = cell.ref
        self.incarnation = cell.incarnation

    @property
    def system(self) -> "ActorSystem":
        """The system this actor lives in."""
        return self._cell.system

    @property
    def rng(self) -> random.Random:
        """This actor's own random stream, named by its path; it continues over restarts."""
        return self._cell.rng

    @property
    def message_id(self) -> int:
        """The id of the message being handled; 0 if there is none."""
        envelope = ACTIVE.get().in_hand
        return 0 if envelope is None else envelope[1]

    @property
    def chain(self) -> int:
        """The trace id of the message being handled; 0 if it has none."""
        return origin()[1]

    # Sending.

    def tell(self, ref: Ref[T], message: T, *, chain: int | None = None) -> bool:
        """Send like `Ref.tell`, with the current trace id unless one is given."""
        return ref.tell(message, chain=self.chain if chain is None else chain)

    async def ask(
        self, ref: Ref[T], request: Askable[T, R], *, timeout_s: float = ASK_TIMEOUT_S
    ) -> R:
        """Ask like `Ref.ask`, with the trace id, and end no later than the ask being handled."""
        envelope = ACTIVE.get().in_hand
        if envelope is None:
            return await ref.ask(request, timeout_s=timeout_s)
        outer = envelope[5]
        if outer is not None:
            timeout_s = min(timeout_s, outer.deadline - self.now())
        return await ref.ask(request, timeout_s=timeout_s, chain=envelope[3])

    # Answering.

    def answer(self, _request: Request[R], value: R, /) -> None:
        """Answer the request being handled. Type checkers take the type of `value` from it.

        Raises:
            NotAnAsk: If it was not asked, or was answered.
        """
        self.reply(value)

    def answer_later(self, _request: Request[R], /) -> Reply[R]:
        """Take the reply slot of the request being handled. Raises as `answer` does.

        If the incarnation ends before it has answered, the ask ends with it.
        """
        return self.take_reply()

    def reply(self, value: object) -> None:
        """Answer the ask being handled, as `answer` does, but with a value of any type.

        Raises:
            NotAnAsk: If there is none, or it was answered.
        """
        self._slot().send(value)

    def fail(self, error: BaseException) -> None:
        """Answer the ask being handled with a failure. Raises as `reply` does."""
        self._slot().fail(error)

    def take_reply(self) -> Reply[Any]:
        """Take the reply slot, as `answer_later` does, but for a value of any type."""
        slot = self._slot()
        slot.taken = True
        self._cell.kept[slot.message_id] = slot
        return slot

    def _slot(self) -> Reply[Any]:
        envelope = self._active.in_hand
        # A helper runs beside any message that the actor handles by now.
        slot = None if envelope is None or ACTIVE.get() is not self._active else envelope[5]
        if slot is None or slot.taken or slot.answered:
            raise NotAnAsk(f"{self.path} is not handling an ask that awaits an answer")
        return slot

    # Timers, helpers, watches.

    def set_timer(self, key: Hashable, delay_s: float, message: M_contra) -> None:
        """Send this actor a message after a delay, on the control lane.

        Setting a key again replaces its timer, even one whose message is already on its way.
        Timers end with the incarnation.
        """
        payload = message, ACTIVE.get().cause
        self._cell.system.timers.set(self._cell, key, self.now() + max(0.0, delay_s), payload)

    def cancel_timer(self, key: Hashable) -> None:
        """Drop the timer of a key, even if its message is already on its way."""
        self._cell.system.timers.cancel(self._cell, key)

    def start_task(
        self,
        fn: Callable[..., Awaitable[T]],
        *args: object,
        then: "Callable[[Outcome[T]], M_contra] | None" = None,
        name: str | None = None,
    ) -> None:
        """Run `fn(*args)` as a background task of the actor.

        Its outcome comes back as the message `then(outcome)`, on the control lane, unless the
        actor has been restarted. It is cancelled when the incarnation ends. Without `then` an
        exception crashes the actor.
        """
        label = name or str(getattr(fn, "__name__", "helper"))
        self._incarnation.start_task(partial(fn, *args), then, label)

    def watch(self, ref: Ref[Any], message: M_contra) -> None:
        """Get a message once another actor has ended; at once if it has already.

        A restart does not count as its end.
        """
        self._cell.watch(ref._recipient, message, *origin())  # noqa: SLF001  # one package

    # Children and life.

    def start_child(self, spec: "ChildSpec") -> Ref[Any]:
        """Start a child of this actor, in a one_for_one group with `Behaviour.child_limits`.

        It is restarted by its spec, and stopped before this actor stops or restarts.

        Raises:
            NameTaken: If a child of this name has not ended yet.
        """
        return self._incarnation.start_child(spec)

    async def stop_child(self, ref: Ref[Any]) -> None:
        """Stop a child permanently, and wait until its name is free."""
        group = self._incarnation.group
        if group is not None:
            await group.remove_child(ref._recipient)  # noqa: SLF001  # one package

    def stop(self) -> None:
        """Stop this actor after the current message."""
        if self._cell.current is self._incarnation:
            self._cell.request_stop(final=False)

    def lookup(self, path: str) -> Ref[Any]:
        """The actor with an absolute path, or with one relative to the siblings of this actor.

        Raises:
            NoSuchActor: If the actor does not exist.
        """
        return self._cell.system.find(path, beside=self.path)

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
        """Trace one `note` for each trace id of a batch, more cheaply than by calls of `note`.

        With `cause` 0, the cause of each note is the first message with its trace id. With
        `message_id` None, each note is itself the first: the trace id is its message id.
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
        """Trace something that travels inside a batch and so has no envelope of its own."""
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
