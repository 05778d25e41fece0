"""Admission: the checks before a client request starts, and the errors that they produce.

A refused request has had no effect, and none of its data was sent to other nodes. A set is
therefore checked for free memory first (`full_replica`). Once a write has been sent, one owner's
refusal does not prove that it had no effect, because another owner may have accepted it.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from cluster.core.key_limits import REQUEST_KEYS_MAX
from cluster.core.messages.operations import (
    CACHED,
    STAMP_FOLLOWS,
    Atomic,
    AtomicKind,
    ClientRequest,
    Delete,
    Expire,
    FailureCode,
    FailureDetail,
    Origin,
    Purpose,
    Read,
    Refused,
    Touch,
    Write,
)
from cluster.core.owners.routes import Route, Routes, names_of, recovering_remark, void_remark
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import GET, PendingRequest
from cluster.core.replicator.common.settings import Settings
from cluster.core.reserved_keys import WHY_CLOSED, any_reserved, reserved_prefix
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, is_ballot, stamps_in
from cluster.core.storage.integers import integer_of_body
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.types import KEY_BYTES_MAX, WALL_MS_MAX, Level, bad_key_length

RETRY_AFTER_MS: Final = 50
"""How long a client should wait before retrying after a temporary refusal."""


TTL_MS_MAX: Final = 1000 * 3600 * 24 * 365 * 100
"""100 years, which is longer than any cache needs and within the range of every clock."""

TRIED_MAX: Final = 4
"""Maximum number of stamps that a client may have tried before it hands a write over."""

_SET_OR_DELETE: Final = (Write, Delete)
_FIXED_EXPIRIES: Final = range(rec.FIXED_EXPIRY + 1, rec.FIXED_EXPIRY + WALL_MS_MAX + 1)
"""Values of `ttl_ms` that encode an absolute wall clock time instead of a duration."""

_KINDS: Final = frozenset(AtomicKind)
_ENCODINGS: Final = frozenset(bytes((n,)) for n in range(rec.BYTES, rec.CUSTOM + 1))


class Admission:
    """Decides which client requests a node accepts."""

    def __init__(
        self, settings: Settings, time: BatchTime, routes: Routes, counters: Counters
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._counters: Final = counters

    def refusal(self, request: ClientRequest, pending: int, *, is_ordered: bool) -> Refused | None:
        """Return the refusal for a request, or None if the request may start.

        Args:
            request: the client's request.
            pending: the number of unanswered client requests.
            is_ordered: whether the request comes from this node's ordered database actor.
        """
        node = self._settings.node_id
        if request.deadline <= self._time.now:
            self._counters.requests_expired += 1
            text = "the deadline had passed when the request was read: nothing was done"
            return Refused(
                request.request_id, FailureCode.TIMEOUT, text, detail=FailureDetail.NOT_BEGUN.value
            )
        if self._routes.view is None:
            self._counters.requests_unavailable += 1
            text = f"{node} has no ring yet; hypercache status says what it waits for"
            return Refused(request.request_id, FailureCode.UNAVAILABLE, text, RETRY_AFTER_MS)
        if doubt := self._settings.clock_doubt():
            self._counters.requests_unavailable += 1
            text = f"{node} is not accepting requests: {doubt}; ask another node"
            return Refused(request.request_id, FailureCode.UNAVAILABLE, text, RETRY_AFTER_MS)
        if pending >= self._settings.requests_max():
            self._counters.requests_overloaded += 1
            text = f"{node} has {pending} requests pending: try again later"
            return Refused(request.request_id, FailureCode.OVERLOADED, text, RETRY_AFTER_MS)
        invalid = _invalid(request, self._settings)
        if invalid is None and any_reserved(request.keys):
            invalid = _invalid_reserved(request.keys, is_ordered=is_ordered)
        if invalid is not None:
            self._counters.requests_refused += 1
            do_keys_fit = all(0 < len(key) <= KEY_BYTES_MAX for key in request.keys)
            detail = 0 if do_keys_fit else FailureDetail.KEY_LENGTH.value
            return Refused(request.request_id, *invalid, detail=detail)
        if isinstance(request, Read):
            return None
        if request.wall_deadline_ms and request.wall_deadline_ms < self._time.wall_ms:
            # The caller has given up, and may have written the key again since. If the client only
            # misjudged this node's clock, it corrects its estimate from this reply and retries.
            self._counters.requests_expired += 1
            text = f"the request reached {node} after its deadline: nothing was done"
            detail = FailureDetail.NOT_BEGUN.value
            return Refused(request.request_id, FailureCode.UNAVAILABLE, text, detail=detail)
        if isinstance(request, _SET_OR_DELETE) and request.tried and self._lacks_owners(request):
            self._counters.requests_unavailable += 1
            text = f"{node} cannot reach enough replicas; try another node"
            return Refused(request.request_id, FailureCode.UNAVAILABLE, text, RETRY_AFTER_MS)
        return None

    def admit_handed_over(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]]
    ) -> dict[int, Sequence[int]]:
        """Return the groups of a handed-over write that have enough reachable owners.

        The other keys fail immediately, so that the client has time to try another node. The client
        knows that its own attempt may have taken effect.
        """
        served = {}
        for group, indices in groups.items():
            if self._routes.route(group).serves[request.level]:
                served[group] = indices
            else:
                text = f"{self._settings.node_id} cannot reach enough replicas; try another node"
                request.fail(indices, FailureCode.UNAVAILABLE, text)
        return served

    def _lacks_owners(self, request: ClientRequest) -> bool:
        """Whether every key of a request has too few reachable owners for its level."""
        routes = map(self._routes.route, self._routes.groups_of(request.keys))
        return not any(route.serves[request.level] for route in routes)


def why_unavailable(request: PendingRequest, need: int, route: Route) -> str:
    """Return the error message for keys with too few reachable owners."""
    nothing = "" if request.op == GET else "nothing was done, "
    why = f"{route.reachable} of {len(route.owners)} replicas available and {need} required"
    joint = route.joints[request.level]
    if joint is not None:
        why = f"it needs {joint.description()}"
    if route.unreachable:
        why += f" (unreachable: {names_of(route.unreachable)}{void_remark(route.unreachable)})"
    why += recovering_remark(route.recovering)
    return f"{request.verb} at {request.level_name}: no quorum, {why}; {nothing}try again later"


def with_room(
    memory_limit: MemoryLimit,
    request: PendingRequest,
    indices: Sequence[int],
    records: Sequence[bytes | None],
) -> Sequence[int]:
    """Return the indices of the keys whose records fit into the local replica.

    On an evicting node, either all keys fit or none do. Reserved keys always pass, because the
    other owners can store them if the local replica refuses.
    """
    keys = [request.keys[at] for at in indices]
    their_records = [records[at] or b"" for at in indices]
    if reserved_prefix(keys[0]):
        return indices
    if memory_limit.evicts:
        return indices if memory_limit.has_room_for(keys, their_records, Origin.CLIENT) else ()
    return [indices[position] for position in memory_limit.admit(keys, their_records)]


def fail_as_unavailable(request: PendingRequest, indices: Sequence[int], route: Route) -> None:
    """Fail keys that have too few reachable owners for the request's level."""
    request.asked = len(route.owners)
    request.answered = 0
    text = why_unavailable(request, route.needed[request.level], route)
    request.fail(indices, FailureCode.UNAVAILABLE, text)


