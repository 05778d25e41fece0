"""Matches the nodes' answers to requests, and interprets them.

`Answers` finds what an answer belongs to: a part, a bundle of parts, a retry, or nothing if the
caller has stopped waiting. `ReplyHandler` turns successful answers into the operation's outcomes.
Refused keys go back to `operations`.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from cluster.client.machine.in_flight.bundles import Bundle, apart
from cluster.client.machine.in_flight.operations import OperationsInFlight
from cluster.client.machine.in_flight.refusals import (
    BEFORE_A_LOOK,
    ONE_IS_BAD,
    RefusedKey,
    left_out,
    refusal_of,
)
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import (
    OPEN,
    AtomicOperation,
    NodePart,
    ReadOperation,
    TouchOperation,
)
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import (
    NO_TTL,
    Atomic,
    AtomicKind,
    AtomicReply,
    Delete,
    Expire,
    FailureCode,
    FailureDetail,
    Read,
    ReadReply,
    Refused,
    Touch,
    TouchReply,
    Write,
    WriteReply,
    answer_name,
)
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import HEADER_BYTES, with_known
from cluster.core.types import NO_STAMP, Level
from cluster.errors import ProtocolError
from cluster.wire.control import ControlReply, ControlRequest

GOODBYE_ID: Final = 0
"""The request id of the last message that a node sends in a clean shutdown. No request uses it."""

_STAMP_LENGTHS: Final = (len(NO_STAMP), STAMP_BYTES)

REPLY_TYPES: Final = frozenset(
    {WriteReply, ReadReply, TouchReply, AtomicReply, Refused, ControlReply}
)
_NAMES_CONTENDED: Final = frozenset({WriteReply, ReadReply, TouchReply})


class Answers:
    """Dispatches the answers from coordinators.

    Args:
        session: remembers the stamps that this session has seen.
        operations: the operations in flight.
        on_close: called with a link and a reason if its node sent an invalid answer.
        on_refused: called with a link, its node's refusals, and the time.
        on_goodbye: called with a link whose node shuts down cleanly, its message, and the time.
        on_contended: called with keys that a node took over from another coordinator, and the time.
    """

    def __init__(
        self,
        session: SeenStamps,
        operations: OperationsInFlight,
        *,
        on_close: Callable[[ClientLink, str], None],
        on_refused: Callable[[ClientLink, list[RefusedKey], float], None],
        on_goodbye: Callable[[ClientLink, Refused, float], None],
        on_contended: Callable[[Sequence[bytes], float], None],
    ) -> None:
        self.late = 0
        """Number of answers that arrived after their callers had stopped waiting."""
        self._replies = ReplyHandler(session)
        self._operations = operations
        self._requests = operations.requests
        self._on_close = on_close
        self._on_refused = on_refused
        self._on_goodbye = on_goodbye
        self._on_contended = on_contended

    def take(self, link: ClientLink, reply: Any, epoch: int, now: float) -> None:
        """Handle an answer. `epoch` is the ring epoch in the frame's header."""
        request_id = reply.request_id
        self._requests.note_answer(request_id, answer_name(reply), now)
        bundle = self._requests.bundles.find(request_id)
        if type(reply) is Refused:
            if request_id == GOODBYE_ID:
                self._on_goodbye(link, reply, now)
                return
            self._operations.pause.note_refusal(reply, now)
            if reply.code in BEFORE_A_LOOK and reply.detail != FailureDetail.NOT_BEGUN:
                parts = self._requests.parts_of(request_id)
                refusal = refusal_of(index=0, reply=reply)
                if self._operations.resends.refused(parts, refusal, now):
                    self._on_refused(link, [refusal], now)
                    return
            was_late = reply.code is FailureCode.TIMEOUT and reply.detail == FailureDetail.NOT_BEGUN
            if bundle is not None and (was_late or reply.code in ONE_IS_BAD):
                self._requests.take_apart(bundle.members)
                return
        elif type(reply) in _NAMES_CONTENDED and reply.contended:
            keys = self._requests.keys_of(request_id)
            self._on_contended([keys[at] for at in reply.contended if at < len(keys)], now)
        if bundle is None:
            self._answer_part(link, request_id, reply, epoch, now)
        else:
            self._answer_bundle(link, bundle, reply, epoch, now)

    def _answer_bundle(
        self, link: ClientLink, bundle: Bundle, reply: Any, epoch: int, now: float
    ) -> None:
        try:
            replies = apart(bundle, reply)
        except ProtocolError as error:
            text = f"node {link.node_id} answered a bundle: {error}"
            self._on_close(link, text)
            failed = Refused(bundle.request_id, FailureCode.INTERNAL, text)
            replies = [(part, failed) for part in bundle.members]
        # If other keys were answered, OVERLOADED only means that the reply had no room for a key.
        full = type(reply) is ReadReply and len(reply.failures) < len(bundle.keys)
        for part, its_reply in replies:
            self._answer_part(link, part.request_id, its_reply, epoch, now, full=full)

    def _answer_part(
        self,
        link: ClientLink,
        request_id: int,
        reply: Any,
        epoch: int,
        now: float,
        *,
        full: bool = False,
    ) -> None:
        part = self._requests.answered(request_id)
        if part is None:
            self.late += 1
            return
        operation = part.operation
        operation.epoch = epoch
        try:
            refusals = self._replies.settle(part, reply)
        except ProtocolError as error:
            self._on_close(link, str(error))
            code = FailureCode.INTERNAL
            refusals = [RefusedKey(index, code, str(error)) for index in part.all_indices()]
        if refusals:
            if full:
                refusals = [left_out(refusal) for refusal in refusals]
            self._on_refused(link, refusals, now)
            self._operations.refused(part, refusals, now)
            return
        self._operations.budget.successes += 1
        if not operation.open:
            self._operations.open.complete_if_ready(operation)


