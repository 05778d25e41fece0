"""Answers questions about the digests and records of the local replicas.

Other owners ask them, and this node's own anti-entropy. Answers cover only partitions that both
nodes own in the current ring (if it is changing, as current or target owners), and only nodes with
the same ring get any. A question that asks for too much, or for partitions that are not shared, is
refused as a whole and counted. An answer covers as many of the items as fit its limits of bytes and
of records looked at, but at least one.

This module does not know what follows from a comparison.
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
"""Fixed cost of a question, even if it is refused, in records looked at. Each item adds one."""

LOOKED_MAX: Final = 1_250
"""Records looked at for one answer, 0.2 to 0.6 us each. When this is reached, the answer ends with
the partition."""

_SUMS_BYTES: Final = DIGEST_BYTES * FAN_OUT
_ITEM_WORK: Final = {ROOT_LEVEL: 1, INNER_LEVEL: 16, LEAF_LEVEL: 4}
"""By level: the cost of the sums of one item (a root, 16 inner digests, or 16 leaves), in records
looked at."""
_PER_PARTITION: Final = {INNER_LEVEL: 1, LEAF_LEVEL: FAN_OUT, KEY_LEVEL: LEAVES}
"""Number of items of each level in one partition."""


@attrs.define
class ResponderCounters:
    """Counts of events since the start; the names are those of the statistics.

    Attributes:
        digests_answered: requests for digests that were answered, for other nodes and for this
            node's own comparisons.
        digests_refused: requests for digests and records that were refused.
        digest_records_answered: records sent in answer to the requests of comparisons.
        digest_records_scanned: records scanned to answer the requests of comparisons.
    """

    digests_answered: int = 0
    digests_refused: int = 0
    digest_records_answered: int = 0
    digest_records_scanned: int = 0


class DigestResponder:
    """Answers questions about the replicas of one node.

    Before it answers, the digests of the partitions that `needs` returns must be exact.

    Attributes:
        view: the current ring; None if there is none, and everything is refused.
        work: cost of all answers so far, as records looked at, 0.2 to 0.6 us each.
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
            node_id: this node.
            boot: its boot.
            table: its records.
            reply_bytes_max: most bytes of one answer, at most half a frame.
            recovering: returns the partitions whose local replica is not complete yet, as a bitmap.
            is_behind: whether the journal or memory of this node lacks too much for purging.
            flushes: returns `DigestReply.flushes`.
            interval_ms: the interval of this node's own comparisons; 0: it begins none.
            purges_early: whether this node purges tombstones early if all owners do.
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
        """The current ring."""
        return self._view

    def set_view(self, view: RingView) -> None:
        """Answer by this ring from now on."""
        self._view = view
        self._shared = shared_with_all(self._node_id, view.rows)

    def shared(self, other: NodeId) -> Sequence[int]:
        """Return the partitions that this node and another one own, ascending."""
        return self._shared.get(other, ())

    def judge(self, asker: NodeId, question: Question, *, same_ring: bool) -> int:
        """Decide whether a question is refused; call this once for each question.

        Args:
            asker: the other owner: the node that asks, or the one that this node's own anti-entropy
                compares with.
            question: a question of any level.
            same_ring: whether the other owner has the same ring as this node.

        Returns:
            A `FailureCode` if it is refused, else `NOT_REFUSED`.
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
            return ()  # these read the records themselves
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
        """Return an answer that refuses the question."""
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
        """Answer with the records of the wanted key hashes, as far as they are held and fit."""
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
        """Answer with the roots of the shared partitions, unless their sum is the asker's."""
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
        """Return a bitmap of the positions in `shared` that are recovering; empty if none is."""
        recovering = self._which_are_recovering()
        if not recovering:
            return b""
        bits = sum(1 << at for at, partition in enumerate(shared) if has_bit(recovering, partition))
        return bits.to_bytes(bytes_for_bits(len(shared)), "little") if bits else b""

    def _pairs(self, question: DigestRequest) -> DigestReply:
        """Answer with key hash and version of each record, for as many leaves as fit."""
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
        """Yield the records of each leaf, a partition at a time, until the limit is reached."""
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
        """Return an answer with these fields; all others are empty."""
        head = question.exchange_id, self._boot, question.level
        empty = DigestReply(*head, items=[], sums=b"", counts=[], pairs=[], warming=b"", hinted=[])
        return attrs.evolve(empty, flushes=self._flushes(), **answered)