def _invalid(request: ClientRequest, settings: Settings) -> tuple[FailureCode, str] | None:
    """Return the error for a malformed request, or None if it is valid."""
    keys = request.keys
    if not Level.ONE <= request.level <= Level.LINEARIZABLE:
        known = ", ".join(f"{level.value} {level.name}" for level in Level)
        return FailureCode.INVALID, f"level {request.level} is not known: {known}"
    if not 0 < len(keys) <= REQUEST_KEYS_MAX:
        text = f"a request must have 1 to {REQUEST_KEYS_MAX} keys, not {len(keys)}"
        return FailureCode.INVALID, text
    sizes = set(map(len, keys))
    if 0 in sizes or max(sizes) > KEY_BYTES_MAX:
        bad = 0 if 0 in sizes else max(sizes)
        return FailureCode.INVALID, bad_key_length(bad)
    if (
        isinstance(request, (Write, Delete))
        and request.tried
        and not _has_valid_tried_stamps(request)
    ):
        return FailureCode.INVALID, f"a write was tried with 1 to {TRIED_MAX} stamps"
    if type(request) is Write:
        return _invalid_write(request, settings.value_max)
    if isinstance(request, Atomic):
        return _invalid_atomic(request, settings)
    if isinstance(request, Touch) and not 0 < request.ttl_ms <= TTL_MS_MAX:
        return FailureCode.INVALID, f"a ttl must be 1 to {TTL_MS_MAX} ms, not {request.ttl_ms}"
    if isinstance(request, Expire) and not 0 <= request.ttl_ms <= TTL_MS_MAX:
        return FailureCode.INVALID, f"a ttl must be 0 to {TTL_MS_MAX} ms, not {request.ttl_ms}"
    return None


def _invalid_reserved(keys: Sequence[bytes], *, is_ordered: bool) -> tuple[FailureCode, str] | None:
    """Return the error for an invalid use of reserved keys, or None."""
    if not is_ordered:
        return FailureCode.INVALID, WHY_CLOSED
    if len(set(map(reserved_prefix, keys))) > 1:
        return FailureCode.INVALID, "reserved keys and others need separate requests"
    return None


def _has_valid_tried_stamps(request: Write | Delete) -> bool:
    """Return whether the `tried` stamps of a request could have come from a client."""
    tried = stamps_in(request.tried)
    is_whole = len(request.tried) % STAMP_BYTES == 0
    return is_whole and len(tried) <= TRIED_MAX and not any(map(is_ballot, tried))


