"""Keeps the outcomes of a session's writes, so that a retry is not executed twice.

Invariant: while a node remembers a session, it executes each of its write requests at most once. A
client may retry an unanswered write only at the same boot, with the same request id.

Example: request 7 increments a counter to 42, and the connection breaks before the reply arrives.
The client reconnects and resends request 7, and the node answers 42 from the cache. The client
later sends `Settled(8)`. The node then drops the outcome, and ignores any delayed copy of request
7.

A session keeps at most `OUTCOMES_MAX` outcomes, until `IDLE_S` after its connection has ended. If
an atomic operation left a key unchanged, a record above `KEPT_RECORD_BYTES_MAX` is not kept: a
retry gets OVERLOADED for that key, and the client requests it again (`without_values`).

Writes under way are never forgotten, since a retry would be executed a second time. So a session
with too many writes under way is refused further ones. A late copy of a write that the client has
settled is not begun either: it would undo what the client has done since. Nor is a write whose
outcome may have been dropped for lack of room (`forgotten_below`).

A client that misses an answer asks which of its requests are under way (`Inquiry`). For that, the
ids of its reads under way are kept here, too.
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
"""Most writes of a session that may be under way. The rest of the room is for outcomes, so that
making room always finds enough of them to be worth the search."""

IDLE_S: Final = 60.0

ENDED_OUTCOMES_MAX: Final = 100_000
"""Most outcomes of sessions without a connection. Beyond it, the session with the most loses
them."""

KEPT_RECORD_BYTES_MAX: Final = 256
"""Largest record that is kept with an outcome, such as the holder of a lock."""

ASK_AGAIN_MS: Final = 50
"""How long a client should wait before it asks again for a large value."""

_ASK_AGAIN: Final = "nothing was changed, and the value was not retained for the client: ask again"


@attrs.define(eq=False)
class SessionReplies:
    """The reply cache of one session: by request id the reply, or None for a write under way."""

    session_id: int
    outcomes: dict[int, ClientReply | None] = attrs.field(factory=dict)
    under_way: int = 0
    """How many of the outcomes are None."""
    reads: set[int] = attrs.field(factory=set)
    """The ids of the reads under way."""
    settled_below: int = 0
    """The client has the outcome of every write below this id."""
    forgotten_below: int = 0
    """A write below this id may have been executed, even if it is not among the outcomes."""

    def is_under_way(self, request_id: int) -> bool:
        """Whether a request has arrived, and is not answered yet."""
        if request_id in self.outcomes:
            return self.outcomes[request_id] is None
        return request_id in self.reads


class ReplyCache:
    """The reply caches of one node."""

    def __init__(self) -> None:
        self._sessions: dict[int, SessionReplies] = {}
        self._gone: dict[int, float] = {}
        """When the sessions without a connection lost it, oldest first."""
        self._ended_outcomes = 0
        """How many outcomes these have."""
        self.forgotten = 0
        """Outcomes that were dropped for lack of room before the client had settled them."""

    def __len__(self) -> int:
        return len(self._sessions)

    def get(self, session_id: int) -> SessionReplies:
        """The reply cache of a session that is connected now."""
        session = self._sessions.get(session_id)
        if session is None:
            session = self._sessions[session_id] = SessionReplies(session_id)
        if self._gone.pop(session_id, None) is not None:
            self._ended_outcomes -= len(session.outcomes)
        return session

    def begin(self, session: SessionReplies, request_id: int) -> bool:
        """Note that this write is under way; False if too many are.

        If the cache is full, many of its oldest outcomes are dropped at once: one by one, each
        would search for the front of the dict again.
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
        """Note that a read is answered. Its outcome is not kept: a retry reads again."""
        if session_id in self._sessions:
            self._sessions[session_id].reads.discard(request_id)

    def settle(self, session: SessionReplies, below: int) -> None:
        """Drop the outcomes below this id, which the client has.

        Ids grow, so the oldest outcomes come first.
        """
        session.settled_below = max(session.settled_below, below)
        self._drop(session, list(itertools.takewhile(below.__gt__, session.outcomes)))

    def _make_room(self, session: SessionReplies, request_ids: list[int]) -> None:
        """Drop outcomes that the client may lack, so that retries of these writes are refused."""
        self._drop(session, request_ids)
        session.forgotten_below = max(session.forgotten_below, max(request_ids) + 1)
        self.forgotten += len(request_ids)

    @staticmethod
    def _drop(session: SessionReplies, request_ids: list[int]) -> None:
        """Drop these outcomes of a session."""
        for request_id in request_ids:
            if session.outcomes.pop(request_id) is None:
                session.under_way -= 1

    def session_ended(self, session_id: int, now: float) -> None:
        """Note the end of a session's connection; forget sessions that ended `IDLE_S` ago.

        If the ended sessions still have too many outcomes, the largest of them loses its own.
        """
        if session_id in self._sessions:
            ended = self.get(session_id)  # this takes back an earlier end of it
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
        """Drop the reply cache of a session without a connection."""
        del self._gone[session_id]
        self._ended_outcomes -= len(self._sessions.pop(session_id).outcomes)


def _outcome_count(session: SessionReplies) -> int:
    return len(session.outcomes)


@overload
def without_values(reply: ClientReply) -> ClientReply: ...


@overload
def without_values(reply: ReplicaReply) -> ReplicaReply: ...


def without_values(reply: ClientReply | ReplicaReply) -> ClientReply | ReplicaReply:
    """The reply without large values: the client is told to ask again for them.

    Asking again is safe only for keys that were not written. For written keys a reply has the
    answers of commands, such as the value that GETDEL has deleted: these stay, however large.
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
