"""Answers anti-entropy questions about the digests and records of the local replicas.

Questions come from other owners and from this node's own anti-entropy. Both nodes must have the
same ring, and answers cover only partitions that both own (during a ring change, as current or
target owners). A question that is too large, or names a partition that is not shared, is refused
entirely and counted. An answer covers as many items as its size and scan limits allow, but at least
one.

The asker compares the answers and decides what to repair.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import Any, Final

import attrs

from cluster.core.messages.digests import (
    INNER_LEVEL,
    ITEMS_MAX,
    KEY_LEVEL,
    LEAF_LEVEL,
    RECORDS_MAX,
    ROOT_LEVEL,
    Answer,
    DigestReply,
    DigestRequest,
    Question,
    RecordsReply,
    RecordsRequest,
    shared_with_all,
)
from cluster.core.messages.operations import NOT_REFUSED, FailureCode
from cluster.core.owners.peer_journals import UNNUMBERED
from cluster.core.ring.ring import RingView
from cluster.core.storage.merkle import DIGEST_BYTES, FAN_OUT, LEAVES, Held, packed, root_sum
from cluster.core.storage.record import version
from cluster.core.storage.table import RecordTable
from cluster.core.types import ITEM_BYTES, BootId, NodeId, bytes_for_bits, has_bit

REPLY_BYTES_MAX_DEFAULT: Final = 2 << 20

QUESTION_WORK: Final = 50
"""Fixed cost of a question, even a refused one, in records scanned. Each item adds one."""

LOOKED_MAX: Final = 1_250
"""Scan limit per answer, in records (0.2 to 0.6 us each). It is checked between partitions."""

_SUMS_BYTES: Final = DIGEST_BYTES * FAN_OUT
_ITEM_WORK: Final = {ROOT_LEVEL: 1, INNER_LEVEL: 16, LEAF_LEVEL: 4}
"""Cost of one item (a root, 16 inner digests or 16 leaves) at each level, in records scanned."""
_PER_PARTITION: Final = {INNER_LEVEL: 1, LEAF_LEVEL: FAN_OUT, KEY_LEVEL: LEAVES}
"""Number of items per partition at each level."""


@attrs.define
class ResponderCounters:
    """Event counts since the node started. The attribute names appear in the statistics.

    Attributes:
        digests_answered: digest requests answered, both for other nodes and for this node's own
            comparisons.
        digests_refused: digest and record requests refused.
        digest_records_answered: records sent in reply to comparison requests.
        digest_records_scanned: records scanned to answer comparison requests.
    """

    digests_answered: int = 0
    digests_refused: int = 0
    digest_records_answered: int = 0
    digest_records_scanned: int = 0


class DigestResponder:
    """Answers questions about the replicas of one node.

    Before calling `answer`, update the digests of the partitions that `needs` returns.

    Attributes:
        view: the current ring. While it is None, all questions are refused.
        work: total cost of all answers, in records scanned (0.2 to 0.6 us each).
    """

    def __init__(
        self,
        node_id: NodeId,
        boot: BootId,
        table: RecordTable,
        *,
        reply_bytes_max: int = REPLY_BYTES_MAX_DEFAULT,
        recovering: Callable[[], int] = lambda: 0,
        is_behind: Callable[[], bool] = lambda: False,
        flushes: Callable[[], int] = lambda: UNNUMBERED,
        interval_ms: int = 0,
        purges_early: bool = False,
    ) -> None:
        """Set up the responder.

        Args:
            node_id: this node's id.
            boot: this node's boot id.
            table: the local records.
            reply_bytes_max: maximum size of an answer, at most half a frame.
            recovering: returns a bitmap of the partitions whose local replica is incomplete.
            is_behind: returns whether this node's journal or memory lacks too much for purging.
            flushes: returns `DigestReply.flushes`.
            interval_ms: the interval between this node's own comparisons, or 0 if it starts none.
            purges_early: whether this node purges tombstones early, provided that all owners do.
        """
        self._node_id: Final = node_id
        self._boot: Final = boot
        self._table: Final = table
        self._bytes_max: Final = reply_bytes_max
        self._which_are_recovering: Final = recovering
        self._is_behind: Final = is_behind
        self._flushes: Final = flushes
        self._interval_ms: Final = interval_ms
        self._purges_early: Final = purges_early
        self._shared: dict[NodeId, list[int]] = {}
        self._view: RingView | None = None
        self.counters: Final = ResponderCounters()
        self.work = 0

    @property
    def view(self) -> RingView | None:
        """The current ring, or None before the first `set_view`."""
        return self._view

    def set_view(self, view: RingView) -> None:
        """Use this ring for all further answers."""
        self._view = view
        self._shared = shared_with_all(self._node_id, view.rows)

    def shared(self, other: NodeId) -> Sequence[int]:
        """Return the partitions that both this node and `other` own, in ascending order."""
        return self._shared.get(other, ())

    def judge(self, asker: NodeId, question: Question, *, same_ring: bool) -> int:
        """Decide whether to refuse a question. Call this once per question.

        Args:
            asker: the node that asks or, for this node's own anti-entropy, the peer with which it
                is comparing.
            question: a question at any level.
            same_ring: whether `asker` has the same ring as this node.

        Returns:
            A `FailureCode` if the question is refused, otherwise `NOT_REFUSED`.
        """
        self.work += QUESTION_WORK
        if not same_ring or self._view is None:
            return FailureCode.NOT_OWNER
        if isinstance(question, RecordsRequest):
            level, items, most = KEY_LEVEL, question.leaves, RECORDS_MAX
            if len(question.key_hashes) != len(items):
                return FailureCode.INVALID
        elif question.level in ITEMS_MAX:
            level, items = question.level, question.items
            most = ITEMS_MAX[level]
        else:
            return FailureCode.INVALID
        if len(items) > most or (not items and level != ROOT_LEVEL):
            return FailureCode.INVALID
        self.work += len(items)
        if items:
            shared = frozenset(self.shared(asker))
            items_per_partition = _PER_PARTITION[level]
            if any(item // items_per_partition not in shared for item in items):
                return FailureCode.NOT_OWNER
        return NOT_REFUSED

    def needs(self, asker: NodeId, question: Question) -> Sequence[int]:
        """Return the partitions whose digests are needed to answer an accepted question."""
        if isinstance(question, RecordsRequest) or question.level == KEY_LEVEL:
            return ()  # these questions need only the records
        if question.level == ROOT_LEVEL:
            return self.shared(asker)
        items_per_partition = _PER_PARTITION[question.level]
        return sorted({item // items_per_partition for item in question.items})

    def answer(self, asker: NodeId, question: Question, refused: int) -> Answer:
        """Answer a question, given the result of `judge` under the current ring."""
        if refused:
            return self.refuse(question, refused)
        if isinstance(question, RecordsRequest):
            return self._records(question)
        return self._digests(asker, question)

    def refuse(self, question: Question, code: int) -> Answer:
        """Count a refusal, and return an answer that carries its `code`."""
        self.counters.digests_refused += 1
        if isinstance(question, DigestRequest):
            return self._reply(question, refused=code)
        return RecordsReply(
            question.exchange_id, self._boot, covered=0, keys=[], records=[], refused=code
        )

    def _digests(self, asker: NodeId, question: DigestRequest) -> DigestReply:
        level, items = question.level, question.items
        self.counters.digests_answered += 1
        if level == ROOT_LEVEL:
            return self._roots(asker, question)
        if level == KEY_LEVEL:
            return self._pairs(question)
        digests = self._table.digests
        most = min(self._bytes_max // _SUMS_BYTES, LOOKED_MAX // _ITEM_WORK[level])
        answered = items[: max(1, most)]
        self.work += len(answered) * _ITEM_WORK[level]
        sums: list[int] = []
        for item in answered:
            if level == INNER_LEVEL:
                sums += digests.inner(item)
            else:
                partition, inner = divmod(item, FAN_OUT)
                sums += digests.leaves(partition, inner)
        return self._reply(question, items=answered, sums=packed(sums))

    def _records(self, question: RecordsRequest) -> RecordsReply:
        """Answer with the records for the requested key hashes, up to the size limit."""
        leaves, hashes = question.leaves, question.key_hashes
        covered = size = 0
        keys: list[bytes] = []
        records: list[bytes] = []
        for held in self._leaves(leaves):
            wanted = hashes[covered]
            found = next(((key, record) for hashed, key, record in held if hashed == wanted), None)
            if found is not None:
                key, record = found
                size += len(key) + len(record) + ITEM_BYTES
                if size > self._bytes_max and covered > 0:  # the first record always fits
                    break
                keys.append(key)
                records.append(record)
            covered += 1
        self.counters.digest_records_answered += len(keys)
        return RecordsReply(question.exchange_id, self._boot, covered, keys, records)

    def _roots(self, asker: NodeId, question: DigestRequest) -> DigestReply:
        """Answer with the shared partitions' roots, omitted if their sum matches the asker's."""
        shared = self.shared(asker)
        self.work += len(shared) * _ITEM_WORK[ROOT_LEVEL]
        roots = self._table.digests.roots(shared)
        recovering = self._recovering(shared)
        is_equal = question.root and not recovering and root_sum(roots) == question.root
        sums = b"" if is_equal else packed(roots)
        return self._reply(
            question,
            sums=sums,
            warming=recovering,
            hinted=list(shared) if self._is_behind() else [],
            interval_ms=self._interval_ms,
            purges_early=self._purges_early,
        )

    def _recovering(self, shared: Sequence[int]) -> bytes:
        """Return a bitmap of the recovering positions in `shared`, or b"" if there are none."""
        recovering = self._which_are_recovering()
        if not recovering:
            return b""
        bits = sum(1 << at for at, partition in enumerate(shared) if has_bit(recovering, partition))
        return bits.to_bytes(bytes_for_bits(len(shared)), "little") if bits else b""

    def _pairs(self, question: DigestRequest) -> DigestReply:
        """Answer with each record's key hash and version, for as many leaves as fit."""
        counts: list[int] = []
        pairs: list[tuple[int, bytes]] = []
        for held in self._leaves(question.items):
            more = [(hashed, version(record)) for hashed, _, record in held]
            if counts and (len(pairs) + len(more)) * ITEM_BYTES * 2 > self._bytes_max:
                break
            counts.append(len(more))
            pairs += more
        return self._reply(
            question, items=question.items[: len(counts)], counts=counts, pairs=pairs
        )

    def _leaves(self, leaves: Sequence[int]) -> Iterator[Sequence[Held]]:
        """Yield each leaf's records, stopping between partitions once `LOOKED_MAX` is reached."""
        digests = self._table.digests
        looked = 0
        for partition, some in groupby(leaves, lambda leaf: leaf // LEAVES):
            if looked >= LOOKED_MAX:
                break
            wanted = list(some)
            size = digests.size(partition)
            looked += size
            self.work += size
            self.counters.digest_records_scanned += size
            held = digests.records_of_leaves(partition, frozenset(wanted))
            for leaf in wanted:
                yield held.get(leaf, ())

    def _reply(self, question: DigestRequest, **answered: Any) -> DigestReply:
        """Build a `DigestReply` with the given fields, leaving the others empty."""
        head = question.exchange_id, self._boot, question.level
        empty = DigestReply(*head, items=[], sums=b"", counts=[], pairs=[], warming=b"", hinted=[])
        return attrs.evolve(empty, flushes=self._flushes(), **answered)