class ReplyHandler:
    """Turns answers into outcomes of operations, and updates the session's seen stamps."""

    def __init__(self, session: SeenStamps) -> None:
        self._session = session
        self._rules: dict[
            type[Any], tuple[tuple[type[Any], ...], Callable[..., list[RefusedKey]]]
        ] = {
            WriteReply: ((Write, Delete), self._wrote),
            ReadReply: ((Read,), self._read),
            TouchReply: ((Touch, Expire), self._touched),
            AtomicReply: ((Atomic,), self._decided),
            Refused: ((Write, Delete, Read, Touch, Expire, Atomic, ControlRequest), _refused),
            ControlReply: ((ControlRequest,), _control),
        }

    def settle(self, part: NodePart, reply: Any) -> list[RefusedKey]:
        """Set the outcomes of an operation from an answer.

        Returns:
            The keys that were refused; empty if every key of the part has its outcome now.

        Raises:
            ProtocolError: the answer does not fit the request. No outcome was set, except that the
                keys of a write that precede a malformed stamp keep theirs.
        """
        requests, rule = self._rules[type(reply)]
        if type(part.message) not in requests:
            raise _unfit(part, reply)
        return rule(part, reply)

    def _wrote(self, part: NodePart, reply: WriteReply) -> list[RefusedKey]:
        """Set the outcomes of a set or delete, and return the refused keys."""
        operation, keys = part.operation, part.message.keys  # type: ignore[union-attr] # Write or Delete
        if reply.failures or reply.restamped:
            return self._wrote_in_part(part, keys, reply)
        if len(reply.stamp) != STAMP_BYTES:
            raise _unfit(part, reply)
        stamp = reply.stamp
        deleted = type(part.message) is Delete
        self._session.wrote(keys, stamp, getattr(part.message, "ttl_ms", NO_TTL), deleted=deleted)
        if part.indices is None:
            operation.outcomes = [stamp] * len(keys)
            operation.open = 0
            return []
        operation.set_same_outcome(part.indices, stamp)
        return []

    def _wrote_in_part(
        self, part: NodePart, keys: list[bytes], reply: WriteReply
    ) -> list[RefusedKey]:
        """Like `_wrote`, for a reply in which some keys failed or were restamped."""
        failures = _failures(part, reply, len(keys))
        stamps = dict(reply.restamped)
        deleted = type(part.message) is Delete
        ttl_ms = getattr(part.message, "ttl_ms", NO_TTL)
        for position, key in enumerate(keys):
            stamp = stamps.get(position, reply.stamp)
            if position in failures:
                continue
            if len(stamp) != STAMP_BYTES:
                raise _unfit(part, reply)
            self._session.wrote([key], stamp, ttl_ms, deleted=deleted)
            part.operation.set_outcome(part.index_of(position), stamp)
        return list(failures.values())

    def _read(self, part: NodePart, reply: ReadReply) -> list[RefusedKey]:
        """Set the outcomes of a get, and return the refused keys."""
        operation, keys = part.operation, part.message.keys  # type: ignore[union-attr] # a Read
        records = reply.records
        if len(records) != len(keys):
            raise _unfit(part, reply)
        for record in records:
            if record is not None and len(record) < HEADER_BYTES:
                raise _unfit(part, reply)
        if isinstance(operation, ReadOperation) and operation.known:
            records = [with_known(records[0], operation.known)]
            reply = attrs.evolve(reply, records=records)
        operation.asked, operation.answered = reply.asked, reply.answered
        if reply.failures or operation.level is Level.ONE:
            return self._read_in_part(part, keys, reply)
        self._session.read(keys, records)
        if part.indices is None:
            operation.outcomes = records
            operation.open = 0
            return []
        operation.set_outcomes(part.indices, records)
        return []

    def _read_in_part(
        self, part: NodePart, keys: list[bytes], reply: ReadReply
    ) -> list[RefusedKey]:
        """Like `_read`, but key by key, because some keys failed or may be stale."""
        operation, session = part.operation, self._session
        refusals = _failures(part, reply, len(keys))
        is_at_one = operation.level is Level.ONE
        for position, key in enumerate(keys):
            index = part.index_of(position)
            if position in refusals or operation.outcomes[index] is not OPEN:
                continue
            record = reply.records[position]
            if is_at_one and not _asks_one_owner(part):
                operation.set_outcome(index, session.conclude(key, operation.marks[index], record))
            elif is_at_one and session.is_stale(operation.marks[index], record):
                refusals[position] = _too_old(part, index)
            else:
                session.read([key], [record])
                operation.set_outcome(index, record)
        if len(refusals) == len(keys):
            return list(refusals.values())
        return [left_out(refusal) for refusal in refusals.values()]

    def _touched(self, part: NodePart, reply: TouchReply) -> list[RefusedKey]:
        """Set the outcomes of a touch or expire, and return the refused keys."""
        operation, keys = part.operation, part.message.keys  # type: ignore[union-attr] # Touch or Expire
        if len(reply.stamps) != len(keys) or any(
            len(stamp) not in _STAMP_LENGTHS for stamp in reply.stamps
        ):
            raise _unfit(part, reply)
        failures = _failures(part, reply, len(keys))
        if _asks_one_owner(part):
            for position, stamp in enumerate(reply.stamps):
                index = part.index_of(position)
                is_older = self._session.is_older(operation.marks[index], stamp or None)
                if is_older and position not in failures:
                    failures[position] = _too_old(part, index)
        if isinstance(operation, TouchOperation):
            done = [NO_STAMP if at in failures else stamp for at, stamp in enumerate(reply.stamps)]
            self._session.touched(keys, done, operation.ttl_ms)
        for position, stamp in enumerate(reply.stamps):
            if position not in failures:
                operation.set_outcome(part.index_of(position), stamp)
        return list(failures.values())

    def _decided(self, part: NodePart, reply: AtomicReply) -> list[RefusedKey]:
        """Set the outcomes of an atomic operation, and return the refused keys."""
        operation, keys = part.operation, part.message.keys  # type: ignore[union-attr] # an Atomic
        assert isinstance(operation, AtomicOperation), "only these make an Atomic"
        if not len(reply.stamps) == len(reply.records) == len(keys):
            raise _unfit(part, reply)
        outcomes = list(zip(reply.stamps, reply.records, strict=True))
        for stamp, record in outcomes:
            is_cut_off = record is not None and len(record) < HEADER_BYTES
            if is_cut_off or len(stamp) not in _STAMP_LENGTHS:
                raise _unfit(part, reply)
        failures = _failures(part, reply, len(keys))
        deleted = operation.kind is AtomicKind.DELETE
        for position, (stamp, record) in enumerate(outcomes):
            if position in failures:
                continue
            if stamp and record is None:
                self._session.wrote([keys[position]], stamp, operation.ttl_ms, deleted=deleted)
            elif stamp or operation.kind is not AtomicKind.COMMAND:  # else a command's reply
                self._session.read([keys[position]], [record])
            operation.set_outcome(part.index_of(position), (stamp, record))
        return list(failures.values())


