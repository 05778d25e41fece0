"""A repair session: one comparison of two owners' replicas, and the repair of the differences.

`comparison` decides what to request next. This module sends those requests a few at a time, resends
them until they are answered, and validates the replies. A session ends early if it times out, if
the peer is lost or restarts, if the ring changes, or on a refusal or an invalid reply. A session
only merges records, so there is nothing to undo. A completed session reports the partitions that
were equal, along with any leaves in them that differed. That report is the proof needed to purge
tombstones.

The caller performs the returned actions and reports their results. This module does no I/O and
reads no clock.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from cluster.core.anti_entropy.comparison import Comparison, Limits, SessionResult
from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.anti_entropy.digest_queries import (
    Action,
    AskPeer,
    DigestQuery,
    Geometry,
    InvalidAnswerError,
    check_answer,
)
from cluster.core.messages.digests import (
    Answer,
    Question,
    RecordsReply,
    RecordsRequest,
)
from cluster.core.messages.operations import FailureCode
from cluster.core.progress import ResendTimer
from cluster.core.types import BootId, NodeId

RESEND_S: Final = 1.0
"""Time after which an unanswered request is resent."""
SESSION_S: Final = 30.0
"""Timeout of a whole session."""
YIELD_S: Final = 0.3
"""Extra pause before the second pass, for one node of each pair. If both nodes start a session at
once, that node then notices the other's transfer instead of duplicating it."""
WINDOW: Final = 4
"""Maximum number of queries in flight."""
DIGESTS_BYTES: Final = 2 << 20
RECORDS_BYTES: Final = 7_000_000
"""Assumed reply sizes. Their transfer time on the slowest supported link limits how long
`progressed` can postpone a resend or the second pass. The real size of records is unknown, so
`RECORDS_BYTES` is chosen to give about half of `SESSION_S`."""


