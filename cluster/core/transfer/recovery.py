"""Recovery: how a node gets its copies, after a restart or for another ring, and drops them again.

This is the part that runs next to the record table. It merges pulled pages, lets copies vote at a
moment at which it knows all boots, drops copies that do not count under the current ring, sends
pages to other owners, and keeps peers informed. `pulls`, elsewhere in the node, decides what to
pull from which owner. `voting_copies` explains why all this is enough, and
`disk_recovery` adds the rules of nodes with a journal.

Invariant: routes, replica, watermarks and announcements agree with `VotingCopies` about the
partitions of this node.
"""

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from itertools import takewhile
from typing import Final

import attrs

from cluster.core.journal.ledger import JournalLedger
from cluster.core.messages.copies import NO_COPY, DiskReport
from cluster.core.messages.operations import FailureCode
from cluster.core.owners.voting_copies import PulledFrom, VotingCopies, VotingRule, bits_of
from cluster.core.paxos.acceptor import check_promise
from cluster.core.requests.coordinator import Coordinator
from cluster.core.reserved_keys import PREFIX
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import ballot, highest_reading, hlc_of, is_ballot
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import highest_of
from cluster.core.storage.record import check_many
from cluster.core.transfer.announcements import Announcements
from cluster.core.transfer.disk_recovery import DiskRecovery, present_owner
from cluster.core.transfer.majority import PossibleLoss, PresentOwner, doubt_since_ms, superseded_by
from cluster.core.transfer.source import (
    ROOTS_LOOKED_MAX,
    TransferRead,
    TransferReply,
    TransferSource,
    WarmBits,
    WarmBitsHeard,
    root_of,
    sums_of,
    to_look_at,
)
from cluster.core.values import (
    BootId,
    CoreError,
    NodeId,
    check_key,
    partition_of,
    partition_shift,
)


@attrs.define
class RecoveryCounters:
    """Counts of events since the start; the names are those of the statistics.

    Attributes:
        transfer_pages_given: pages sent to other owners.
        transfer_keys_given: records in these pages.
        transfer_partitions_same: partitions not sent because the other owner already has the same.
        transfer_refused: requests for pages that were refused.
        transfer_records_invalid: pulled pages that were not merged because of malformed records.
        transfer_records_skewed: pulled pages that were not merged because of stamps too far ahead.
        warm_bits_told: messages to peers about partitions being recovered and known boots.
        warm_bits_refused: such messages received that name partitions which do not exist.
        copies_dropped: partitions whose copy was dropped because the ring gives them to other
            nodes.
        copies_superseded: copies that were discarded, since the other owners had gone on without
            them.
        copies_without_all_owners: copies that got their votes while other owners were absent.
    """

    transfer_pages_given: int = 0
    transfer_keys_given: int = 0
    transfer_partitions_same: int = 0
    transfer_refused: int = 0
    transfer_records_invalid: int = 0
    transfer_records_skewed: int = 0
    warm_bits_told: int = 0
    warm_bits_refused: int = 0
    copies_dropped: int = 0
    copies_superseded: int = 0
    copies_without_all_owners: int = 0


@attrs.frozen
class PullVerdict:
    """The result for partitions that seemed to be completely pulled.

    Attributes:
        whole: partitions that need no more pulling: their copies vote, and are synced.
        lost: partitions in which acknowledged writes may be lost.
        boots: the boots that this node knows. Partitions that are not in `whole` have to be pulled
            again from sources of which this names a newer boot.
        put_off: partitions that wait for the clock or the disk, and have to be judged again.
    """

    whole: list[int]
    lost: list[int]
    boots: list[tuple[NodeId, BootId]]
    put_off: list[int]