def _invalid_write(request: Write, value_max: int) -> tuple[FailureCode, str] | None:
    """Return the error for an invalid set, or None."""
    bodies = request.bodies
    if request.purpose and (invalid := _invalid_purpose(request)):
        return invalid
    if len(bodies) != len(request.keys):
        return FailureCode.INVALID, f"{len(bodies)} bodies for {len(request.keys)} keys"
    if not 0 <= request.ttl_ms <= TTL_MS_MAX and request.ttl_ms not in _FIXED_EXPIRIES:
        return FailureCode.INVALID, f"a ttl must be 0 to {TTL_MS_MAX} ms, not {request.ttl_ms}"
    if len(set(request.keys)) != len(bodies):
        return FailureCode.INVALID, "a key appears twice in one request"
    return _invalid_bodies(bodies, value_max)


def _invalid_purpose(request: Write | Atomic) -> tuple[FailureCode, str] | None:
    """Return the error for an unknown purpose, or for state at a level that cannot record it."""
    highest = Purpose.STATE if request.level == Level.LINEARIZABLE else Purpose.CACHE
    if not 0 <= request.purpose <= highest:
        return FailureCode.INVALID, f"purpose {request.purpose} is not valid at this level"
    return None


def _invalid_bodies(bodies: Sequence[bytes], value_max: int) -> tuple[FailureCode, str] | None:
    """Return the error for invalid bodies, or None. A body is an encoding byte and a value."""
    if not {body[: rec.ENCODING_BYTES] for body in bodies} <= _ENCODINGS:
        return FailureCode.INVALID, "a body must begin with its encoding, 1 to 4"
    longest = max(map(len, bodies)) - rec.ENCODING_BYTES
    if longest > value_max:
        text = f"value is too large: {longest:,} bytes (maximum {value_max:,}, set by --value-max)"
        return FailureCode.VALUE_TOO_LARGE, text
    return None


def _invalid_atomic(request: Atomic, settings: Settings) -> tuple[FailureCode, str] | None:
    """Return the error for an invalid atomic operation, or None."""
    if request.purpose and (invalid := _invalid_purpose(request)):
        return invalid
    is_fill = request.level == Level.QUORUM and request.kind == AtomicKind.ADD
    if request.level != Level.LINEARIZABLE and not (is_fill and CACHED in request.conditions):
        return FailureCode.INVALID, "an atomic operation has level 4 LINEARIZABLE"
    if len(set(request.keys)) != len(request.keys):
        return FailureCode.INVALID, "a key appears twice in one request"
    if not 0 <= request.ttl_ms <= TTL_MS_MAX and request.ttl_ms not in _FIXED_EXPIRIES:
        return FailureCode.INVALID, f"a ttl must be 0 to {TTL_MS_MAX} ms, not {request.ttl_ms}"
    if request.kind not in _KINDS:
        return FailureCode.INVALID, f"{request.kind} is not a kind of atomic operation"
    needs_bodies = request.kind not in (AtomicKind.DELETE, AtomicKind.CLAIM)
    if len(request.bodies) != (len(request.keys) if needs_bodies else 0):
        return FailureCode.INVALID, f"{len(request.bodies)} bodies for {len(request.keys)} keys"
    if request.kind == AtomicKind.COMMAND:
        return _invalid_calls(request, settings)
    if not all(map(_is_condition, request.conditions)):
        return FailureCode.INVALID, "a condition is a zero byte and a stamp, a body, or nothing"
    if request.kind == AtomicKind.INCREMENT and None in map(integer_of_body, request.bodies):
        return FailureCode.INVALID, "the amount must be a msgpack-encoded 64-bit integer"
    return _invalid_bodies(request.bodies, settings.value_max) if needs_bodies else None


def _invalid_calls(request: Atomic, settings: Settings) -> tuple[FailureCode, str] | None:
    """Return the error for invalid Redis commands, or None. They may be larger than a value."""
    commands = settings.commands
    if commands is None:
        return FailureCode.INVALID, f"{settings.node_id} does not execute Redis commands"
    for body in request.bodies:
        if why := commands.why_invalid(body):
            return FailureCode.INVALID, why
    if not all(map(_is_condition, request.conditions)):
        return FailureCode.INVALID, "a condition is a zero byte and a stamp, a body, or nothing"
    return _invalid_bodies(request.bodies, settings.value_max + commands.overhead_bytes)


def _is_condition(condition: bytes) -> bool:
    """Whether a condition is empty, a zero byte and a stamp, or a body."""
    if not condition:
        return True
    if condition.startswith(STAMP_FOLLOWS):
        return len(condition) == len(STAMP_FOLLOWS) + STAMP_BYTES
    return condition[: rec.ENCODING_BYTES] in _ENCODINGS
