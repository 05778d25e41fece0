"""Combines small requests that are queued for the same node into one multi-key request.

A request costs a node about the same however many keys it has: one check, one stamp, one reply
cache entry and one reply. So concurrent requests are bundled when they are sent, and the reply is
split when it arrives. No request waits for a bundle to fill.

The requests in a bundle have the same operation, level, TTL and trace, and similar deadlines.
Writes must also have distinct keys, because all keys in a request share one stamp. A write that is
resent to the same node goes in the same bundle with the same id, or alone if it first went alone,
so that the node recognises the retry. New requests for the same keys may be bundled differently.

A bundle is kept until each member has been answered, replaced or abandoned by its caller. It gets
its id when it is sent, so the id exceeds those of its members. Therefore the node is never told to
drop the bundle from its reply cache while a member is open.

A bundle of writes carries its earliest deadline, so that no member starts after its own timeout. If
the node refuses it as late, the members that still have time are sent alone. If it times out after
it has started, none can be repeated, so their deadlines must be in the same `DEADLINE_SLOT_S`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final, TypeAlias

import attrs

from cluster.client.machine.operation import NodePart, Request
from cluster.core.key_limits import BUNDLE_KEYS_MAX, DEADLINE_SLOT_S
from cluster.core.messages.operations import (
    NO_TTL,
    Delete,
    Expire,
    Failure,
    Read,
    ReadReply,
    Touch,
    TouchReply,
    Write,
    WriteReply,
)
from cluster.core.types import Stamp
from cluster.errors import ProtocolError

BYTES_MAX: Final = 128 * 1024
"""Maximum size of a bundle's keys and values, so that large values do not delay each other."""

MEMBER_SHARE: Final = 4
"""A request is sent alone if it exceeds the bundle limits divided by this."""

FRAME_SHARE: Final = 4
"""A bundle may be no larger than the frame size limit divided by this."""

DEADLINE_SHARE: Final = 0.1
"""Deadlines in a bundle differ by at most this share of the remaining time."""

_TYPES: Final = frozenset((Write, Delete, Read, Touch, Expire))
_WITH_TTL: Final = frozenset((Write, Touch, Expire))
_Kind: TypeAlias = tuple[type, int, int, bytes, bool, float]


@attrs.define(eq=False)
class Bundle:
    """Parts that are sent as one request, with their keys in the order of the parts."""

    first: Any
    """The message of the first member: a `ClientRequest`."""
    deadline: float
    """The earliest deadline of its writes, or the latest of its reads."""
    request_id: int = 0
    members: list[NodePart] = attrs.field(factory=list)
    keys: list[bytes] = attrs.field(factory=list)
    bodies: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    taken: set[bytes] = attrs.field(factory=set)
    """The keys that the members write. Only used while the bundle is being filled."""
    open: int = 0
    """Number of members that are still waiting for the answer."""

    def fits(self, message: Any, room_bytes: int, now: float) -> bool:
        """Whether a request can join. `room_bytes` is the size limit minus the request's size."""
        if len(self.keys) + len(message.keys) > BUNDLE_KEYS_MAX or self.size_bytes > room_bytes:
            return False
        apart_s = abs(message.deadline - self.first.deadline)
        if apart_s > DEADLINE_SHARE * (self.first.deadline - now):
            return False
        return type(message) is Read or self.taken.isdisjoint(message.keys)

    def add(self, part: NodePart, message: Any, size_bytes: int) -> None:
        """Add a request to the bundle."""
        self.members.append(part)
        self.keys += message.keys
        self.size_bytes += size_bytes
        if type(message) is Write:
            self.bodies += message.bodies
        if type(message) is not Read:
            self.taken.update(message.keys)
            if message.deadline < self.deadline:  # noqa: PLR1730 - a call of `min` takes longer
                self.deadline = message.deadline
        elif message.deadline > self.deadline:
            self.deadline = message.deadline

    def request(self) -> Request:
        """Build the combined request."""
        first, request_id = self.first, self.request_id
        if isinstance(first, Write):
            return Write(
                request_id,
                first.level,
                self.deadline,
                self.keys,
                self.bodies,
                first.ttl_ms,
                first.trace,
            )
        if isinstance(first, Touch | Expire):
            with_ttl: type[Touch | Expire] = type(first)
            return with_ttl(
                request_id, first.level, self.deadline, self.keys, first.ttl_ms, first.trace
            )
        if isinstance(first, Read) and first.known:
            messages: list[Any] = [part.message for part in self.members]
            known = [stamp for message in messages for stamp in message.known]
            return Read(request_id, first.level, self.deadline, self.keys, first.trace, known)
        kind: type[Read | Delete] = type(first)
        return kind(request_id, first.level, self.deadline, self.keys, first.trace)