class Recovery:
    """The copies of one node."""

    def __init__(
        self, voting: VotingCopies, coordinator: Coordinator, journal: JournalLedger | None = None
    ) -> None:
        self._context: Final = coordinator.context
        settings, table = self._context.settings, self._context.table
        self._table: Final = table
        self._voting: Final = voting
        self._coordinator: Final = coordinator
        self._routes: Final = coordinator.routes
        self._source: Final = TransferSource(
            settings.boot,
            table,
            voting,
            self._routes.boots,
            coordinator.acceptor.promised_in,
            bytes_max=settings.reply_bytes_max,
        )
        self._announcements: Final = Announcements()
        self._heard_bits: dict[NodeId, tuple[BootId, int]] = {}
        """By peer: boot and version of its latest `WarmBits`."""
        self._is_looked_at = False
        """Whether `_news` reflects the current state."""
        self.has_news = True
        """Whether `update_announcements` may find a change, or a peer lacks an announcement."""
        self.informed: AbstractSet[NodeId] = frozenset()
        """Peers that know all boots. An answer to any other peer carries the boots that it
        lacks."""
        self._routes.on_boot = self._change
        self._watermarks: Final = table.watermarks if isinstance(table, EvictingTable) else None
        if self._watermarks is not None:
            self._watermarks.lacking = voting.recovering_bits
        self._epoch = self._target = 0
        """Epoch of the current ring; and the same again while that is changing, else 0."""
        self._is_founder = False
        """Whether the current ring was bootstrapped in this boot of this node."""
        self._is_journalled = False
        """Whether this node has had its copies on a disk."""
        self._restored = 0
        """The recovering partitions, as a bitmap, whose copies were on the disk: they lack no more
        than the last moments of the boot before."""
        self._came: dict[NodeId, tuple[int, set[bytes]]] = {}
        """By owner: the partition of which it has sent a part, and the keys in that part."""
        self.counters: Final = RecoveryCounters()
        self.disk: Final = None if journal is None else DiskRecovery(journal, voting, coordinator)
        self._view: RingView | None = None
        self._put_off: list[int] = []
        """Partitions that wait for the clock or the disk, and have to be judged again."""
        self.attempt = 0
        """How often copies were discarded; pulls from before that do not count."""
        self.loss: PossibleLoss | None = None
        """The writes that may be lost, until the caller resets it."""

    # ------------------------------------------------------------------ own partitions

    def enter_ring(
        self, view: RingView, founding: Mapping[NodeId, BootId], *, confirmed: bool = True
    ) -> None:
        """Adopt a ring, and drop the copies that this node is not to hold in it."""
        is_new = view.epoch != self._epoch
        self._epoch, self._target = view.epoch, view.epoch if view.is_changing else 0
        boot, node = self._context.settings.boot, self._context.settings.node_id
        was_founder, self._is_founder = self._is_founder, founding.get(node) == boot
        if self._view is not None and view.table_number != self._view.table_number:
            moved = bits_of(self._voting.copies.moving)
            self._table.overwritten.begin_again(moved, self._context.clock.last)
        dropped = self._voting.enter_ring(view, boot, founding, confirmed=confirmed)
        astray: list[tuple[bytes, bytes]] = []
        if was_founder and not self._is_founder:
            astray = [each for at in dropped for each in self._table.partition(at).items()]
        before, self._view = self._view, view
        if self.disk is not None:
            self.disk.enter_ring(view, before, dropped)
        for partition in dropped:
            self._table.drop(partition)
            self._restored &= ~(1 << partition)
        if dropped:
            self._coordinator.acceptor.drop(frozenset(dropped))
            self.counters.copies_dropped += len(dropped)
        if is_new:
            self._came.clear()
            if self._watermarks is not None:
                self._watermarks.lacking = self._voting.incomplete & ~self._restored
        self._discard_superseded()
        self._tell_routes()
        self._forward_stray_writes(view, astray)

    def restored(self, *, is_whole: bool) -> None:
        """Note that the table was restored from a disk, and that the ring is the one it belongs to.

        Args:
            is_whole: whether nothing on the disk was damaged.
        """
        self._is_journalled = True
        for partition in range(self._table.partitions):
            # A turn of the journal may be later than its ring, and have parts of other copies.
            if self._table.size_of(partition) and not self._voting.is_own(partition):
                self._table.drop(partition)
        if self.disk is not None:
            self.disk.load()
        self._restored = self._voting.recovering_bits if is_whole else 0
        if self._watermarks is not None:
            self._watermarks.lacking &= ~self._restored

    def _discard_superseded(self) -> None:
        """Discard the copies that peers have gone on without; the ring may come after the news."""
        if self.disk is not None and self.disk.copies.loaded:
            superseded = self.disk.copies.superseded & self._voting.recovering_bits
            if superseded:
                self._discard(superseded)

    def _discard(self, partitions: int, *, keep_from: int | None = None) -> None:
        """Remove the records of copies that do not vote, and pull these again from the start.

        Reserved keys stay: this disk may be one of the majority that has acknowledged them, and no
        other owner has gone on without such a record. The others do no harm when they come back.

        Args:
            partitions: the copies, as a bitmap.
            keep_from: a clock reading from which on records are kept, and promises with them. None:
                no others are kept.
        """
        assert self.disk is not None, "other nodes have no records from an earlier boot"
        table, listed = self._table, list(bits_of(partitions))
        may_be_last = keep_from is None or bool(partitions & self.disk.copies.whole)
        self.disk.note_dropped(listed, sets_aside=may_be_last)
        for partition in listed:
            records = table.partition(partition)
            table.drop(partition)
            kept = {
                key: each
                for key, each in records.items()
                if key.startswith(PREFIX) or (keep_from is not None and hlc_of(each) >= keep_from)
            }
            table.apply_many(list(kept), list(kept.values()))
        self.disk.copies.discard(partitions)
        self._voting.pull_again(partitions)
        self.counters.copies_superseded += len(listed)
        self.attempt += 1
        self._restored &= ~partitions
        self._came.clear()
        if self._watermarks is not None:
            self._watermarks.lacking |= partitions
        self._tell_routes()

    def _forward_stray_writes(self, view: RingView, astray: Sequence[tuple[bytes, bytes]]) -> None:
        """Give the owners the records taken while this node ran as a separate cluster.

        It had bootstrapped again by mistake. Registers are left out: there, they started from an
        empty key.
        """
        own = self._context.settings.node_id
        for key, record in astray:
            if is_ballot(record):
                continue
            for node in view.rows[partition_of(key, view.shift)]:
                if node == own:
                    self._table.apply(key, record)
                else:
                    self._context.missed(node, (key,), (record,))

    def wanted(self) -> tuple[list[int], list[int], list[int]]:
        """Return the partitions to pull.

        Returns:
            Those that this node is recovering, those for the target owners, and those of both that
            it mostly holds already.
        """
        voting = self._voting
        if not voting.confirmed:
            return [], [], []
        moves = voting.unsynced & ~voting.recovering_bits
        held = moves & ~voting.incomplete | self._restored & voting.recovering_bits
        return list(bits_of(voting.recovering_bits)), list(bits_of(moves)), list(bits_of(held))

    def merge(self, sender: NodeId, page: TransferReply, epoch: int = 0) -> str:
        """Merge a page that another owner sent.

        This also takes over the boots that the owner knows, its promises, retired registers and
        evictions, and how popular its keys are.

        It does not check whether there is enough memory: see `storage.memory.limit`.

        Args:
            sender: the other owner.
            page: its page.
            epoch: epoch at which the page was requested; 0 stands for the current one.

        Returns:
            Why nothing was merged; empty if it was.
        """
        if epoch not in {0, self._epoch}:
            return f"it was asked for at epoch {epoch}"
        boots = [*page.boots, (sender, page.boot)]
        if not self._coordinator.boot_gossip.learn_from(sender, boots):
            return (
                "it names a boot of another node that is further ahead of the own clock than is "
                "believed: let that node be started again, or this one if its clock is wrong"
            )
        shift, by_key = partition_shift(self._table.partitions), (*page.promised, *page.given_up)
        try:
            check_many(page.records)
            for key in (*page.keys, *(key for key, _ in by_key)):
                check_key(key)
            ballots = [*page.promises, *((partition_of(key, shift), at) for key, at in by_key)]
            for partition, promised in ballots:
                check_promise(partition, promised, self._table.partitions)
            marks = [highest_of(readings) for _, _, readings in page.watermarks]
        except CoreError as error:
            self.counters.transfer_records_invalid += 1
            return str(error)
        stamps = [*page.records, *(each for _, each in ballots), *marks]
        if (
            stamps
            and self._context.clock.observe(highest_reading(stamps), self._context.wall_ms)
            is not None
        ):
            self.counters.transfer_records_skewed += 1
            return "a record is stamped further ahead of the own clock than --clock-offset-max"
        lost = self._table.apply_many(page.keys, page.records)
        self._coordinator.acceptor.recover(page.promised, page.promises)
        for key, retired in page.given_up:
            self._table.recover_retired(key, retired)
        if isinstance(self._table, EvictingTable):
            self._table.queue_markers(page.keys, page.records, lost)
            self._table.popularity.learn(page.keys, page.uses)
            self._take_watermarks(self._table, sender, page)
        return ""

    def _take_watermarks(self, table: EvictingTable, sender: NodeId, page: TransferReply) -> None:
        """Take over an owner's watermarks of the partitions that are complete with a page."""
        shift = partition_shift(table.partitions)
        begun = self._came.pop(sender, None)
        came = {} if begun is None else dict([begun])
        for key in page.keys:  # the keys of one partition are adjacent
            partition = partition_of(key, shift)
            came.setdefault(partition, set()).add(key)
            self._came[sender] = partition, came[partition]
        for partition, is_same, readings in page.watermarks:  # only 0.2.0 sets `is_same`
            told = table.partition(partition).keys() if is_same else came.get(partition, ())
            table.take_watermarks(partition, readings, told)

    @property
    def is_idle(self) -> bool:
        """Whether no client would have to wait for a merge."""
        return self._context.is_idle

    def sums(self, roots: Sequence[tuple[int, int]]) -> list[tuple[int, bytes]]:
        """Return the digests of the sixteenths of partitions whose digests were just looked up."""
        found = [(partition, sums_of(self._table, partition)) for partition, _ in roots]
        return [each for each in found if each[1]]

    def roots(self, partitions: Sequence[int]) -> list[tuple[int, int]]:
        """Return the digests of local copies, for as many partitions as fit into one slice."""
        found: list[tuple[int, int]] = []
        looked = 0
        for partition in partitions:
            if looked > ROOTS_LOOKED_MAX:
                break
            looked += to_look_at(self._table, partition)
            found.append((partition, root_of(self._table, partition)))
        return found

    def try_complete(
        self, pulled: Sequence[tuple[int, Mapping[NodeId, PulledFrom]]]
    ) -> PullVerdict:
        """Let copies vote, or count as synced, if enough was pulled at this epoch.

        Pages from a node that has restarted since do not count.
        """
        voting = self._voting
        lost: list[int] = []
        has_changed = False
        report = DiskReport() if self.disk is None else self.disk.report()
        for partition, heard in pulled:
            how = self._complete(partition, heard, report)
            has_changed = has_changed or how is not None
            if how is VotingRule.LOSS:
                lost.append(partition)
        if has_changed:
            self._tell_routes()
        left = voting.recovering_bits | voting.unsynced
        if not left:
            self._came.clear()
        whole = [partition for partition, _ in pulled if not left >> partition & 1]
        put_off, self._put_off = self._put_off, []
        return PullVerdict(whole, lost, self._routes.boots(), put_off)

    def _complete(
        self, partition: int, heard: Mapping[NodeId, PulledFrom], report: DiskReport
    ) -> VotingRule | None:
        """Judge one copy; see `VotingCopies.try_complete`."""
        voting, is_current = self._voting, self._routes.is_current
        if self._view is None or not voting.confirmed:
            return None
        valid = {node: each for node, each in heard.items() if is_current(node, each.boot)}
        if self.disk is not None:
            return self._complete_with_disk(self.disk, partition, valid, report)
        how = voting.try_complete(partition, valid, is_current)
        if how is VotingRule.LOSS:
            own = PresentOwner(False, NO_COPY, report)
            self._note_loss(partition, [*map(present_owner, valid.values()), own])
        return how

    def _complete_with_disk(
        self,
        disk: DiskRecovery,
        partition: int,
        valid: Mapping[NodeId, PulledFrom],
        report: DiskReport,
    ) -> VotingRule | None:
        """Judge one copy of a node with a journal, for which a majority may be enough."""
        voting, is_current = self._voting, self._routes.is_current
        before, present = voting.copies, disk.present(partition, valid, report)
        is_recovering = before.warming >> partition & 1
        if disk.unsaved_votes >> partition & 1 or (
            is_recovering and not disk.may_vote(partition, present)
        ):
            self._put_off.append(partition)
            return None
        how = voting.try_complete(partition, valid, is_current)
        supersedes = [*superseded_by(present.values()).items()]
        if voting.recovering_bits >> partition & 1:
            verdict = disk.by_majority(partition, present)
            if verdict is not None:
                voting.set_votes(1 << partition, votes=True)
                self.counters.copies_without_all_owners += 1
                how, supersedes = verdict[0], [*supersedes, *verdict[1]]
        if (before.warming & ~voting.recovering_bits) >> partition & 1:
            disk.note_vote(partition, supersedes)
            if disk.unsaved_votes >> partition & 1:
                self._put_off.append(partition)
        if (before.unpulled & ~voting.copies.unpulled) >> partition & 1:
            disk.copies.sync(partition)
        ceiling = max(each.disk.ceiling for each in present.values())
        if how is VotingRule.LOSS:
            self._context.clock.advance_to(ceiling)
            self._note_loss(partition, [*present.values()])
            disk.note_loss(partition)
        if how in {VotingRule.EVERYONE, VotingRule.LOSS} and (self._is_journalled or ceiling):
            self._refuse_earlier_ballots(partition)
        return how

    def _note_loss(self, partition: int, present: Sequence[PresentOwner]) -> None:
        assert self._view is not None, "partitions are of a ring"
        from_ms = doubt_since_ms(present, len(self._view.table.rows[partition]))
        loss = PossibleLoss(
            1, min(from_ms, self._context.wall_ms), max(from_ms, self._context.wall_ms)
        )
        self.loss = loss if self.loss is None else self.loss + loss

    def _refuse_earlier_ballots(self, partition: int) -> None:
        """Promise a ballot with the current time for all registers of a partition.

        A majority of its acceptors has forgotten its promises, but not its records. A proposal that
        was prepared before might otherwise be accepted after another one that it does not know.
        """
        now = ballot(self._context.clock.read(self._context.wall_ms), 0)
        self._coordinator.acceptor.recover((), ((partition, now),))

    def _tell_routes(self) -> None:
        self._change()
        overwritten, non_voting = self._table.overwritten, self._voting.non_voting_bits
        new_votes, overwritten.non_voting = overwritten.non_voting & ~non_voting, non_voting
        overwritten.begin_again(bits_of(new_votes), self._context.clock.last)
        self._coordinator.set_warming(self._routes.node_id, self._voting.recovering_bits)
        self._routes.confirmed, self._routes.closed = (
            self._voting.confirmed,
            self._voting.refusing_bits,
        )
        if self._watermarks is not None:
            self._watermarks.lacking &= self._voting.incomplete

    # ------------------------------------------------------------------ others

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Note the boot of a node; its answers from older boots no longer count."""
        self._coordinator.learn_boot(node, boot)

    def read(self, message: TransferRead, *, same_ring: bool) -> TransferReply:
        """Answer a request for a page. Learn the boot of the requesting node before."""
        reply = self._page(message, same_ring=same_ring)
        if reply.refused:
            self.counters.transfer_refused += 1
        else:
            self.counters.transfer_pages_given += 1
            self.counters.transfer_keys_given += len(reply.keys)
            self.counters.transfer_partitions_same = self._source.same
        return reply

    def _page(self, message: TransferRead, *, same_ring: bool) -> TransferReply:
        """Make a page. It ends before the first loaded copy that may not be given yet."""
        source, disk, asked = self._source, self.disk, message.partitions
        if disk is None or not same_ring or not asked:
            return source.answer(message, same_ring=same_ring, is_idle=self._context.is_idle)
        if not disk.may_give(asked):
            return source.refuse(message, FailureCode.WARMING)
        if disk.copies.loaded:
            held_back = len(list(takewhile(disk.is_held_back, asked)))
            if held_back and not message.may_withhold:
                return source.refuse(message, FailureCode.WARMING)
            if held_back:
                return source.withhold(message, held_back)
            given = list(takewhile(lambda each: not disk.is_held_back(each), asked))
            message = attrs.evolve(message, partitions=given, roots=message.roots[: len(given)])
        page = source.answer(message, same_ring=same_ring, is_idle=self._context.is_idle)
        copies = [disk.copies.state_of(each).as_row() for each in asked[: page.done + 1]]
        return page if page.refused else attrs.evolve(page, copies=copies, disk=[disk.report()])

    # ------------------------------------------------------------------ news

    @property
    def unsynced(self) -> int:
        """The partitions of the target that are incomplete, in memory or on the disk."""
        return self._voting.unsynced | (0 if self.disk is None else self.disk.unsaved_for_target)

    def unheard_boots(self, node: NodeId) -> list[tuple[NodeId, BootId]]:
        """Return the boots that an answer to this peer must carry; none if it is `informed`."""
        self.update_announcements()
        return self._announcements.unheard_boots(node)

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Note that a peer is reachable, so that it can get announcements."""
        self._announcements.peer_up(node, boot)
        self._change()

    def peer_down(self, node: NodeId) -> None:
        """Note that a peer is unreachable."""
        self._announcements.peer_down(node)

    def accept_writes(self, node: NodeId) -> None:
        """Note that a node uses the current ring: see `VotingCopies.accept_writes`."""
        if self._voting.refusing_bits and self._voting.accept_writes(node):
            self._tell_routes()
            self._coordinator.own_copies_opened()

    def on_bits(self, sender: NodeId, boot: BootId, message: WarmBits) -> list[WarmBitsHeard]:
        """Take a peer's message about its recovering partitions and the boots that it knows.

        Returns:
            The confirmation to send. There is none if a boot is not believed (`boot_gossip`), so
            that the peer sends the message again. There is none if the bitmap is longer than the
            ring has partitions: both nodes have had the same number of them since the handshake, so
            the message is refused. And there is none if the peer has restarted since: its new boot
            would take it for a confirmation of its own message.
        """
        if not self._routes.is_current(sender, boot):
            return []
        if len(message.warming) > (self._table.partitions + 7) // 8:
            self.counters.warm_bits_refused += 1
            return []
        is_believed = self._coordinator.boot_gossip.learn_from(sender, message.boots)
        if (boot, message.version) > self._heard_bits.get(sender, (0, 0)):
            self._heard_bits[sender] = (boot, message.version)
            self._coordinator.set_warming(sender, int.from_bytes(message.warming, "little"))
            if self.disk is not None:
                self._on_disk_news(self.disk, sender, boot, message)
        return [WarmBitsHeard(message.version)] if is_believed else []

    def _on_disk_news(
        self, disk: DiskRecovery, sender: NodeId, boot: BootId, message: WarmBits
    ) -> None:
        """Discard the records that a peer has gone on without."""
        news = next(iter(message.disk), None)
        disk.hear(sender, boot, news)
        self._discard_superseded()
        is_about_change = self._target and message.epoch == self._target
        if news is not None and news.lost and is_about_change:
            outdated = disk.outdated_for_target(sender, boot, news)
            if outdated:
                self._discard(outdated, keep_from=news.lost_before)

    def is_latest(self, sender: NodeId, boot: BootId, message: WarmBits) -> bool:
        """Whether no later message of this peer has arrived before this one."""
        return self._heard_bits.get(sender) == (boot, message.version)

    def on_heard(self, sender: NodeId, boot: BootId, message: WarmBitsHeard) -> None:
        """Note that a peer has confirmed a message."""
        self._announcements.on_heard(sender, boot, message)
        self._change()

    def update_announcements(self) -> None:
        """Bring the announcements up to date with what has changed."""
        news = self._announcements
        if not self._is_looked_at:
            self._is_looked_at = True
            bits = self._voting.recovering_bits
            disk = None if self.disk is None else self.disk.news()
            news.update(bits, self._routes.boots(), self.unsynced, self._target, disk)
            self.informed = news.informed()
        self.has_news = bool(news.behind)

    def on_saved(self) -> None:
        """Note that the journal has saved another state."""
        if self.disk is not None and self.disk.give_saved_votes():
            self._tell_routes()
        self._change()

    def _change(self) -> None:
        """Note that boots, members, local copies, or what peers know of them may have changed."""
        self._is_looked_at, self.has_news, self.informed = False, True, frozenset()

    def due(self) -> list[tuple[NodeId, WarmBits]]:
        """Return the announcements to send now, each with its peer."""
        found = self._announcements.due(self._context.now)
        self.counters.warm_bits_told += len(found)
        return found

    @property
    def wake_at(self) -> float | None:
        """When to call `due` next; None if all peers are up to date."""
        return self._announcements.wake_at
