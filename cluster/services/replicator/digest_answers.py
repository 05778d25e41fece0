"""Digests in the replicator: keeps them current, answers questions about them, purges records.

A part of the replicator's shell, like `pushes`. None of this runs per request. Questions wait for
a turn of their own, in which stale digests are rebuilt, in slices of about 1 ms between two
messages. Deleted and expired records are checked for purging now and then. While little changes,
and no record is deleted or expires, no timer is set.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, TypeAlias

import attrs

from actors import Context
from cluster.core.messages.digests import DigestReply, DigestRequest, RecordsReply, RecordsRequest
from cluster.core.messages.operations import FailureCode
from cluster.core.owners.voting_copies import VotingCopies, bits_of
from cluster.core.replicator.digest_responder import DigestResponder
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.ring.ring import RingView
from cluster.core.storage.merkle import BURST_CHECK_S, FAN_OUT, root_sum
from cluster.services.messages.anti_entropy import Burst
from cluster.services.messages.hint_queue import HintsHeld
from cluster.services.messages.replicator import (
    ComparedEqual,
    DigestQuestion,
    GetDigests,
    GetRootSums,
)
from cluster.services.node_context import NodeContext
from cluster.services.replicator.mail import PeerMail
from cluster.services.replicator.options import ReplicatorOptions
from cluster.services.timer import Timer

BUILD_DELAY_S: Final = 0.01
"""Pause between two slices that rebuild digests for which no question is waiting."""

PURGE_INTERVAL_S: Final = 30.0
PURGE_SLICE: Final = 2_500
"""Records checked for purging between two messages: this takes 0.5 ms, or 1 ms if all of them are
deleted or expired."""

SLICE_RECORDS: Final = 1_250
"""Records read for questions between two messages, or other work that takes as long."""

WAITING_MAX: Final = 256
"""Questions that may wait for their turn; further questions of peers are refused."""

BUGGIFIED_PURGE_S: Final = 1.0

_PURGED: Final = {
    "tombstones_purged": ("tombstones_purged", "Tombstones that were purged."),
    "gone_purged": ("expired_purged", "Markers of expired records that were purged."),
}


@attrs.frozen
class _Calm:
    """Time to check whether a burst has ended, and to register new deletes and expiries."""


@attrs.frozen
class _Build:
    """Time to rebuild digests after a burst."""


@attrs.frozen
class _Purge:
    """Time to purge deleted and expired records."""


@attrs.frozen
class _Answer:
    """Time to answer questions."""


@attrs.define
class _Asked:
    """A question that waits for its turn, or for digests to be rebuilt.

    Attributes:
        asker: id of the node that asks; the answer covers the partitions that it shares with this
            one.
        question: the question.
        ring: digest of the ring that the asker knew; None: the current ring.
        answer: takes the answer.
        view: the ring for which the digests are rebuilt.
        refused: the `FailureCode` with which the question will be refused in that ring; 0: it will
            be answered.
        partitions: partitions whose digests have yet to be rebuilt.
    """

    asker: str
    question: DigestRequest | RecordsRequest | GetDigests
    ring: int | None
    answer: Callable[[Any], object]
    view: RingView | None = None
    refused: int = 0
    partitions: Iterator[int] | None = None


DigestTimer: TypeAlias = _Calm | _Build | _Purge | _Answer


class DigestAnswers:
    """The digests of the replicator's table; see the module."""

    def __init__(
        self,
        node: NodeContext,
        coordinator: Coordinator,
        mail: PeerMail,
        voting: VotingCopies,
        options: ReplicatorOptions,
    ) -> None:
        """Start without a ring.

        Args:
            node: the node of these digests.
            coordinator: has the settings, the table and the time.
            mail: takes answers for peers.
            voting: the partitions whose local copy is not complete yet.
            options: options of the replicator.
        """
        table, settings, registry = coordinator.copies.table, coordinator.settings, node.registry
        self._node: Final = node
        self._time: Final = coordinator.time
        self._routes: Final = coordinator.routes
        self._table: Final = table
        self._answer: Final = mail.answer
        self._journal: Final = options.journal
        self._hints = HintsHeld()
        self._responder: Final = DigestResponder(
            settings.node_id,
            settings.boot,
            table,
            reply_bytes_max=settings.reply_bytes_max,
            warming=lambda: voting.incomplete,
            hinted=lambda: bits_of(self._hinted()),
            interval_ms=options.sync_interval_ms,
            purges_early=bool(settings.memory_max),
        )
        self.purge: Final = TombstoneGc(
            settings.node_id,
            table,
            coordinator.copies.promises,
            tombstone_ttl_ms=options.tombstone_ttl_ms,
            offset_ms=coordinator.clock.offset_max_ms,
            purges_early=bool(settings.memory_max),
            is_hinted=lambda partition: bool(self._hinted() >> partition & 1),
            is_current=coordinator.routes.is_current,
        )
        tombstones = registry.gauge(
            "hypercache_dist_tombstones", "Tombstones: records of deleted keys."
        )
        tombstones.follow(lambda: table.tombstones)
        registry.gauge(
            "hypercache_dist_tombstone_bytes",
            "Memory of tombstones and markers of expired keys; see --tombstone-bytes-max.",
        ).follow(lambda: table.marker_bytes)
        given_up = registry.gauge(
            "hypercache_dist_registers_retired",
            "Deleted or expired keys of level LINEARIZABLE that are not purged yet.",
        )
        given_up.follow(lambda: table.retired_registers.count)
        registry.follow(self.purge.counters, _PURGED)
        self._waiting: deque[_Asked] = deque()
        self._calm_timer: Final = Timer(_Calm())
        self._build_timer: Final = Timer(_Build())
        self._purge_timer: Final = Timer(_Purge())

    def set_view(self, view: RingView) -> None:
        """Use another ring from now on."""
        self._responder.view = view
        self.purge.set_view(view, self._time.wall_ms)

    def ask(
        self,
        ctx: Context[DigestTimer],
        sender: str,
        question: DigestRequest | RecordsRequest,
        ring: int,
    ) -> None:
        """Queue a peer's question; it is answered in a turn of its own."""
        if any(each.asker == sender and each.question == question for each in self._waiting):
            return  # the peer has asked again before its turn came
        if len(self._waiting) < WAITING_MAX:
            self._enqueue(ctx, _Asked(sender, question, ring, partial(self._answer, sender)))
            return
        self._answer(sender, self._responder.refuse(question, FailureCode.OVERLOADED))

    def _enqueue(self, ctx: Context[DigestTimer], asked: _Asked) -> None:
        if not self._waiting:
            ctx.set_timer("answer", 0.0, _Answer())
        self._waiting.append(asked)

    def watch(self, ctx: Context[DigestTimer]) -> None:
        """Set the timer that checks for new deletes and expiries, and whether a burst has ended."""
        self._calm_timer.set_after(ctx, BURST_CHECK_S)

    def statistics(self) -> dict[str, int]:
        """Return counters and gauges by name.

        Returns:
            registers_given_up: retired registers: deleted or expired keys that are not yet purged.
            digest_keys_folded: changed keys that were added to the digests immediately.
            digest_records_rebuilt: records scanned to rebuild digests after a burst of writes.
            digest_partitions_stale: partitions without current digests.
        """
        digests = self._table.digests
        return {
            **attrs.asdict(self._responder.counters),
            **attrs.asdict(self.purge.counters),
            "registers_given_up": self._table.retired_registers.count,
            "digest_keys_folded": digests.folded,
            "digest_records_rebuilt": digests.rebuilt,
            "digest_partitions_stale": digests.stale,
        }

    # ------------------------------------------------------------------ keeping and purging

    def _look(self) -> int:
        """Register new tombstones and expiring records for purging. Returns the wall clock."""
        self.purge.note_new_markers(self._time.wall_ms)
        return self._time.wall_ms

    def check_calm(self, ctx: Context[DigestTimer]) -> None:
        """Notice that a burst of writes has begun or ended, and plan rebuilding and purging."""
        self._calm_timer.fired()
        digests = self._table.digests
        was_burst = digests.in_burst
        digests.check_burst()
        anti_entropy = self._node.refs.anti_entropy
        if digests.in_burst != was_burst and anti_entropy is not None:
            anti_entropy.tell_control(Burst(digests.in_burst))
        if not digests.in_burst and digests.stale:
            self._build_timer.set_after(ctx, 0.0)
        self._look()
        if not self.purge.idle and self._purge_timer.due is None:
            self._purge_timer.set_after(ctx, self._purge_interval_s())

    def rebuild_some(self, ctx: Context[DigestTimer]) -> None:
        """Rebuild one slice of the stale digests, and plan the next one."""
        self._build_timer.fired()
        every = iter(range(self._table.partitions))
        are_current = self._table.digests.refresh(every, SLICE_RECORDS)
        if not are_current:
            self._build_timer.set_after(ctx, BUILD_DELAY_S)

    def purge_some(self, ctx: Context[DigestTimer]) -> None:
        """Run one slice of purging, and plan the next pass if anything may be left to purge."""
        self._purge_timer.fired()
        has_more = self.purge.work(self._look(), PURGE_SLICE)
        if has_more:
            self._purge_timer.set_after(ctx, 0.0)
        elif not self.purge.idle:
            self._purge_timer.set_after(ctx, self._purge_interval_s())

    def note_hints(self, hints: HintsHeld) -> None:
        """Note the partitions for which this node keeps hints."""
        self._hints = hints

    def _hinted(self) -> int:
        """Return a bitmap of the partitions in which no owner may purge: this node has hints.

        If its journal is far behind, these are all: a purged delete could be undone by a crash.
        """
        if self._journal is not None and self._journal.is_behind(self._node.environment.now()):
            return (1 << self._table.partitions) - 1
        return self._hints.partitions

    def _purge_interval_s(self) -> float:
        often = self._node.environment.buggify("purge_often")
        return BUGGIFIED_PURGE_S if often else PURGE_INTERVAL_S

    def note_equal(self, told: ComparedEqual) -> None:
        """Note that a comparison has found copies equal, which allows purging in them."""
        wall_ms = self._look()
        if told.partitions:
            self._routes.known_boots.note_comparison(told.node_id, told.boot, told.told_ms)
        self.purge.compared(
            told.node_id,
            told.at_ms,
            told.partitions,
            told.except_leaves,
            wall_ms,
            told.boot,
            told.lacking_leaves,
            purges_early=told.purges_early,
        )

    # ------------------------------------------------------------------ questions

    def answer_some(self, ctx: Context[DigestTimer]) -> None:
        """Run one slice of the work, in which at least one question makes progress."""
        one_only = self._node.environment.buggify("digests_one_by_one")
        limit = SLICE_RECORDS
        while self._waiting and limit > 0:
            before = self._looked
            if self._is_ready(self._waiting[0], limit):
                asked = self._waiting.popleft()
                asked.answer(self._found(asked))
                if one_only:
                    break
            limit -= self._looked - before
        if self._waiting:
            ctx.set_timer("answer", 0.0, _Answer())

    @property
    def _looked(self) -> int:
        """Records read for questions since the start, or other work that takes as long."""
        return self._table.digests.work + self._responder.work

    def _is_ready(self, asked: _Asked, limit: int) -> bool:
        """Rebuild more digests for a question. Returns whether it can be answered now."""
        view, question = self._responder.view, asked.question
        if asked.partitions is None or asked.view is not view:
            asked.view = view
            if isinstance(question, GetDigests):
                one = question.partition
                asked.partitions = iter(range(self._table.partitions) if one is None else (one,))
            else:
                same_ring = asked.ring is None or (view is not None and view.digest == asked.ring)
                asked.refused = self._responder.judge(asked.asker, question, same_ring=same_ring)
                needs = () if asked.refused else self._responder.needs(asked.asker, question)
                asked.partitions = iter(needs)
        return self._table.digests.refresh(asked.partitions, limit)

    def _found(self, asked: _Asked) -> DigestReply | RecordsReply | list[int]:
        question = asked.question
        if not isinstance(question, GetDigests):
            return self._responder.answer(asked.asker, question, asked.refused)
        digests = self._table.digests
        if question.partition is None:
            return digests.roots(range(self._table.partitions))
        rows = [digests.leaves(question.partition, each) for each in range(FAN_OUT)]
        return [leaf for row in rows for leaf in row]

    def ask_own(self, ctx: Context[DigestTimer], asked: DigestQuestion) -> None:
        """Queue a question of this node's anti-entropy."""
        answer = ctx.take_reply().send
        self._enqueue(ctx, _Asked(asked.node_id, asked.request, asked.ring, answer))

    def get_digests(self, ctx: Context[DigestTimer], asked: GetDigests) -> None:
        """Queue a question for all roots, or for the leaves of one partition."""
        self._enqueue(ctx, _Asked("", asked, None, ctx.take_reply().send))

    def get_root_sums(self, ctx: Context[DigestTimer], asked: GetRootSums) -> None:
        """Answer with the sums of the roots that are shared with some peers."""
        digests, waiting = self._table.digests, self.purge.waiting(self._look())
        ctx.reply(
            {
                node: root_sum(digests.roots(shared))
                for node, shared in asked.partitions.items()
                if digests.are_exact(shared) and waiting.isdisjoint(shared)
            }
        )
