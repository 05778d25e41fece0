"""Decides which partitions to pull from which owner next, until each replica is complete.

`wanted` keeps the partitions and the answers about them. Every other owner is a `remote_source`
with a queue of partitions. This module shares the work among the sources.

There is one request under way per source. Its page is merged into the local table before the next
request is sent, so a pull is never faster than this node. Each source starts at a different place
of its queue: when a second source gets to a partition, the local replica is equal already. Requests
name the digests of the local replicas that were pulled; for partitions that come next, these are as
old as the previous page. A source sends nothing that is the same here.

Sources take turns, and a partition that one has sent comes next at the others. So replicas are
completed one after the other: they vote early, and peers can tell a long pull from a stuck one.

A page belongs to the boot of the source that sent it. If a source turns out to have restarted, its
earlier pages no longer count, and it is asked again. The merged records stay, since merging does no
harm. Answers from an earlier epoch of the ring do not count either.

While replicas lack their votes, a source whose link is broken is asked through a *relay*: another
source, whose pages say that it reaches the first. After a power cut, both ends of the link would
otherwise wait for each other.

This module does not decide whether a replica may vote: it reports the answers of the sources to
`VotingReplicas.try_complete`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from math import inf
from typing import Final

import attrs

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
from cluster.core.rebalancer.wanted import Pulled, WantedPartitions
from cluster.core.ring.ring import RingView
from cluster.core.values import VALUE_BYTES_MAX, BootId, NodeId, is_fence

SOURCES_MAX: Final = 4
"""Sources that are asked at the same time. Together with the largest page, this limits the data
under way to this node."""

GENTLE_KEYS: Final = 400
GENTLE_BYTES: Final = 64 * 1024
"""Limits of a page while clients wait for the work on it: less than a millisecond. Smaller pages
would cost more in total. A page may have more bytes if it does not have more keys, judging by the
sizes of earlier ones."""

GENTLE_ASKED: Final = 16
"""Partitions named in a request for such a page, since their digests are looked up with it."""

BEGIN_S: Final = 0.1
"""The first requests after a new ring are spread over this time: all nodes start to pull then, and
clients are finding their new routes."""

LOOK_UP_REST_S: Final = 0.02
"""Pause after looking up some digests while clients are active. Pulls hardly ever wait for them."""


@attrs.define
class PullCounters:
    """Counts of events since the start."""

    pages: int = 0
    keys: int = 0
    bytes: int = 0
    retries: int = 0
    failures: int = 0
    """Answers that were refusals or malformed, and pages that could not be merged."""
    throttled: int = 0
    """Pages that were delayed, see `pace`."""


class Pulls:
    """The pulls of one node from all its sources. Times are seconds on its clock."""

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
            new_id: makes ids of requests.
            page_bytes: most bytes of a page.
            value_max: maximum size of a value, by which a page may be larger.
            sources_max: how many owners are asked at the same time.
            pace: pace of replicas for the target owners; None for the default.
            has_journal: whether a majority of the owners may be enough; see `majority`.
        """
        self._has_journal: Final = has_journal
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

    # ------------------------------------------------------------------ what is wanted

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
            moves: further ones for the target owners, which are not urgent.
            held: those of both that are mostly here already. Their digests are looked up first.
            now: seconds on the node's clock.
            from_start: whether nothing counts that was pulled so far, as in a new ring.
            is_returning: whether this node was void, so that one voting owner may be enough.

        Returns:
            The partitions that have no other owner to be pulled from.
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
        """Queue for each source the partitions that it owns and has not sent yet.

        Each queue begins at another place, so that the sources send different partitions first.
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
        """Note that pulled partitions wait for the clock or the disk of this node."""
        self._wanted.put_off(partitions, now)

    def to_report_again(self, now: float) -> list[Pulled]:
        """Return the partitions that were put off, if it is time."""
        return self._wanted.to_report_again(now)

    # ------------------------------------------------------------------ sources

    def peer_up(self, node: NodeId, boot: BootId, now: float, *, can_relay: bool = False) -> None:
        """Note that a node is reachable in this boot, and whether its release can be a relay."""
        self.learn_boot(node, boot)
        source = self._source(node)
        source.can_relay = can_relay
        source.on_up(now)
        if not can_relay:
            self._give_up_relay(node)

    def peer_progressed(self, node: NodeId, now: float) -> None:
        """Postpone the resends through a peer while a large message makes progress."""
        for name, source in self._sources.items():
            if (source.relay or name) == node:
                source.on_progress(now)

    def peer_down(self, node: NodeId) -> None:
        """Note that a node is unreachable, and with it the sources whose relay it is."""
        self._source(node).on_down()
        self._give_up_relay(node)

    def _give_up_relay(self, node: NodeId) -> None:
        for source in self._sources.values():
            if source.relay == node:
                source.on_down()

    def relay_of(self, node: NodeId) -> NodeId | None:
        """Return the linked peer through which a source is asked; None if by its own link."""
        return self._source(node).relay

    def _learn_relays(self, peer: NodeId, report: DiskReport, now: float) -> None:
        """Use a linked peer as the relay of the unreachable sources that it reports to reach."""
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
        """Note the boot of a node. Partitions that its older boots have sent are queued again."""
        if node == self._node_id:
            return
        source = self._source(node)
        if boot > source.boot:
            source.on_restart(boot)
            source.queue.extend(self._wanted.void_answers(node, boot))

    def _source(self, node: NodeId) -> RemoteSource:
        """Return the source for a node; a node that is new here begins as unreachable."""
        if node not in self._sources:
            self._sources[node] = RemoteSource(self._page_bytes, self._value_max)
        return self._sources[node]

    def _absent(self) -> AbstractSet[NodeId]:
        """Return the unlinked or fenced sources, if replicas may vote without them."""
        if not (self._has_journal or self._is_returning):
            return frozenset()
        return {
            node
            for node, each in self._sources.items()
            if not each.is_linked or is_fence(each.boot)
        }

    # ------------------------------------------------------------------ asking

    def requests(self, now: float) -> list[tuple[NodeId, TransferRead]]:
        """Return the requests to send now, new and unanswered ones, each with its source."""
        if not self._wanted.urgent:
            self._end_relays()  # a ring change waits for the link, as its writes do
        self._ask_again(now)
        free_places = self._free_places()
        requests: list[tuple[NodeId, TransferRead]] = []
        for node in sorted(self._sources, key=lambda node: self._sources[node].timer.due_at):
            source = self._sources[node]
            if now < source.timer.due_at:
                continue
            if isinstance(source.state, AwaitingPage):
                self.counters.retries += 1
                requests.append((node, source.resend(now)))
            elif free_places > 0 and self._may_be_asked(source):
                free_places -= 1
                requests.append((node, self._ask(source, now)))
        return requests

    @property
    def wake_at(self) -> float | None:
        """When a request, a look-up or a report is due next; None if none is planned."""
        has_place = self._free_places() > 0
        times = [self._wanted.report_at]
        for source in self._sources.values():
            times.append(source.queue.ask_again_at)
            if isinstance(source.state, AwaitingPage) or (has_place and self._may_be_asked(source)):
                times.append(source.timer.due_at)
        if self._digests.held and self._digests.look_up_at < inf:
            times.append(self._digests.look_up_at)
        return min((each for each in times if each is not None), default=None)

    def _free_places(self) -> int:
        """Return how many more sources may be asked at the same time."""
        return self._sources_max - sum(each.is_busy for each in self._sources.values())

    def _may_be_asked(self, source: RemoteSource) -> bool:
        """Whether a source is free for a new request, and has a partition that is worth one."""
        if not source.queue or not source.is_up or not isinstance(source.state, NoRequest):
            return False
        if source.queue.resume_at is not None:
            # Two sources may be within the same partition, and must not wait for each other.
            return True
        return next(self._worth_requesting(source), None) is not None

    def _worth_requesting(self, source: RemoteSource) -> Iterator[int]:
        """Return the most pressing partitions of a source, without those that are cheaper later.

        If two sources met at the same partition, both would send the same from then on. So a source
        skips the partitions that others are about to send: when it comes back to them, they are
        here already. It also skips those whose digests are still to be looked up.
        """
        coming = set[int]()
        for other in self._sources.values():
            if other is not source:
                coming.update(other.about_to_send(here=self._digests.roots))
        pressing = source.queue.most_pressing(self._wanted.moves)
        return (each for each in pressing if each not in coming and each not in self._digests.held)

    def _ask(self, source: RemoteSource, now: float) -> TransferRead:
        """Open the next request to a source and return it. A partly sent partition comes first."""
        cursor = source.queue.resume_at
        if cursor is None:
            source.queue.drop_cursor()  # it may lie in a partition that has left the queue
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
            may_withhold=True,
        )
        source.ask(request, now)
        return request

    def _page_limits(self, source: RemoteSource, begun: Sequence[int]) -> tuple[int, int]:
        """Return the most bytes and the most partitions of a source's next page.

        A page with a move is short while clients are active, since they wait for the work on it.
        """
        moves = self._wanted.moves
        has_move = not moves.isdisjoint([*begun, *source.queue.most_pressing(moves)])
        if not (has_move and self._pace.is_gentle):
            return source.bytes_max, source.partitions_max
        usual_bytes = GENTLE_KEYS * self.counters.bytes // max(1, self.counters.keys)
        gentle_bytes = max(GENTLE_BYTES, usual_bytes)
        return min(source.bytes_max, gentle_bytes), min(source.partitions_max, GENTLE_ASKED)

    def _ask_again(self, now: float) -> None:
        """Let each source return to the partitions that it has not settled."""
        absent = self._absent()
        for node, source in self._sources.items():
            among = self._may_return_to(source)
            unsettled = self._wanted.worth_asking_again(node, among, source.queue.withheld, absent)
            source.queue.ask_again_later(unsettled, now)

    def _may_return_to(self, source: RemoteSource) -> Iterable[int]:
        """Return the partitions for which a source has time to be asked a second time.

        A move waits until the source has no other work. An urgent partition waits only for other
        urgent ones, since the paced moves last as long as the ring change.
        """
        if not source.is_up:
            return ()
        if not source.queue:
            return self._wanted if isinstance(source.state, NoRequest) else ()
        if self._wanted.urgent and self._wanted.moves.issuperset(source.queue):
            return self._wanted.urgent
        return ()

    # ------------------------------------------------------------------ answers

    def on_reply(self, node: NodeId, reply: TransferReply, now: float) -> TransferReply | None:
        """Check an answer, and return it if its page is to be merged; call `merged` after that."""
        source = self._source(node)
        request = source.match_reply(reply)
        if request is None:
            return None
        self.learn_boot(node, reply.boot)
        if request.after and source.queue.cursor is None:
            # The source has restarted within a partition, which has to begin again.
            source.rest_until(now)
            return None
        if reply.refused or not _makes_sense(request, reply):
            self.counters.failures += 1
            source.fail(now)
            return None
        source.accept(reply)
        if reply.disk and source.is_linked and source.can_relay:
            self._learn_relays(node, reply.disk[0], now)
        return reply

    def merged(self, node: NodeId, now: float, *, ok: bool, load: int = 0) -> list[Pulled]:
        """Note that the page of a source was merged into the local table, or could not be.

        Args:
            node: the source.
            now: seconds on the node's clock.
            ok: whether it was merged.
            load: the client load of this node.

        Returns:
            The partitions that enough sources have sent by now.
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
            return []  # the source has restarted while its page was merged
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
        """Count a merged page, and return when its source may be asked again; moves are paced."""
        page = merging.page
        size = sum(map(len, page.keys)) + sum(map(len, page.records))
        self.counters.pages += 1
        self.counters.keys += len(page.keys)
        self.counters.bytes += size
        if not self._is_move(merging.request):
            return now
        took_s = now - merging.asked_at
        source_load = 0 if page.is_idle else min(page.client_load or HEAVY_LOAD, HEAVY_LOAD)
        next_at = self._pace.next_at(now, took_s, size, max(load, source_load))
        if next_at > now:
            self.counters.throttled += 1
        return next_at

    def _is_move(self, request: TransferRead) -> bool:
        """Whether a request counts as one for moves; its first partition decides."""
        return request.partitions[0] in self._wanted.moves

    # ------------------------------------------------------------------ digests of local replicas

    def to_look_up(self, now: float) -> list[int]:
        """Return some partitions whose digests to look up before any source is asked for them.

        After that it returns none until `looked_up` is called.
        """
        return self._digests.to_look_up(now)

    def looked_up(self, now: float) -> None:
        """Note that a look-up has ended. While clients are active, a pause follows."""
        self._digests.look_up_at = now + (LOOK_UP_REST_S if self._pace.is_gentle else 0.0)

    def roots_wanted(self, node: NodeId) -> list[int]:
        """Return the partitions whose digests to look up when a source's page is merged.

        These are the partitions that the page completes, since other sources are asked for them,
        too, and the next ones to request from this source, if another source has already sent them.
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
        # A look-up may end before the list does, so the most useful digests come first.
        return [
            *(each for each in completed if each not in known),
            *(each for each in upcoming if each in known or each in self._digests.held),
            *(each for each in completed if each in known),
        ]

    def learn_roots(
        self, roots: Iterable[tuple[int, int]], sums: Iterable[tuple[int, bytes]] = ()
    ) -> None:
        """Store the current digests of the wanted replicas, and of their sixteenths."""
        self._digests.learn(
            [(partition, root) for partition, root in roots if partition in self._wanted],
            [(partition, packed) for partition, packed in sums if partition in self._wanted],
        )


def _makes_sense(asked: TransferRead, reply: TransferReply) -> bool:
    """Whether an answer fits its request, is within the limits, and makes progress."""
    return (
        reply.done <= len(asked.partitions)
        and len(reply.keys) == len(reply.records)
        and len(reply.keys) <= PAGE_KEYS_MAX
        and (reply.done > 0 or len(reply.keys) > 0)
        and (not reply.after or reply.done < len(asked.partitions))
    )
