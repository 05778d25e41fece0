"""Keeps the outcomes of a session's writes, so that a retry is not executed twice.

Invariant: while a node remembers a session, it executes each of its write requests at most once. A
client may retry an unanswered write only at the same boot, with the same request id.

Example: request 7 increments a counter to 42, and the connection breaks before the reply arrives.
The client reconnects and resends request 7, and the node answers 42 from the cache. The client
later sends `Settled(8)`. The node then drops the outcome, and ignores delayed copies of request 7.

A session keeps at most `OUTCOMES_MAX` outcomes, until `IDLE_S` after its connection has ended. If
an atomic operation left a key unchanged, a record above `KEPT_RECORD_BYTES_MAX` is not kept: a
retry gets OVERLOADED for that key, and the client requests it again (`without_values`).

New writes never displace writes in progress, whose retries must not be executed again. Instead,
they are refused while a session has too many in progress. A late copy of a settled write is
ignored, because it could undo the client's later writes. A write whose outcome may have been
dropped for lack of space is refused (`forgotten_below`).

A client that misses a reply asks which of its requests are still in progress (`Inquiry`). The ids
of reads in progress are tracked here for that purpose.
"""

import itertools
from typing import Final, overload

import attrs

from cluster.core.messages.operations import (
    AtomicReply,
    ClientReply,
    Failure,
    FailureCode,
    ReadReply,
    Refused,
    ReplicaReadReply,
    ReplicaReply,
)

OUTCOMES_MAX: Final = 20_000
FORGOTTEN_AT_ONCE: Final = OUTCOMES_MAX // 8
UNDER_WAY_MAX: Final = OUTCOMES_MAX - FORGOTTEN_AT_ONCE
"""Maximum number of writes in progress per session. The remaining entries are for finished writes,
so that a search for outcomes to drop always finds enough to be worthwhile.
"""

IDLE_S: Final = 60.0

ENDED_OUTCOMES_MAX: Final = 100_000
"""Maximum total outcomes of disconnected sessions. Above it, the largest session is cleared."""

KEPT_RECORD_BYTES_MAX: Final = 256
"""Maximum size of a record, such as a lock's holder, that is kept with an outcome."""

ASK_AGAIN_MS: Final = 50
"""How long a client should wait before it asks again for a large value."""

_ASK_AGAIN: Final = "nothing was changed, and the value was not retained for the client: ask again"


@attrs.define(eq=False)
class SessionReplies:
    """One session's replies by request id. The entry of a write in progress is None."""

    session_id: int
    outcomes: dict[int, ClientReply | None] = attrs.field(factory=dict)
    under_way: int = 0
    """The number of writes in progress."""
    reads: set[int] = attrs.field(factory=set)
    """The ids of the reads in progress."""
    settled_below: int = 0
    """The client has received the outcome of every write below this id."""
    forgotten_below: int = 0
    """A write below this id may have been executed, even if it is not in `outcomes`."""

    def is_under_way(self, request_id: int) -> bool:
        """Return whether a request has arrived but has not been answered."""
        if request_id in self.outcomes:
            return self.outcomes[request_id] is None
        return request_id in self.reads