def _asks_one_owner(part: NodePart) -> bool:
    return part.message.level is Level.ONE  # type: ignore[union-attr] # a read or touch


def _too_old(part: NodePart, index: int) -> RefusedKey:
    """Mark the operation as having had a stale answer, and return a refusal for the key."""
    part.operation.has_stale_answer = True
    text = (
        f"a read at ONE: node {part.link.node_id} returned an older version than this session has "
        "seen, and no majority can be asked; try again"
    )
    return RefusedKey(index, None, text)


def _refused(part: NodePart, reply: Refused) -> list[RefusedKey]:
    return [refusal_of(index, reply) for index in part.all_indices()]


def _control(part: NodePart, reply: ControlReply) -> list[RefusedKey]:
    part.operation.set_outcome(index=0, outcome=reply.body)
    return []


def _failures(
    part: NodePart, reply: WriteReply | ReadReply | TouchReply | AtomicReply, keys: int
) -> dict[int, RefusedKey]:
    """Return a part's refused keys, indexed by their position in the request."""
    failures: dict[int, RefusedKey] = {}
    for failure in reply.failures:
        if not 0 <= failure.index < keys:
            raise _unfit(part, reply)
        index = part.index_of(failure.index)
        failures[failure.index] = RefusedKey(index, failure.code, failure.message)
    return failures


def _unfit(part: NodePart, reply: Any) -> ProtocolError:
    return ProtocolError(
        f"node {part.link.node_id} answered a {type(part.message).__name__} with a "
        f"{type(reply).__name__} that does not fit it"
    )