class Bundles:
    """The bundles that still have waiting members.

    Args:
        new_id: returns a new request id, higher than all earlier ones.
    """

    def __init__(self, new_id: Callable[[], int]) -> None:
        self._new_id: Final = new_id
        self._by_id: dict[int, Bundle] = {}
        self.find: Final = self._by_id.get
        """Return the bundle with this id, or None."""

    def __len__(self) -> int:
        return len(self._by_id)

    def pack(
        self, parts: Iterable[NodePart], now: float, bytes_max: int = BYTES_MAX
    ) -> list[Request]:
        """Return the requests to send for these parts, ordered by each request's first part.

        A bundle has at most `bytes_max` bytes of keys and values.
        """
        packed: list[Request | Bundle] = []
        open_: dict[_Kind, Bundle] = {}
        repeated: set[int] = set()
        for part in parts:
            message: Any = part.message
            if part.bundle_id:
                if part.bundle_id not in repeated:
                    repeated.add(part.bundle_id)
                    packed.append(self._by_id[part.bundle_id].request())
                continue
            size_bytes = _size_of(part)
            is_retry = part.repeat_until is not None  # the node recognises it by its own id
            if is_retry or not 0 < size_bytes <= bytes_max // MEMBER_SHARE:
                packed.append(message)
                continue
            kind = type(message)
            ttl_ms = message.ttl_ms if kind in _WITH_TTL else NO_TTL
            wants_all_values = kind is Read and not message.known
            slot = 0.0 if kind is Read else message.deadline // DEADLINE_SLOT_S
            traits = (kind, message.level, ttl_ms, message.trace, wants_all_values, slot)
            bundle = open_.get(traits)
            if bundle is None or not bundle.fits(message, bytes_max - size_bytes, now):
                bundle = open_[traits] = Bundle(message, message.deadline)
                packed.append(bundle)
            bundle.add(part, message, size_bytes)
        return [self._leave(each) if type(each) is Bundle else each for each in packed]  # type: ignore[misc] # `is` narrows only one way

    def remove(self, part: NodePart) -> None:
        """Remove a member that no longer waits for the outcome of its bundle."""
        bundle = self._by_id[part.bundle_id]
        part.bundle_id = 0
        bundle.open -= 1
        if not bundle.open:
            del self._by_id[bundle.request_id]

    def _leave(self, bundle: Bundle) -> Request:
        """Register a bundle under a new id and return its request. A lone member is sent as is."""
        members = bundle.members
        if len(members) == 1:
            request: Request = bundle.first
            return request
        bundle.taken.clear()
        bundle.open = len(members)
        bundle.request_id = self._new_id()
        self._by_id[bundle.request_id] = bundle
        for part in members:
            part.bundle_id = bundle.request_id
        return bundle.request()


def _size_of(part: NodePart) -> int:
    """Return the size of a request's keys and values, or 0 if it must be sent alone."""
    message: Any = part.message
    kind = type(message)
    if (
        kind not in _TYPES
        or part.operation.alone
        or (kind is Write and message.purpose)
        or len(message.keys) > BUNDLE_KEYS_MAX // MEMBER_SHARE
    ):
        return 0
    bodies = message.bodies if kind is Write else ()
    if len(message.keys) == 1:
        return len(message.keys[0]) + (len(bodies[0]) if bodies else 0)
    return sum(map(len, message.keys)) + sum(map(len, bodies))


def apart(bundle: Bundle, reply: Any) -> Sequence[tuple[NodePart, Any]]:
    """Split the answer to a bundle, and return each member with its own answer.

    An answer that is the same for all keys is returned unchanged with each member.

    Raises:
        ProtocolError: the reply does not fit the bundle.
    """
    members = bundle.members
    if type(reply) is WriteReply and not reply.failures and not reply.restamped:
        return [(part, reply) for part in members]
    if type(reply) not in (WriteReply, ReadReply, TouchReply):
        return [(part, reply) for part in members]
    _check(bundle, reply)
    if type(reply) is WriteReply and not reply.failures and len(members) == len(bundle.keys):
        own = dict(reply.restamped)
        asked = reply.asked
        answered = reply.answered
        return [
            (part, WriteReply(part.request_id, own.get(at, reply.stamp), [], [], asked, answered))
            for at, part in enumerate(members)
        ]
    sizes = (len(part.message.keys) for part in members)  # type: ignore[union-attr] # see `_TYPES`
    starts = list(accumulate(sizes, initial=0))
    spans = zip(members, starts, starts[1:], strict=False)
    stamps = dict(reply.restamped) if type(reply) is WriteReply else {}
    return [
        (part, _slice(reply, stamps, part.request_id, start, stop)) for part, start, stop in spans
    ]


def _check(bundle: Bundle, reply: Any) -> None:
    """Raise `ProtocolError` unless a reply covers exactly the bundle's keys."""
    count = len(bundle.keys)
    named = [failure.index for failure in reply.failures]
    answers = count
    if type(reply) is WriteReply:
        named += [index for index, _ in reply.restamped]
    else:
        answers = len(reply.records if type(reply) is ReadReply else reply.stamps)
    if answers != count or not all(0 <= index < count for index in named):
        kind = type(bundle.first).__name__
        raise ProtocolError(f"a {type(reply).__name__} does not fit a {kind} of {count} keys")


def _slice(reply: Any, stamps: Mapping[int, Stamp], request_id: int, start: int, stop: int) -> Any:
    """Return the answer for one member. `stamps` maps restamped positions to their stamps."""
    failures = _within(reply.failures, start, stop) if reply.failures else []
    asked, answered = reply.asked, reply.answered
    if type(reply) is ReadReply:
        return ReadReply(request_id, reply.records[start:stop], failures, asked, answered)
    if type(reply) is TouchReply:
        return TouchReply(request_id, reply.stamps[start:stop], failures, asked, answered)
    if stop == start + 1:
        stamp = stamps.get(start, reply.stamp)
        return WriteReply(request_id, stamp, [], failures, asked, answered)
    restamped = [(at - start, stamps[at]) for at in range(start, stop) if at in stamps]
    return WriteReply(request_id, reply.stamp, restamped, failures, asked, answered)


def _within(failures: list[Failure], start: int, stop: int) -> list[Failure]:
    return [
        Failure(failure.index - start, failure.code, failure.message)
        for failure in failures
        if start <= failure.index < stop
    ]
