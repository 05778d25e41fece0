"""Actor references, and the `Recipient` that implements delivery for them.

`tell` never waits, so two actors with full mailboxes cannot block each other. `ask` returns a value
or raises `AskFailed`, `ActorStopped`, `AskTimeout` or `AskCycle`. `offer` waits for space. It is
meant for network readers, whose socket propagates the backpressure, and raises in handlers.

A `Recipient` is the part of an actor that senders need: its mailbox, trace records and watchers.
`Cell` extends it with the lifecycle.
"""

from collections.abc import Callable
from typing import Any, Final, TypeAlias

import attrs
import trio

from actors._errors import ActorStopped, AskCycle, AskRefused, MailboxFull, OfferInHandler
from actors._messaging.current_actor import ACTIVE, Waiter, waits_for
from actors._messaging.dead_letters import DeadLetter, DeadLetters, DeadReason
from actors._messaging.envelope import Envelope, FromIncarnation
from actors._messaging.mailbox import Mailbox, MailboxSpec, Overflow
from actors._messaging.reply import Askable, Reply
from actors._trace import TraceLog

HandleNow: TypeAlias = Callable[[Envelope, str], None]

ASK_TIMEOUT_S: Final = 5.0


class Ref[M]:
    """An actor's unique reference, valid across restarts.

    In the sending methods, `chain` is the trace id. `cause` defaults to the id of the message that
    the sender is handling or, in `Behaviour.settled`, handled last.
    """

    __slots__ = ("_recipient", "path")

    def __init__(self, recipient: "Recipient") -> None:
        self._recipient = recipient
        self.path = recipient.path

    def __repr__(self) -> str:
        return f"Ref({self.path})"

    def tell(self, message: M, *, cause: int = 0, chain: int = 0) -> bool:
        """Send a message without waiting.

        Return False if the mailbox rejects it, or if the actor has terminated (a dead letter).
        """
        return self._recipient.post(message, cause, chain)

    def hand_over(
        self, message: M, *, cause: int = 0, chain: int = 0, is_control: bool = False
    ) -> bool:
        """Like `tell`, but an idle `never_waits` actor handles the message immediately.

        The handler runs in the caller's task, which saves an event loop iteration. Ordering,
        tracing and crash isolation are unchanged. Use it for external input and in `settled`;
        inside a handler, it is a plain `tell`. With `is_control`, it is like `tell_control`.
        """
        recipient, active = self._recipient, ACTIVE.get()
        is_in_handler = active.in_hand is not None and active.blocks is not None
        if is_in_handler or (handle_now := recipient.free()) is None:
            if is_control:
                return self.tell_control(message, cause=cause, chain=chain)
            return recipient.post(message, cause, chain)
        trace, weigh = recipient.trace, recipient.weigh
        weight = 0 if weigh is None else weigh(message)
        cause = cause or active.cause
        handle_now((message, trace.new_id(), cause, chain, trace.clock(), None, weight), "send")
        return True

    def is_idle(self) -> bool:
        """Whether the actor would handle a message from `hand_over` immediately."""
        return self._recipient.free() is not None

    def tell_control(self, message: M, *, cause: int = 0, chain: int = 0) -> bool:
        """Send on the unbounded control lane, ahead of user messages. Use only for rare events."""
        return self._recipient.post_control(message, cause or ACTIVE.get().cause, chain)

    async def ask[R](
        self,
        request: Askable[M, R],
        *,
        timeout_s: float = ASK_TIMEOUT_S,
        cause: int = 0,
        chain: int = 0,
    ) -> R:
        """Send a request and return its answer. Enclosing trio deadlines also apply.

        Raises:
            AskError: One of `AskFailed`, `AskRefused`, `ActorStopped`, `AskTimeout` or `AskCycle`.
        """
        asked = self._recipient
        now = asked.trace.clock()
        deadline = min(now + timeout_s, trio.current_effective_deadline())
        asker = ACTIVE.get().blocks
        if asker is not None and waits_for(asked, asker):
            name, message_id = type(request).__name__, asked.trace.new_id()
            asked.note("reply", name, message_id, chain=chain, outcome="cycle")
            await trio.lowlevel.checkpoint()
            raise AskCycle(asker.path, self.path)
        reply: Reply[R] = Reply(self.path, deadline, now, asked.ask_ended)
        asked.post(request, cause, chain, reply)
        if asker is None:
            return await reply.wait()
        asker.waiting_on.append(asked)
        try:
            return await reply.wait()
        finally:
            asker.waiting_on.remove(asked)
            asker.answered_at = asked.trace.clock()

    async def offer(self, message: M, *, cause: int = 0, chain: int = 0) -> None:
        """Wait for mailbox space, then send. For network readers that need backpressure.

        Raises:
            OfferInHandler: If a handler calls it.
            ActorStopped: If the actor has terminated.
        """
        if ACTIVE.get().blocks is not None:
            raise OfferInHandler(
                f"a handler must not wait for mailbox space at {self.path}; use tell"
            )
        await trio.lowlevel.checkpoint()
        mailbox = self._recipient.mailbox
        while not self._recipient.post(message, cause, chain, offered=True):
            if mailbox.closed:
                raise ActorStopped(self.path)
            await mailbox.wait_for_room()
        mailbox.wake_next_sender()


