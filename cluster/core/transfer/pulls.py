"""Decides which partitions to pull from which owner next, until each copy is complete.

Every other owner is a source with a queue of partitions. There is one request under way per source.
Its page is merged into the local table before the next request is sent, so a pull is never faster
than this node. If a source does not answer, the same request is sent again, with growing pauses and
for shorter pages. Each source starts at a different place of its queue: when a second source gets
to a partition, the local copy is equal already. Requests name the digests of the local copies that
were pulled; for partitions that come next, these are as old as the previous page. A source sends
nothing that is the same here.

A page belongs to the boot of the source that sent it. If a source turns out to have restarted, its
earlier pages no longer count, and it is asked again. The merged records stay, since merging does no
harm. Answers from an earlier epoch of the ring do not count either.

This module does not decide whether a copy may vote: it reports the answers of the sources to
`VotingCopies.try_complete`.
"""

from collections.abc import Callable, Iterable, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from math import inf
from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.messages.copies import CopyState
from cluster.core.owners.voting_copies import PulledFrom, is_enough
from cluster.core.ring.ring import RingView
from cluster.core.transfer.local_digests import ROOTS_AHEAD, LocalDigests
from cluster.core.transfer.pace import MovePace
from cluster.core.transfer.source import (
    PAGE_BYTES_MAX,
    PAGE_KEYS_MAX,
    TransferRead,
    TransferReply,
    is_set,
)
from cluster.core.values import BootId, NodeId, is_fence

ASKED_MAX: Final = 256
"""Most partitions named in one request. If all of them are the same here, one page completes
them."""

ASKED_MIN: Final = 4
"""Partitions named after a page that completed none. Looking up the digests of each costs both ends
as much as some records do."""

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

SILENT_FAILURES: Final = 2
PAGE_BYTES_MIN: Final = 4096
SILENT: Final = ExponentialBackoff(0.5, 4.0)
GREETING: Final = ExponentialBackoff(0.05, 4.0)
REFUSED: Final = ExponentialBackoff(0.02, 1.0)
"""Pauses before a source is asked again: if it did not answer, if it has never answered (it may
have no connection back yet), or if it refused."""

LOOK_AGAIN_S: Final = 1.0
"""How long to wait before asking a source again whose answer was not enough: it may have recovered
by now, or have saved a fence."""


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


@attrs.frozen
class Pulled:
    """A partition that may be complete now, and the answers of its sources about it."""

    partition: int
    heard: dict[NodeId, PulledFrom]


@attrs.frozen
class _Begun:
    """A partition of which a source has sent a part."""

    partition: int
    after: bytes
    removals: int
    heard: PulledFrom


@attrs.define(eq=False)
class _Source:
    node: NodeId
    boot: BootId = 0
    is_up: bool = False
    line: dict[int, None] = attrs.field(factory=dict)
    withheld: dict[int, None] = attrs.field(factory=dict)
    """Partitions that it may not give yet."""
    begun: _Begun | None = None
    asked: TransferRead | None = None
    page: TransferReply | None = None
    """Its answer, until that is merged."""
    asked_at: float = 0.0
    due_at: float = 0.0
    """When to send the next request, or to resend the last one."""
    failures: int = 0
    bytes_max: int = PAGE_BYTES_MAX
    asked_max: int = ASKED_MAX
    """Partitions to name in the next request: some more than the last page completed."""
    reach: int = 0
    """How many partitions that are new to this node its next page will probably cover."""
    has_answered: bool = False
    """Whether it has answered since it last became reachable."""

    @property
    def is_within_partition(self) -> bool:
        """Whether it has sent a part of a partition, and is to be asked for the rest."""
        return self.begun is not None and self.begun.partition in self.line