class RepairSession:
    """One repair session with one peer. Times are seconds on the node's clock."""

    def __init__(
        self,
        peer: NodeId,
        boot: BootId,
        geometry: Geometry,
        new_id: Callable[[], int],
        *,
        now: float,
        wall_ms: int,
        ages: PurgeAges,
        first: Iterable[int] = (),
        limits: Limits | None = None,
        yields: bool = False,
    ) -> None:
        """Prepare the session; `start` begins it.

        Args:
            peer: the peer to compare with.
            boot: the peer's boot id. A reply from another boot ends the session.
            geometry: the partitions that both nodes own, ascending, and how keys map to them.
            new_id: returns ids that are unique within this node.
            now: seconds on the node's clock.
            wall_ms: this node's wall clock.
            ages: the ages at which records may have been purged.
            first: partitions to repair first if there are too many differences for one session.
            limits: limits of the session; None for the default.
            yields: whether this node pauses `YIELD_S` longer before the second pass.
        """
        self.id: Final = new_id()
        """The session's id in traces."""
        self.peer: Final = peer
        self.boot: Final = boot
        self.result: Final = SessionResult(wall_ms)
        self.own_flushes: int | None = None
        self.their_flushes: int | None = None
        """The highest `DigestReply.flushes` reported by this node and by the peer."""
        self.ring: Final = geometry.ring
        self._geometry: Final = geometry
        self._began: Final = now
        self._now = now
        self._comparison: Final = Comparison(
            self.result, geometry, new_id, ages, first, limits or Limits()
        )
        self._flow: Final = self._comparison.run()
        self._step: list[DigestQuery] = []
        self._waiting: deque[DigestQuery] = deque()
        self._open: dict[int, DigestQuery] = {}
        self._is_pausing = False
        self._timer = ResendTimer()
        """Due when the current pause ends or, outside a pause, when requests must be resent."""
        self._yield_s: Final = YIELD_S if yields else 0.0

    # ------------------------------------------------------------------ called by the actor

    @property
    def has_ended(self) -> bool:
        """Whether the session has ended."""
        return bool(self.result.outcome)

    @property
    def wake_at(self) -> float:
        """When to call `tick` next."""
        deadline = self._began + SESSION_S
        is_waiting = self._is_pausing or self._unanswered()
        return min(deadline, self._timer.due_at) if is_waiting else deadline

    def start(self) -> list[Action]:
        """Begin the session."""
        return self._advance(None)

    def tick(self, now: float) -> list[Action]:
        """Resend unanswered requests, end a pause, or time out the session."""
        self._now = now
        if self.has_ended:
            return []
        if now >= self._began + SESSION_S:
            self.end("timeout", f"{self.peer}: not done within {SESSION_S:g} s")
            return []
        if now < self._timer.due_at:
            return []
        if self._is_pausing:
            self._is_pausing = False
            return self._advance([])
        self._restart_timer()
        return [AskPeer(request) for request in self._unanswered()]

    def progressed(self, now: float) -> None:
        """Postpone resends, for a limited time, while a large message is in transit on the link.

        The second pass is postponed too, because it would find that message's records missing and
        send them again.
        """
        self._now = now
        self._timer.note_progress(now)

    def on_own(self, answer: Answer) -> list[Action]:
        """Handle a reply from the local replicator."""
        return self._on_answer(answer, own=True)

    def on_peer(self, answer: Answer, now: float) -> list[Action]:
        """Handle a reply from the peer.

        A reply from another boot ends the session. Otherwise, unexpected replies are ignored.
        """
        self._now = now
        if not self.has_ended and answer.boot != self.boot:
            self.end("restarted", f"{self.peer} answers in boot {answer.boot}, not {self.boot}")
        return self._on_answer(answer, own=False)

    def on_merged(self, exchange_id: int, news: int) -> list[Action]:
        """Record the end of a merge. `news` is the number of records that were new to this node."""
        self.result.pulled += news
        return self._action_done(exchange_id)

    def on_pushed(self, exchange_id: int, keys: int, bytes_out: int, reason: str) -> list[Action]:
        """Record the end of a push. `reason` is its error, or empty if it succeeded."""
        if not self.has_ended and exchange_id in self._open:
            self.result.bytes_out += bytes_out
            if reason:
                self._comparison.left_out = True
                self.result.reason = reason
            else:
                self.result.pushed += keys
        return self._action_done(exchange_id)

    def on_full(self, exchange_id: int, reason: str, *, here: bool) -> list[Action]:
        """Stop repairing this node (if `here`) or the peer, because it is out of memory."""
        if not self.has_ended and exchange_id in self._open:
            self._comparison.full_here |= here
            self._comparison.full_there |= not here
            self.result.reason = reason
        return self._action_done(exchange_id)

    def end(self, outcome: str, reason: str = "") -> None:
        """End the session with this outcome, unless it has already ended."""
        if not self.has_ended:
            self._flow.close()
            self.result.outcome, self.result.reason = outcome, reason
            self.result.took_s = self._now - self._began
            self._open.clear()
            self._waiting.clear()

    # ------------------------------------------------------------------ queries

    def _on_answer(self, answer: Answer, *, own: bool) -> list[Action]:
        """Validate and store a reply. A refusal or an invalid reply ends the session."""
        query = self._open.get(answer.exchange_id)
        if self.has_ended or query is None or query.request is None:
            return []
        if (query.own if own else query.theirs) is not None:
            return []  # a duplicate, caused by a resend
        if answer.refused:
            who = "the replicator of this node" if own else self.peer
            codes = {code.value: code.name for code in FailureCode}
            why = codes.get(answer.refused, f"code {answer.refused}")
            self.end("refused", f"{who} refuses: {why}")
            return []
        try:
            check_answer(query.request, answer, self._geometry)
        except InvalidAnswerError as error:
            self.result.refused += 1
            self.end("invalid", f"{self.peer}: {error}")
            return []
        if own:
            query.own = answer
            self.own_flushes = _highest_flushes(self.own_flushes, answer)
        else:
            query.theirs = answer
            self.their_flushes = _highest_flushes(self.their_flushes, answer)
            self.result.bytes_in += _size_of(answer)
            self.result.bytes_out += _size_of_request(query)
        return self._query_done(query) if query.done else []

    def _action_done(self, exchange_id: int) -> list[Action]:
        query = self._open.get(exchange_id)
        if self.has_ended or query is None:
            return []
        query.is_done = True
        return self._query_done(query)

    def _query_done(self, query: DigestQuery) -> list[Action]:
        del self._open[query.exchange_id]
        if self._open or self._waiting:
            return self._send()
        return self._advance(self._step)

    def _send(self) -> list[Action]:
        """Start queued queries until `WINDOW` are in flight, and return their actions."""
        actions: list[Action] = []
        while self._waiting and len(self._open) < WINDOW:
            query = self._waiting.popleft()
            self._open[query.exchange_id] = query
            actions += query.actions()
        self._restart_timer()  # pending replies may have been queued behind the latest reply
        return actions

    def _unanswered(self) -> list[Question]:
        awaited = (each for each in self._open.values() if each.ask_peer and each.theirs is None)
        return [each.request for each in awaited if each.request is not None]

    def _restart_timer(self) -> None:
        wants_records = any(isinstance(each, RecordsRequest) for each in self._unanswered())
        self._timer.due_at = self._now + RESEND_S
        self._timer.allow(self._now, RECORDS_BYTES if wants_records else DIGESTS_BYTES)

    def _advance(self, done: list[DigestQuery] | None) -> list[Action]:
        """Pass the finished queries (None at first) to the comparison, and start its next step."""
        try:
            step = next(self._flow) if done is None else self._flow.send(done)
        except StopIteration:
            self.end(self._comparison.outcome, self.result.reason)
            return []
        if isinstance(step, float):
            self._is_pausing = True
            self._timer = ResendTimer(self._now)
            if step:
                self._timer.due_at += step + self._yield_s
                self._timer.allow(self._now, RECORDS_BYTES)
            return []
        self._step = step
        self._waiting.extend(step)
        return self._send()


_NUMBER_BYTES: Final = 9
"""Size of a 64-bit number in msgpack."""
_ITEM_BYTES: Final = 5


def _highest_flushes(known: int | None, answer: Answer) -> int | None:
    if isinstance(answer, RecordsReply) or answer.flushes is None:
        return known
    return answer.flushes if known is None else max(known, answer.flushes)


def _size_of(answer: Answer) -> int:
    if isinstance(answer, RecordsReply):
        return sum(map(len, answer.keys)) + sum(map(len, answer.records))
    pairs = sum(_NUMBER_BYTES + len(version) for _, version in answer.pairs)
    return len(answer.sums) + _ITEM_BYTES * len(answer.items) + pairs


def _size_of_request(query: DigestQuery) -> int:
    if isinstance(query.request, RecordsRequest):
        return (_NUMBER_BYTES + _ITEM_BYTES) * len(query.request.leaves)
    return 0 if query.request is None else _ITEM_BYTES * len(query.request.items)