class ReplyCache:
    """The cached replies of all of a node's sessions."""

    def __init__(self) -> None:
        self._sessions: dict[int, SessionReplies] = {}
        self._gone: dict[int, float] = {}
        """When each disconnected session lost its connection, oldest first."""
        self._ended_outcomes = 0
        """The total number of outcomes in disconnected sessions."""
        self.forgotten = 0
        """The number of outcomes dropped for lack of space before their clients settled them."""

    def __len__(self) -> int:
        return len(self._sessions)

    def get(self, session_id: int) -> SessionReplies:
        """Return a session's cache, creating it if needed, and mark the session as connected."""
        session = self._sessions.get(session_id)
        if session is None:
            session = self._sessions[session_id] = SessionReplies(session_id)
        if self._gone.pop(session_id, None) is not None:
            self._ended_outcomes -= len(session.outcomes)
        return session

    def begin(self, session: SessionReplies, request_id: int) -> bool:
        """Record that a write has started. Return False if too many are in progress.

        If the cache is full, its oldest outcomes are dropped in bulk. Dropping them one at a time
        would search for the front of the dict each time.
        """
        if session.under_way >= UNDER_WAY_MAX:
            return False
        outcomes = session.outcomes
        if len(outcomes) >= OUTCOMES_MAX:
            finished = (number for number, reply in outcomes.items() if reply is not None)
            self._make_room(session, list(itertools.islice(finished, FORGOTTEN_AT_ONCE)))
        outcomes[request_id] = None
        session.under_way += 1
        return True

    def end(self, session_id: int, request_id: int, reply: ClientReply) -> None:
        """Keep the outcome of a write, if its session still needs it."""
        session = self._sessions.get(session_id)
        if session is not None and request_id in session.outcomes:
            if session.outcomes[request_id] is None:
                session.under_way -= 1
            session.outcomes[request_id] = reply
            if type(reply) is AtomicReply:  # large values would take too much memory here
                sizes = map(len, filter(None, reply.records))
                if max(sizes, default=0) > KEPT_RECORD_BYTES_MAX:
                    session.outcomes[request_id] = without_values(reply)

    def end_read(self, session_id: int, request_id: int) -> None:
        """Record that a read was answered. Its result is not cached, so a retry reads again."""
        if session_id in self._sessions:
            self._sessions[session_id].reads.discard(request_id)

    def settle(self, session: SessionReplies, below: int) -> None:
        """Drop the outcomes below an id, because the client has received them.

        Request ids increase, so these outcomes are at the front of the dict.
        """
        session.settled_below = max(session.settled_below, below)
        self._drop(session, list(itertools.takewhile(below.__gt__, session.outcomes)))

    def _make_room(self, session: SessionReplies, request_ids: list[int]) -> None:
        """Drop outcomes that the client may still need, and refuse retries of those writes."""
        self._drop(session, request_ids)
        session.forgotten_below = max(session.forgotten_below, max(request_ids) + 1)
        self.forgotten += len(request_ids)

    @staticmethod
    def _drop(session: SessionReplies, request_ids: list[int]) -> None:
        for request_id in request_ids:
            if session.outcomes.pop(request_id) is None:
                session.under_way -= 1

    def session_ended(self, session_id: int, now: float) -> None:
        """Mark a session as disconnected, and forget those disconnected for `IDLE_S`.

        If the disconnected sessions still have too many outcomes, clear the largest one.
        """
        if session_id in self._sessions:
            ended = self.get(session_id)  # this cancels any earlier disconnection
            self._gone[session_id] = now
            self._ended_outcomes += len(ended.outcomes)
        idle = itertools.takewhile(lambda one: self._gone[one] + IDLE_S <= now, self._gone)
        for old in list(idle):
            self._forget(old)
        if self._ended_outcomes > ENDED_OUTCOMES_MAX:
            largest = max(map(self._sessions.__getitem__, self._gone), key=_outcome_count)
            self._ended_outcomes -= len(largest.outcomes)
            self._make_room(largest, list(largest.outcomes))

    def _forget(self, session_id: int) -> None:
        del self._gone[session_id]
        self._ended_outcomes -= len(self._sessions.pop(session_id).outcomes)


def _outcome_count(session: SessionReplies) -> int:
    return len(session.outcomes)


@overload
def without_values(reply: ClientReply) -> ClientReply: ...


@overload
def without_values(reply: ReplicaReply) -> ReplicaReply: ...


def without_values(reply: ClientReply | ReplicaReply) -> ClientReply | ReplicaReply:
    """Remove large values from a reply, and tell the client to request them again.

    Repeating the request is safe only for keys that were not written. For written keys, the reply
    contains command results, such as the value that GETDEL deleted, which are kept at any size.
    """
    if not isinstance(reply, AtomicReply | ReadReply | ReplicaReadReply):
        return reply
    sizes = [0 if record is None else len(record) for record in reply.records]
    if isinstance(reply, AtomicReply):
        sizes = [0 if written else size for size, written in zip(sizes, reply.stamps, strict=True)]
    if max(sizes, default=0) <= KEPT_RECORD_BYTES_MAX:
        return reply
    code = FailureCode.OVERLOADED
    if isinstance(reply, ReplicaReadReply):
        return ReplicaReadReply(
            reply.round_id, reply.boot, covered=0, indices=[], records=[], refused=code
        )
    if isinstance(reply, ReadReply):
        return Refused(reply.request_id, code, _ASK_AGAIN, ASK_AGAIN_MS)
    large = [at for at, size in enumerate(sizes) if size > KEPT_RECORD_BYTES_MAX]
    records = [None if at in large else record for at, record in enumerate(reply.records)]
    failures = [*reply.failures, *(Failure(at, code, _ASK_AGAIN) for at in large)]
    return attrs.evolve(reply, records=records, failures=failures)