@attrs.frozen(eq=False)
class _Watcher:
    by: "Recipient"
    incarnation: int
    message: object
    cause: int
    chain: int


class Recipient(Waiter):
    """The receiving side of an actor, shared by all its incarnations.

    Attributes:
        incarnation: The number of the latest incarnation, starting at 1.
        handle_now: A function that handles a message in the caller's task, and traces its arrival
            with the given record kind. None while the actor cannot be called this way. Obtain the
            function through `free`, which checks that the actor is idle.
        kept: The reply slots of deferred answers, by message id.
        watching: The actors that it watches. A dict, to keep the order deterministic.
        weigh: See `MailboxSpec.weigh`.
    """

    __slots__ = (
        "_dead_letters", "_overflow", "_watchers", "dead", "dropped", "handle_now", "incarnation",
        "kept", "late_replies", "mailbox", "refused", "trace", "watching", "weigh",
    )  # fmt: skip

    def __init__(
        self, path: str, spec: MailboxSpec, trace: TraceLog, dead_letters: DeadLetters
    ) -> None:
        super().__init__(path)
        self._dead_letters = dead_letters
        self._overflow = spec.overflow
        self._watchers: list[_Watcher] = []
        self.weigh = spec.weigh
        self.mailbox = Mailbox(spec)
        self.trace = trace
        self.incarnation = 0
        self.handle_now: HandleNow | None = None
        self.kept: dict[int, Reply[Any]] = {}
        self.watching: dict[Recipient, None] = {}
        self.refused = self.dropped = self.dead = self.late_replies = 0

    # Posting.

    def post(
        self,
        message: object,
        cause: int,
        chain: int,
        reply: Reply[Any] | None = None,
        *,
        offered: bool = False,
    ) -> bool:
        """Put a message on the user lane; return False if it was not accepted.

        If `offered`, the sender will retry, so the overflow policy does not apply.
        """
        trace, mailbox = self.trace, self.mailbox
        now = trace.clock()
        message_id = trace.new_id()
        weight = 0 if self.weigh is None else self.weigh(message)
        cause = cause or ACTIVE.get().cause
        envelope = (message, message_id, cause, chain, now, reply, weight)
        type_name = type(message).__name__
        if reply is not None:
            reply.message_id, reply.chain, reply.type_name = message_id, chain, type_name
        if not mailbox.put(envelope):
            return not offered and self._not_accepted(envelope)
        trace.append((
            trace.next_seq(), now, "send", self.path, self.incarnation, message_id, cause, chain,
            type_name, mailbox.length, 0.0, 0.0, "", weight,
        ))  # fmt: skip
        return True

    def post_control(
        self, message: object, cause: int, chain: int, incarnation: int | None = None
    ) -> bool:
        """Put a message on the control lane; return False if the actor has terminated.

        With `incarnation`, the message is discarded once that incarnation has ended.
        """
        trace = self.trace
        envelope = (message, trace.new_id(), cause, chain, trace.clock(), None, 0)
        if self.mailbox.closed:
            if incarnation is None:
                self.dead_letter(envelope, DeadReason.ENDED)
            return False
        own = None if incarnation is None else FromIncarnation(incarnation, envelope)
        self.mailbox.put_control(own or envelope)
        self.record("send", envelope)
        return True

    def free(self) -> HandleNow | None:
        """Return `handle_now` if the actor is idle, else None.

        An actor with a pending stop or suspension is not idle, since its control lane has an item.
        """
        mailbox = self.mailbox
        if mailbox.waiting and not (mailbox.length or mailbox.control_length or mailbox.squeezed):
            return self.handle_now
        return None

    def _not_accepted(self, envelope: Envelope) -> bool:
        """Handle a message that the mailbox rejected; return whether it was queued after all."""
        if self.mailbox.closed:
            self.dead_letter(envelope, DeadReason.ENDED)
            return False
        if self._overflow is Overflow.DROP_OLD and not self.mailbox.squeezed:
            for old in self.mailbox.put_newest(envelope):
                self._drop(old)
            self.record("send", envelope)
            return True
        self._drop(envelope)
        return False

    def _drop(self, envelope: Envelope) -> None:
        if self._overflow is Overflow.REJECT:
            self.refused += 1
        else:
            self.dropped += 1
        self.record("drop", envelope, outcome=self._overflow.value)
        if (reply := envelope[5]) is not None:
            full = MailboxFull(f"the mailbox of {self.path} is full ({self.mailbox.length})")
            reply.end(AskRefused(self.path, full), "refused")

    def dead_letter(
        self, envelope: Envelope, reason: DeadReason, error: BaseException | None = None
    ) -> None:
        """Turn a message into a dead letter, and end its ask if it is still open."""
        message, message_id, _, chain, _, reply, _ = envelope
        self.dead += 1
        self.record("dead", envelope, outcome=reason.value)
        self._dead_letters.add(
            DeadLetter(self.trace.clock(), self.path, message, message_id, chain, reason, error)
        )
        if reply is not None and reply.open:
            reply.stop(error)

    # Records.

    def record(
        self, kind: str, envelope: Envelope, *, waited: float = 0.0, outcome: str = ""
    ) -> None:
        """Trace an event for one of this actor's messages."""
        message, message_id, cause, chain, _, _, weight = envelope
        self.note(
            kind, type(message).__name__, message_id, cause, chain,
            waited=waited, outcome=outcome, size=weight,
        )  # fmt: skip

    def note(
        self,
        kind: str,
        type_name: str = "",
        message_id: int = 0,
        cause: int = 0,
        chain: int = 0,
        *,
        waited: float = 0.0,
        took: float = 0.0,
        outcome: str = "",
        size: int = 0,
    ) -> None:
        """Append a trace record for this actor."""
        trace = self.trace
        trace.append((
            trace.next_seq(), trace.clock(), kind, self.path, self.incarnation, message_id, cause,
            chain, type_name, self.mailbox.length, waited, took, outcome, size,
        ))  # fmt: skip

    def ask_ended(self, reply: Reply[Any], kind: str, outcome: str) -> None:
        """Trace the end of an ask sent to this actor, or a late answer to it."""
        self.kept.pop(reply.message_id, None)
        self.late_replies += kind == "late"
        waited = self.trace.clock() - reply.asked_at
        self.note(
            kind, reply.type_name, reply.message_id, chain=reply.chain, waited=waited,
            outcome=outcome,
        )  # fmt: skip

    # Watching.

    def watch(self, target: "Recipient", message: object, cause: int, chain: int) -> None:
        """Deliver `message` to this actor when `target` terminates, or now if it already has."""
        watcher = _Watcher(self, self.incarnation, message, cause, chain)
        if target.mailbox.closed:
            target.notify_watcher(watcher)
        else:
            self.watching[target] = None
            target._watchers.append(watcher)  # noqa: SLF001  # same class

    def cancel_watches(self) -> None:
        """Cancel this actor's watches. Called when the incarnation that set them ends."""
        for target in self.watching:
            target._watchers = [each for each in target._watchers if each.by is not self]  # noqa: SLF001
        self.watching.clear()

    def close(self) -> None:
        """Terminate: turn queued messages into dead letters and notify the watchers."""
        for item in self.mailbox.close():
            if isinstance(item, tuple):
                self.dead_letter(item, DeadReason.QUEUED)
        watchers, self._watchers = self._watchers, []
        for watcher in watchers:
            watcher.by.watching.pop(self, None)
            self.notify_watcher(watcher)

    def notify_watcher(self, watcher: _Watcher) -> None:
        """Notify a watcher that this actor has terminated."""
        by, cause, chain = watcher.by, watcher.cause, watcher.chain
        self.note("watch", cause=cause, chain=chain, outcome=by.path)
        by.post_control(watcher.message, cause, chain, watcher.incarnation)
