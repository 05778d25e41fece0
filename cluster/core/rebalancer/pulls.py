"""Decides which partitions to pull from which owner next, until each replica is complete.

`wanted` tracks the partitions and the sources' answers about them. Each other owner is a
`remote_source` with a queue of partitions. This module decides what to ask each source for.

Each source has at most one request in flight. Each page is merged into the local table before the
next request is sent, which provides backpressure. Requests include the digests of the local
replicas, as of the previous page, and a source skips data that matches them. Each source starts at
a different position in its queue, so when a second source reaches a partition, the local replica
usually matches already.

Sources take turns, and a partition that one source has sent moves to the front of the other queues.
Replicas therefore complete one by one. This lets them vote early, and lets peers tell a long pull
from a stuck one.

A page is valid only for the boot of the source that sent it. If a source restarts, its earlier
pages no longer count and are requested again. The merged records stay, since merging is harmless.
Answers from an earlier ring epoch do not count either.

While replicas are recovering, a source whose link is broken is asked through a *relay*: another
source that reports a working link to it. Without relays, the two ends of the broken link would wait
for each other after a power failure.

This module does not decide whether a replica may vote: it reports the answers of the sources to
`VotingReplicas.try_complete`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from math import inf
from typing import Final

import attrs

from cluster.core.evidence import Field
from cluster.core.messages.operations import FailureCode
from cluster.core.messages.replicas import DiskReport
from cluster.core.messages.transfer import (
    HEAVY_LOAD,
    PAGE_BYTES_MAX,
    PAGE_KEYS_MAX,
    TransferRead,
    TransferReply,
)
from cluster.core.rebalancer.local_digests import ROOTS_AHEAD, LocalDigests
from cluster.core.rebalancer.pace import MovePace
from cluster.core.rebalancer.remote_source import (
    AwaitingPage,
    MergingPage,
    NoRequest,
    RemoteSource,
    partitions_after,
)
from cluster.core.rebalancer.wanted import REPORT_AGAIN_S, Pulled, WantedPartitions
from cluster.core.ring.ring import RingView
from cluster.core.snapshot import StateSnapshot, StateTable
from cluster.core.types import VALUE_BYTES_MAX, BootId, NodeId, is_fence

SOURCES_MAX: Final = 4
"""Maximum number of sources to ask concurrently, not counting silent ones. Together with the page
size, this limits the data in flight to this node."""

GENTLE_KEYS: Final = 400
GENTLE_BYTES: Final = 64 * 1024
"""Page limits for moves while clients are active, so that a page delays them by less than a
millisecond. Smaller pages would cost more in total. The byte limit is the larger of `GENTLE_BYTES`
and the size of `GENTLE_KEYS` average records."""

GENTLE_ASKED: Final = 16
"""Maximum number of partitions per request for moves while clients are active. It is low because
each partition needs a digest lookup."""

BEGIN_S: Final = 0.1
"""If moves are throttled, their first requests after a new ring are spread over this period,
because all nodes start pulling at that moment while clients are still switching routes."""

LOOK_UP_REST_S: Final = 0.02
"""Pause after a digest lookup while clients are active. The pause costs little, because pulls
rarely have to wait for lookups."""

_NOT_YET: Final = (FailureCode.NOT_OWNER, FailureCode.WARMING)
"""Normal refusals: the source has not adopted the same ring yet, or may not send pages yet (see
`DiskRecovery.may_give`)."""


@attrs.define
class PullCounters:
    """Event counts since startup."""

    pages: int = 0
    keys: int = 0
    bytes: int = 0
    retries: int = 0
    """Requests that timed out, or came before the source was ready; see `_NOT_YET`."""
    failures: int = 0
    """Other refusals, malformed replies, and pages that could not be merged."""
    throttled: int = 0
    """Pages that were followed by a pause; see `pace`."""


class Pulls:
    """Schedules one node's pulls from all its sources. Times are seconds on the node's clock."""

    def __init__(
        self,
        node_id: NodeId,
        new_id: Callable[[], int],
        *,
        page_bytes: int = PAGE_BYTES_MAX,
        value_max: int = VALUE_BYTES_MAX,
        sources_max: int = SOURCES_MAX,
        pace: MovePace | None = None,
        has_journal: bool = False,
    ) -> None:
        """Start with nothing to pull.

        Args:
            node_id: this node.
            new_id: returns a new request id.
            page_bytes: maximum size of a page.
            value_max: maximum size of a value; a page may exceed `page_bytes` by this much.
            sources_max: how many owners are asked at the same time.
            pace: throttles the pulls for a ring change; None for the default.
            has_journal: whether this node has a journal, so that a majority of the owners may be
                enough to recover a replica; see `replicator.recovery.majority`.
        """
        self._has_journal: Final = has_journal
        self._review_at = 0.0
        """When to look for partly answered partitions again."""
        self._is_returning = False
        self._node_id: Final = node_id
        self._new_id: Final = new_id
        self._page_bytes: Final = page_bytes
        self._value_max: Final = value_max
        self._sources_max: Final = sources_max
        self._pace: Final = pace or MovePace()
        self._wanted: Final = WantedPartitions(node_id)
        self._sources: Final[dict[NodeId, RemoteSource]] = {}
        self._digests = LocalDigests()
        self.counters: Final = PullCounters()

    @property
    def unpulled_count(self) -> int:
        """Number of partitions that are not completely pulled yet."""
        return len(self._wanted)

    @property
    def unpulled(self) -> frozenset[int]:
        """The partitions that are not completely pulled yet."""
        return frozenset(self._wanted)

    def describe(self, now: float) -> StateSnapshot:
        """Describe what is left to pull, and each source that owns some of it."""
        owned = sorted(self._wanted.by_source().items())
        facts = {
            "recovering": len(self._wanted.urgent),
            "for_ring_change": len(self._wanted) - len(self._wanted.urgent),
            "throttled": self._pace.is_gentle,
            "records_pulled": self.counters.keys,
        }
        rows: Iterable[dict[str, Field]] = (
            {
                "source": node,
                "partitions": len(self._wanted.unanswered(node, partitions)),
                **self._sources[node].describe(now),
            }
            for node, partitions in owned
        )
        return StateSnapshot.of(facts, sources=StateTable.of(rows, len(owned)))

    # ------------------------------------------------------------------ wanted partitions

    def set_wanted(
        self,
        view: RingView,
        partitions: Sequence[int],
        moves: Sequence[int] = (),
        held: Iterable[int] = (),
        now: float = 0.0,
        *,
        from_start: bool = False,
        is_returning: bool = False,
    ) -> list[Pulled]:
        """Set the partitions to pull from their other owners; all others are dropped.

        Args:
            view: the current ring.
            partitions: partitions that this node owns and is recovering.
            moves: partitions to pull for a ring change, which are not urgent.
            held: wanted partitions that are mostly here already. Their digests are looked up first.
            now: seconds on the node's clock.
            from_start: whether to discard all progress so far, as after a new ring.
            is_returning: whether this node was void. If so, pulling from one voting owner may be
                enough.

        Returns:
            The partitions that have no other owner to pull from.
        """
        self._is_returning = is_returning
        starts_over = from_start or view.epoch != self._wanted.epoch
        if starts_over:
            self._wanted.start_over(view)
            self._digests = LocalDigests(held)
            for source in self._sources.values():
                source.start_over()
        else:
            self._digests.expect(set(partitions).intersection(held))
        self._wanted.replace(view, partitions, moves)
        self._digests.keep_to(self._wanted)
        self._pace.is_owner = any(each.owner_id == self._node_id for each in view.members)
        owned = self._wanted.by_source()
        self._fill_queues(owned)
        if starts_over and self._pace.is_gentle:
            self._spread_first_moves(owned, now)
        return self._wanted.without_sources()

    def _fill_queues(self, owned: Mapping[NodeId, Sequence[int]]) -> None:
        """Fill each source's queue with the partitions that it owns and has not sent yet.

        Each queue starts at a different position, so that sources send different partitions first.
        """
        for source in self._sources.values():
            source.queue.replace(())
        for rank, node in enumerate(sorted(owned)):
            partitions = owned[node]
            start = len(partitions) * rank // len(owned)
            rotated = [*partitions[start:], *partitions[:start]]
            self._source(node).queue.replace(self._wanted.unanswered(node, rotated))

    def _spread_first_moves(self, owned: Mapping[NodeId, Sequence[int]], now: float) -> None:
        """Delay the first request to each source that owns no urgent partition; see `BEGIN_S`."""
        for rank, node in enumerate(sorted(owned), start=1):
            if self._wanted.moves.issuperset(owned[node]):
                self._sources[node].rest_until(now + BEGIN_S * rank / len(owned))

    def stop_pulling(self, partitions: Sequence[int]) -> None:
        """Stop pulling partitions whose replicas are complete."""
        for partition in partitions:
            self._wanted.remove(partition)
            self._digests.forget(partition)
        for source in self._sources.values():
            source.queue.remove(partitions)

    def put_off(self, partitions: Iterable[int], now: float) -> None:
        """Defer the next report of partitions that wait for the clock, the disk or a source."""
        self._wanted.put_off(partitions, now)

    def to_report_again(self, now: float) -> list[Pulled]:
        """Return the deferred partitions that are due, and defer any partly answered ones."""
        due = self._wanted.to_report_again(now)
        if self._has_journal and now >= self._review_at:
            self._review_at = now + REPORT_AGAIN_S
            self._wanted.put_off_partly_answered(self._absent(), now)
        return due

    # ------------------------------------------------------------------ sources

    def peer_up(self, node: NodeId, boot: BootId, now: float) -> None:
        """Note that a node is reachable."""
        self.learn_boot(node, boot)
        self._source(node).on_up(now)

    def peer_progressed(self, node: NodeId, now: float) -> None:
        """Postpone resends to or through a peer while a large message is making progress."""
        for name, source in self._sources.items():
            if (source.relay or name) == node:
                source.on_progress(now)

    def peer_down(self, node: NodeId) -> None:
        """Mark a node as unreachable, along with the sources for which it is the relay."""
        self._source(node).on_down()
        for source in self._sources.values():
            if source.relay == node:
                source.on_down()

    def relay_of(self, node: NodeId) -> NodeId | None:
        """Return the relay through which a source is asked; None if it has none."""
        return self._source(node).relay

    def _learn_relays(self, peer: NodeId, report: DiskReport, now: float) -> None:
        """Use `peer` as the relay for sources that it can reach but this node cannot."""
        unreached = {node for node, _, _ in report.absent}
        for node, source in self._sources.items():
            if node in unreached or is_fence(source.boot):
                if source.relay == peer:
                    source.on_down()
            elif not source.is_up:
                source.on_up(now, relay=peer)
            elif source.relay is not None and source.is_silent:
                source.relay = peer  # the request stays open, since its page may only be slow

    def _end_relays(self) -> None:
        for source in self._sources.values():
            if source.relay is not None:
                source.on_down()

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Record a node's boot, and requeue the partitions that its earlier boots sent."""
        if node == self._node_id:
            return
        source = self._source(node)
        if boot > source.boot:
            source.on_restart(boot)
            source.queue.extend(self._wanted.void_answers(node, boot))

    def _source(self, node: NodeId) -> RemoteSource:
        """Return the source for a node. A new source starts out as unreachable."""
        if node not in self._sources:
            self._sources[node] = RemoteSource(self._page_bytes, self._value_max)
        return self._sources[node]

    def _absent(self) -> AbstractSet[NodeId]:
        """Return the disconnected or fenced sources, which recovery may be able to do without.

        The set is empty unless this node has a journal or was void.
        """
        if not (self._has_journal or self._is_returning):
            return frozenset()
        return {
            node
            for node, each in self._sources.items()
            if not each.is_linked or is_fence(each.boot)
        }

    # ------------------------------------------------------------------ requests

    def requests(self, now: float) -> list[tuple[NodeId, TransferRead]]:
        """Return the new requests and resends that are due, each with its source."""
        if not self._wanted.urgent:
            # Moves need no relay. Like writes during a ring change, they wait for the direct link.
            self._end_relays()
        self._ask_again(now)
        free_slots = self._free_slots()
        requests: list[tuple[NodeId, TransferRead]] = []
        for node in sorted(self._sources, key=lambda node: self._sources[node].timer.due_at):
            source = self._sources[node]
            if now < source.timer.due_at:
                continue
            if isinstance(source.state, AwaitingPage):
                self.counters.retries += 1
                requests.append((node, source.resend(now)))
            elif free_slots > 0 and self._may_be_asked(source):
                free_slots -= 1
                requests.append((node, self._ask(source, now)))
        return requests

    @property
    def wake_at(self) -> float | None:
        """When the next request, lookup or report is due; None if none is scheduled."""
        has_slot = self._free_slots() > 0
        times = [self._wanted.report_at]
        if self._has_journal and self._wanted.urgent:
            times.append(self._review_at)
        for source in self._sources.values():
            times.append(source.queue.ask_again_at)
            if isinstance(source.state, AwaitingPage) or (has_slot and self._may_be_asked(source)):
                times.append(source.timer.due_at)
        if self._digests.held and self._digests.look_up_at < inf:
            times.append(self._digests.look_up_at)
        return min((each for each in times if each is not None), default=None)

    def _free_slots(self) -> int:
        return self._sources_max - sum(each.is_busy for each in self._sources.values())

    def _may_be_asked(self, source: RemoteSource) -> bool:
        """Return whether a source is reachable, is idle and has a partition worth requesting."""
        if not source.queue or not source.is_up or not isinstance(source.state, NoRequest):
            return False
        if source.queue.resume_at is not None:
            # Two sources may be partway through one partition, and must not wait for each other.
            return True
        return next(self._worth_requesting(source), None) is not None

    def _worth_requesting(self, source: RemoteSource) -> Iterator[int]:
        """Return a source's highest-priority partitions, except those that should wait.

        If two sources reached the same partition together, they would send duplicate data from then
        on. A partition that another source is about to send is therefore skipped until it has
        arrived. Partitions that are waiting for a digest lookup are skipped too.
        """
        coming = set[int]()
        for other in self._sources.values():
            if other is not source:
                coming.update(other.about_to_send(here=self._digests.roots))
        pressing = source.queue.most_pressing(self._wanted.moves)
        return (each for each in pressing if each not in coming and each not in self._digests.held)

    def _ask(self, source: RemoteSource, now: float) -> TransferRead:
        """Create and return a source's next request. A partially sent partition comes first."""
        cursor = source.queue.resume_at
        if cursor is None:
            source.queue.drop_cursor()  # the cursor's partition may have left the queue
        begun = [] if cursor is None else [cursor.partition]
        bytes_max, partitions_max = self._page_limits(source, begun)
        further = (each for each in self._worth_requesting(source) if each not in begun)
        partitions = [*begun, *islice(further, partitions_max - len(begun))]
        roots, sums = self._digests.named(partitions)
        request = TransferRead(
            request_id=self._new_id(),
            partitions=partitions,
            roots=roots,
            after=b"" if cursor is None else cursor.after,
            bytes_max=bytes_max,
            removals=0 if cursor is None else cursor.removals,
            sums=sums,
        )
        source.ask(request, now)
        return request

    def _page_limits(self, source: RemoteSource, begun: Sequence[int]) -> tuple[int, int]:
        """Return the maximum bytes and partitions for a source's next page.

        While clients are active, a page that includes a move is kept small to limit their latency.
        """
        moves = self._wanted.moves
        has_move = not moves.isdisjoint([*begun, *source.queue.most_pressing(moves)])
        if not (has_move and self._pace.is_gentle):
            return source.bytes_max, source.partitions_max
        usual_bytes = GENTLE_KEYS * self.counters.bytes // max(1, self.counters.keys)
        gentle_bytes = max(GENTLE_BYTES, usual_bytes)
        return min(source.bytes_max, gentle_bytes), min(source.partitions_max, GENTLE_ASKED)

    def _ask_again(self, now: float) -> None:
        """Requeue, after a delay, partitions that a source withheld or may answer differently."""
        absent = self._absent()
        for node, source in self._sources.items():
            among = self._retry_candidates(source)
            unsettled = self._wanted.worth_asking_again(node, among, source.queue.withheld, absent)
            source.queue.ask_again_later(unsettled, now)

    def _retry_candidates(self, source: RemoteSource) -> Iterable[int]:
        """Return the partitions for which a retry would not delay other pulls from the source.

        A move waits until the source is idle. An urgent partition waits only for other urgent
        partitions, because moves are throttled and last as long as the ring change.
        """
        if not source.is_up:
            return ()
        if not source.queue:
            return self._wanted if isinstance(source.state, NoRequest) else ()
        if self._wanted.urgent and self._wanted.moves.issuperset(source.queue):
            return self._wanted.urgent
        return ()

    # ------------------------------------------------------------------ replies

    def on_reply(self, node: NodeId, reply: TransferReply, now: float) -> TransferReply | None:
        """Validate and return a reply. The caller must merge its page and then call `merged`.

        Returns None if the reply is outdated, a refusal or malformed.
        """
        source = self._source(node)
        request = source.match_reply(reply)
        if request is None:
            return None
        self.learn_boot(node, reply.boot)
        if request.after and source.queue.cursor is None:
            # The source restarted partway through a partition, which must start over.
            source.rest_until(now)
            return None
        if reply.refused or not _is_valid_reply(request, reply):
            if reply.refused in _NOT_YET:
                self.counters.retries += 1
            else:
                self.counters.failures += 1
            source.fail(now)
            return None
        source.accept(reply)
        if reply.disk and source.is_linked:
            self._learn_relays(node, reply.disk[0], now)
        return reply

    def merged(self, node: NodeId, now: float, *, ok: bool, load: int = 0) -> list[Pulled]:
        """Handle the result of merging a source's page into the local table.

        Args:
            node: the source.
            now: seconds on the node's clock.
            ok: whether the page was merged.
            load: the client load of this node.

        Returns:
            The partitions that may now be complete, for the replicator to judge.
        """
        source = self._source(node)
        merging = source.state
        if not isinstance(merging, MergingPage):
            return []  # the pulls have started over meanwhile
        if not ok:
            self.counters.failures += 1
            source.fail(now)
            return []
        next_at = self._account_for(merging, now, load)
        source.finish(next_at)
        if merging.page.boot < source.boot:
            return []  # the source restarted while its page was being merged
        absent = self._absent()
        to_judge: list[Pulled] = []
        answers = source.queue.advance(merging.request, merging.page)
        for other in self._sources.values():
            other.queue.put_first(answers)
        for partition, answer in answers.items():
            pulled = self._wanted.note_answer(partition, node, answer, absent)
            if pulled is not None:
                to_judge.append(pulled)
        return to_judge

    def _account_for(self, merging: MergingPage, now: float, load: int) -> float:
        """Count a merged page, and return the earliest time for the next request to its source."""
        page = merging.page
        size = sum(map(len, page.keys)) + sum(map(len, page.records))
        self.counters.pages += 1
        self.counters.keys += len(page.keys)
        self.counters.bytes += size
        if not self._is_move(merging.request):
            return now
        took_s = now - merging.asked_at
        source_load = 0 if page.is_idle else min(page.client_load, HEAVY_LOAD)
        next_at = self._pace.next_at(now, took_s, size, max(load, source_load))
        if next_at > now:
            self.counters.throttled += 1
        return next_at

    def _is_move(self, request: TransferRead) -> bool:
        """Return whether a request counts as a move, based on its first partition."""
        return request.partitions[0] in self._wanted.moves

    # ------------------------------------------------------------------ digests of local replicas

    def to_look_up(self, now: float) -> list[int]:
        """Return partitions whose digests must be looked up before they are requested.

        Further calls return nothing until `looked_up` is called.
        """
        return self._digests.to_look_up(now)

    def looked_up(self, now: float) -> None:
        """Note that a lookup has ended. While clients are active, a pause follows."""
        self._digests.look_up_at = now + (LOOK_UP_REST_S if self._pace.is_gentle else 0.0)

    def roots_wanted(self, node: NodeId) -> list[int]:
        """Return the partitions whose digests to look up when a source's page is merged.

        The partitions that the page completes are included, because other sources will be asked for
        them too. So are this source's next partitions, if their records are mostly here already.
        """
        source = self._source(node)
        merging = source.state
        if not isinstance(merging, MergingPage):
            return []
        done = dict.fromkeys(merging.request.partitions[: merging.page.done])
        is_gentle = self._pace.is_gentle and self._is_move(merging.request)
        ahead = min(GENTLE_ASKED if is_gentle else ROOTS_AHEAD, partitions_after(merging.page))
        upcoming = islice((each for each in source.queue if each not in done), ahead)
        completed = [each for each in done if each in self._wanted]
        known = self._digests.roots
        # A lookup may stop before the end of the list, so the most useful digests come first.
        return [
            *(each for each in completed if each not in known),
            *(each for each in upcoming if each in known or each in self._digests.held),
            *(each for each in completed if each in known),
        ]

    def learn_roots(
        self, roots: Iterable[tuple[int, int]], sums: Iterable[tuple[int, bytes]] = ()
    ) -> None:
        """Store the current digests of the wanted replicas and of their subranges."""
        self._digests.learn(
            [(partition, root) for partition, root in roots if partition in self._wanted],
            [(partition, packed) for partition, packed in sums if partition in self._wanted],
        )


def _is_valid_reply(asked: TransferRead, reply: TransferReply) -> bool:
    """Return whether a reply matches its request, is within the limits and makes progress."""
    return (
        reply.done <= len(asked.partitions)
        and len(reply.keys) == len(reply.records)
        and len(reply.keys) <= PAGE_KEYS_MAX
        and (reply.done > 0 or len(reply.keys) > 0)
        and (not reply.after or reply.done < len(asked.partitions))
    )