class Pulls:
    """The partitions that this node is to pull. Times are seconds on the node's clock."""

    def __init__(
        self,
        node_id: NodeId,
        new_id: Callable[[], int],
        *,
        page_bytes: int = PAGE_BYTES_MAX,
        sources_max: int = SOURCES_MAX,
        pace: MovePace | None = None,
        has_journal: bool = False,
    ) -> None:
        """Start with nothing to pull.

        Args:
            node_id: this node.
            new_id: makes ids of requests.
            page_bytes: most bytes of a page.
            sources_max: how many owners are asked at the same time.
            pace: pace of copies for the target owners; None for the default.
            has_journal: whether a majority of the owners may be enough; see `majority`.
        """
        self._has_journal: Final = has_journal
        self._node_id: Final = node_id
        self._new_id: Final = new_id
        self._page_bytes: Final = page_bytes
        self._sources_max: Final = sources_max
        self._pace: Final = pace or MovePace()
        self._moves = frozenset[int]()
        """Wanted partitions for the target owners only, which no request waits for."""
        self._sources: dict[NodeId, _Source] = {}
        self._others: dict[int, tuple[NodeId, ...]] = {}
        self._heard: dict[int, dict[NodeId, PulledFrom]] = {}
        self._own = LocalDigests()
        self._epoch = 0
        self._removed: frozenset[NodeId] = frozenset()
        self._look_again: dict[NodeId, float] = {}
        self._put_off: Final[set[int]] = set()
        """Partitions to report again at `_report_at`, with the answers that are here."""
        self._report_at = 0.0
        self.counters: Final = PullCounters()

    @property
    def unpulled_count(self) -> int:
        """Number of partitions that are not completely pulled yet."""
        return len(self._others)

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
    ) -> list[Pulled]:
        """Set the partitions to pull from their other owners; all others are dropped.

        Args:
            view: the current ring.
            partitions: partitions that this node owns and is recovering.
            moves: further ones for the target owners, which are not urgent.
            held: those of both that are mostly here already. Their digests are looked up first.
            now: seconds on the node's clock.
            from_start: whether nothing counts that was pulled so far, as in a new ring.

        Returns:
            The partitions that have no other owner to be pulled from.
        """
        is_new = from_start or view.epoch != self._epoch
        if is_new:
            self._begin_anew(view)
            self._own = LocalDigests(held)
        self._moves = frozenset(moves)
        self._pace.is_owner = any(each.id == self._node_id for each in view.members)
        if not is_new:
            self._own.expect(set(partitions).intersection(held))
        partitions = [*partitions, *moves]
        rows, lines = view.table.rows, dict[NodeId, list[int]]()
        without = {
            row: tuple(node for node in row if node != self._node_id) for row in frozenset(rows)
        }
        self._others = {each: without[rows[each]] for each in partitions}
        for partition, others in self._others.items():
            for node in others:
                lines.setdefault(node, []).append(partition)
        self._own.keep_to(self._others)
        self._heard = {each: self._heard.get(each, {}) for each in partitions}
        for number, node in enumerate(sorted(lines)):
            line = lines[node]
            start = len(line) * number // len(lines)
            turned = [*line[start:], *line[:start]]
            source = self._source(node)
            source.line = dict.fromkeys(p for p in turned if node not in self._heard[p])
            if is_new and self._pace.is_gentle and line[0] in self._moves:
                source.due_at = now + BEGIN_S * (number + 1) / len(lines)
        for node, source in self._sources.items():
            if node not in lines:
                source.line.clear()
        alone = {row for row in without.values() if self._removed.issuperset(row)}
        return [Pulled(p, {}) for p, others in self._others.items() if others in alone]

    def _begin_anew(self, view: RingView) -> None:
        """Drop all requests and answers of the previous epoch."""
        self._epoch, self._removed = view.epoch, frozenset(view.removed)
        self._heard = {}
        self._look_again.clear()
        self._put_off.clear()
        for source in self._sources.values():
            source.asked = source.page = source.begun = None
            source.due_at, source.failures = 0.0, 0
            source.withheld.clear()

    def stop_pulling(self, partitions: Iterable[int]) -> None:
        """Stop pulling partitions whose copies are complete."""
        for partition in partitions:
            self._others.pop(partition, None)
            self._heard.pop(partition, None)
            self._own.forget(partition)
            self._put_off.discard(partition)
            for source in self._sources.values():
                source.line.pop(partition, None)

    def put_off(self, partitions: Iterable[int], now: float) -> None:
        """Note that pulled partitions wait for the clock or the disk of this node."""
        if not self._put_off:
            self._report_at = now + LOOK_AGAIN_S
        self._put_off.update(partitions)

    def to_report_again(self, now: float) -> list[Pulled]:
        """Return the partitions that were put off, if it is time."""
        if not self._put_off or now < self._report_at:
            return []
        wanted = sorted(self._put_off.intersection(self._heard))
        self._put_off.clear()
        return [Pulled(each, dict(self._heard[each])) for each in wanted]

    def _source(self, node: NodeId) -> _Source:
        source = self._sources.get(node)
        if source is None:
            source = self._sources[node] = _Source(node, bytes_max=self._page_bytes)
        return source

    # ------------------------------------------------------------------ who is there

    def peer_up(self, node: NodeId, boot: BootId, now: float) -> None:
        """Note that a node is reachable in this boot."""
        source = self._source(node)
        self.learn_boot(node, boot)
        source.is_up, source.failures, source.due_at = True, 0, now
        source.has_answered = False
        if source.page is None:
            source.asked = None

    def peer_down(self, node: NodeId) -> None:
        """Note that a node is unreachable."""
        source = self._source(node)
        source.is_up = False
        if source.page is None:
            source.asked = None

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Note the boot of a node; its pages from older boots no longer count."""
        if node == self._node_id:
            return
        source = self._source(node)
        if boot <= source.boot:
            return
        source.boot = boot
        source.begun = None
        for partition, heard in self._heard.items():
            if node in heard and heard[node].boot < boot:
                del heard[node]
                source.line[partition] = None

    # ------------------------------------------------------------------ asking

    def requests(self, now: float) -> list[tuple[NodeId, TransferRead]]:
        """Return the requests to send now, each with its source."""
        self._ask_again(now)
        busy = self._busy
        found: list[tuple[NodeId, TransferRead]] = []
        for source in self._sources.values():
            if not source.is_up or source.page is not None or now < source.due_at:
                continue
            if source.asked is None:
                if busy >= self._sources_max or not self._may_be_asked(source):
                    continue
                busy += 1
                source.asked, source.asked_at = self._request(source), now
            else:
                self._again(source)
            backoff = SILENT if source.has_answered else GREETING
            source.due_at = now + backoff.pause_s(source.failures)
            found.append((source.node, source.asked))
        return found

    @property
    def _busy(self) -> int:
        """Number of sources with an open request; silent ones do not count, and delay no other."""
        return sum(
            each.asked is not None and each.failures < SILENT_FAILURES
            for each in self._sources.values()
        )

    def _again(self, source: _Source) -> None:
        """Repeat the request to a source that has not answered, for a shorter page."""
        assert source.asked is not None, "only what was asked is asked again"
        self.counters.retries += 1
        source.failures += 1
        if source.has_answered:
            source.bytes_max = max(PAGE_BYTES_MIN, source.bytes_max // 2)
        source.asked = attrs.evolve(source.asked, bytes_max=source.bytes_max)

    def _may_be_asked(self, source: _Source) -> bool:
        """Whether a source has partitions that are worth requesting from it now."""
        if not source.line:  # most peers in a large cluster
            return False
        if source.is_within_partition:  # another one may be within it, too, and wait for this one
            return True
        sent = self._sent_by_others(source)
        pressing = self._most_pressing(source)
        return any(each not in self._own.held and each not in sent for each in pressing)

    def _most_pressing(self, source: _Source) -> Iterable[int]:
        """Return the partitions to ask a source for: those that this node recovers, else its moves.

        Moves are paced, so a recovery behind them would last as long as the ring change.
        """
        if not self._moves or self._moves.issuperset(source.line):
            return source.line
        return [each for each in source.line if each not in self._moves]

    def _sent_by_others(self, source: _Source) -> AbstractSet[int]:
        """Return the partitions that other sources are about to send and that are new here.

        If two sources met at the same partition, both would send the same from then on. So a source
        skips these, and continues with partitions that no other source has sent. When it comes back
        to the skipped ones, they are here already. Only sources that can go on count.
        """
        sent = set[int]()
        for other in self._sources.values():
            if other is source or other.failures or not other.is_up:
                continue
            if other.begun is not None and other.is_within_partition:
                sent.add(other.begun.partition)  # its transfer may be paused
            if other.asked is not None:
                news = (p for p in other.asked.partitions if p not in self._own.roots)
                sent.update(islice(news, other.reach))
        return sent

    def to_look_up(self, now: float) -> list[int]:
        """Return some partitions whose digests to look up before any source is asked for them.

        After that it returns none until `looked_up` is called.
        """
        return self._own.to_look_up(now)

    def looked_up(self, now: float) -> None:
        """Note that the digests of some of them were passed to `learn_roots`."""
        self._own.look_up_at = now + (LOOK_UP_REST_S if self._pace.is_gentle else 0.0)

    def _request(self, source: _Source) -> TransferRead:
        if not source.is_within_partition:
            source.begun = None
        begun = source.begun
        first = [] if begun is None else [begun.partition]
        later = {*first, *self._own.held, *self._sent_by_others(source)}
        pressing = self._most_pressing(source)
        rest = (each for each in pressing if each not in later)
        after, removals = (b"", 0) if begun is None else (begun.after, begun.removals)
        bytes_max, asked_max = source.bytes_max, source.asked_max
        if self._pace.is_gentle and not self._moves.isdisjoint([*first, *pressing]):
            bytes_max, asked_max = min(bytes_max, self._gentle_bytes), min(asked_max, GENTLE_ASKED)
        wanted = [*first, *islice(rest, asked_max - len(first))]
        roots, sums = self._own.named(wanted)
        return TransferRead(
            self._new_id(), wanted, roots, after, bytes_max, removals, sums, may_withhold=True
        )

    @property
    def _gentle_bytes(self) -> int:
        counters = self.counters
        return max(GENTLE_BYTES, GENTLE_KEYS * counters.bytes // max(1, counters.keys))

    def _ask_again(self, now: float) -> None:
        """Queue partitions again that a source has withheld, or whose answer may change."""
        absent = self._absent
        for node, source in self._sources.items():
            if source.line or source.asked is not None or not source.is_up:
                self._look_again.pop(node, None)
                continue
            stale = [
                partition
                for partition, heard in self._heard.items()
                if partition in source.withheld
                or (
                    node in heard
                    and (heard[node].warming or (absent and self._lacks(partition, absent)))
                )
            ]
            if not stale:
                self._look_again.pop(node, None)
            elif now >= self._look_again.setdefault(node, now + LOOK_AGAIN_S):
                del self._look_again[node]
                source.line.update(dict.fromkeys(stale))
                source.withheld.clear()

    @property
    def _absent(self) -> AbstractSet[NodeId]:
        """The unreachable or fenced sources, if copies may get their votes without them."""
        sources = self._sources.values() if self._has_journal else ()
        return {each.node for each in sources if not each.is_up or is_fence(each.boot)}

    def _lacks(self, partition: int, absent: AbstractSet[NodeId]) -> bool:
        """Whether one of these sources is an owner of a partition that this node is recovering."""
        return partition not in self._moves and not absent.isdisjoint(self._others[partition])

    @property
    def wake_at(self) -> float | None:
        """When to call `requests` next; None if there is nothing to wait for."""
        is_full = self._busy >= self._sources_max
        times = [
            source.due_at
            for source in self._sources.values()
            if source.is_up
            and source.page is None
            and (source.asked is not None or (not is_full and self._may_be_asked(source)))
        ]
        if self._own.held and self._own.look_up_at < inf:
            times.append(self._own.look_up_at)
        if self._put_off:
            times.append(self._report_at)
        return min([*times, *self._look_again.values()], default=None)

    # ------------------------------------------------------------------ answers

    def on_reply(self, node: NodeId, reply: TransferReply, now: float) -> TransferReply | None:
        """Check an answer, and return it if its page is to be merged; call `merged` after that."""
        source = self._source(node)
        asked = source.asked
        if asked is None or source.page is not None or reply.request_id != asked.request_id:
            return None  # a late copy
        if reply.boot < source.boot:
            return None
        self.learn_boot(node, reply.boot)
        source.has_answered = True
        if asked.after and source.begun is None:
            source.asked = None  # it restarted within a partition, which begins again
            source.due_at = now
            return None
        if reply.refused or not _makes_sense(asked, reply):
            self._failed(source, now)
            return None
        source.page = reply
        return reply

    def roots_wanted(self, node: NodeId) -> list[int]:
        """Return the partitions whose digests to look up when a source's page is merged.

        These are the partitions that the page completes, since other sources are asked for them,
        too, and the next ones to request from this source, if another source has already sent them.
        """
        source = self._source(node)
        asked, page = source.asked, source.page
        if asked is None or page is None:
            return []
        ended = [each for each in asked.partitions[: page.done] if each in self._others]
        done = frozenset(asked.partitions[: page.done])
        is_gentle = self._pace.is_gentle and asked.partitions[0] in self._moves
        ahead = min(GENTLE_ASKED if is_gentle else ROOTS_AHEAD, _asked_after(page))
        rest = islice((each for each in source.line if each not in done), ahead)
        own = self._own
        known = [each for each in rest if each in own.roots or each in own.held]
        news = [each for each in ended if each not in own.roots]
        return [*news, *known, *(each for each in ended if each in own.roots)]

    def learn_roots(
        self, roots: Iterable[tuple[int, int]], sums: Iterable[tuple[int, bytes]] = ()
    ) -> None:
        """Store the current digests of local copies and of their sixteenths."""
        others = self._others
        self._own.learn(
            [each for each in roots if each[0] in others],
            [each for each in sums if each[0] in others],
        )

    def _failed(self, source: _Source, now: float) -> None:
        self.counters.failures += 1
        source.due_at = now + REFUSED.pause_s(source.failures)
        source.failures += 1
        source.asked = source.page = None

    def merged(self, node: NodeId, now: float, *, ok: bool, is_idle: bool = False) -> list[Pulled]:
        """Note that the page of a source was merged into the local table, or could not be.

        Args:
            node: the source.
            now: seconds on the node's clock.
            ok: whether it was merged.
            is_idle: whether this node has not worked for clients lately.

        Returns:
            The partitions that enough sources have sent by now.
        """
        source = self._source(node)
        asked, page = source.asked, source.page
        if asked is None or page is None:
            return []
        if not ok:
            self._failed(source, now)
            return []
        size = self._count(page)
        source.failures, source.due_at = 0, now
        if asked.partitions[0] in self._moves:
            took_s, is_idle = now - source.asked_at, is_idle and page.is_idle
            source.due_at = self._pace.next_at(now, took_s, size, is_idle=is_idle)
            self.counters.throttled += source.due_at > now
        source.asked = source.page = None
        source.bytes_max = min(2 * source.bytes_max, self._page_bytes)
        source.asked_max = _asked_after(page)
        if page.keys:
            source.reach = 2 + sum(not root for root in asked.roots[: page.done] or [0] * page.done)
        if page.boot < source.boot:
            return []  # it has restarted while its page was merged
        if page.withheld:
            for partition in asked.partitions[: page.done]:
                source.line.pop(partition, None)
                source.withheld[partition] = None
            return []
        ended = [self._heard_of(source, at, asked, page) for at in range(page.done)]
        source.begun = None
        if page.after or (page.done == 0 and page.keys):
            heard = self._pulled_from(source, page.done, asked, page)
            partition = asked.partitions[page.done]
            source.begun = _Begun(partition, page.after, page.removals, heard)
        return [each for each in ended if each is not None]

    def _count(self, page: TransferReply) -> int:
        size = sum(map(len, page.keys)) + sum(map(len, page.records))
        self.counters.pages += 1
        self.counters.keys += len(page.keys)
        self.counters.bytes += size
        return size

    def _pulled_from(
        self, source: _Source, at: int, asked: TransferRead, page: TransferReply
    ) -> PulledFrom:
        """Return a source's answer about a partition, from this page and those before it."""
        warming = is_set(page.warming, at)
        begun, disk = source.begun, next(iter(page.disk), None)
        copy = CopyState.from_row(page.copies[at]) if at < len(page.copies) else None
        if at == 0 and begun is not None and begun.partition == asked.partitions[0]:
            warming, disk = warming or begun.heard.warming, begun.heard.disk
            copy = begun.heard.copy if copy is not None and copy.is_whole else copy
        if copy is None or disk is None:
            return PulledFrom(page.boot, warming, page.remembers)
        return PulledFrom(page.boot, warming, copy.is_whole and not disk.doubt_ms, copy, disk)

    def _heard_of(
        self, source: _Source, at: int, asked: TransferRead, page: TransferReply
    ) -> Pulled | None:
        """Note that a source has sent a whole partition; return it if enough sources have."""
        partition = asked.partitions[at]
        source.line.pop(partition, None)
        others = self._others.get(partition)
        if others is None or source.node not in others:
            return None
        heard = self._heard[partition]
        heard[source.node] = self._pulled_from(source, at, asked, page)
        gone = len(self._removed.intersection(others) - heard.keys()) if self._removed else 0
        if is_enough(len(others), heard.values(), gone) or self._lacks(partition, self._absent):
            return Pulled(partition, dict(heard))
        return None


def _asked_after(page: TransferReply) -> int:
    """Return how many partitions the next request names: some more than this page completed."""
    return min(ASKED_MAX, max(ASKED_MIN, 4 * page.done))


def _makes_sense(asked: TransferRead, reply: TransferReply) -> bool:
    """Whether an answer fits its request, is within the limits, and makes progress."""
    return (
        reply.done <= len(asked.partitions)
        and len(reply.keys) == len(reply.records)
        and len(reply.keys) <= PAGE_KEYS_MAX
        and (reply.done > 0 or len(reply.keys) > 0)
        and (not reply.after or reply.done < len(asked.partitions))
    )
