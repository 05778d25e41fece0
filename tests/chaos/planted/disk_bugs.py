"""Known bugs of nodes with disks, planted one at a time; see `bugs`."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import PropertyMock, patch

from cluster.core.owners.known_boots import KnownBoots
from cluster.core.owners.peer_journals import JournalPosition
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery
from cluster.core.replicator.recovery.loaded_replicas import LoadedReplicas
from cluster.core.ring.cluster_ids import NodePlace
from cluster.core.ring_keeper.ring_agreement import RingAgreement
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.types import COUNTER_BITS
from cluster.services.journal.journal import Journal
from cluster.services.journal.memory_files import MemoryFiles, _MemoryAppender
from cluster.services.replicator.held_replies import HeldReplies


def _always(value):
    return PropertyMock(return_value=value)


@contextmanager
def changes_wait_for_no_disk() -> Iterator[None]:
    """Votes on the ring, and reports of complete replicas, count while they are in memory only."""
    with (
        patch.object(RingAgreement, "_check_disk", lambda _: None),
        patch.object(RingConsensus, "_reported", property(lambda register: register.vote)),
        patch.object(DiskRecovery, "unsaved_for_target", _always(0)),
    ):
        yield


@contextmanager
def no_ceiling() -> Iterator[None]:
    """After a crash, clocks continue from the last reading that was saved."""
    load = DiskRecovery.load

    def without(recovery):
        recovery._ledger.found.replay.ceiling = 0
        load(recovery)

    with patch.object(DiskRecovery, "load", without):
        yield


@contextmanager
def everyone_has_to_be_back() -> Iterator[None]:
    """A restarted node does not know its votes on the ring, so it waits for all other nodes."""
    with patch.object(RingConsensus, "vote_row", lambda _: ()):
        yield


@contextmanager
def one_clock_expires_values() -> Iterator[None]:
    """A node drops expired values as it loads them, by the clock of its machine alone."""
    load = DiskRecovery.load

    def expiring(recovery):
        load(recovery)
        recovery._replicas.table.expire(recovery._settings.boot >> COUNTER_BITS, 1 << 30)

    with patch.object(DiskRecovery, "load", expiring):
        yield


@contextmanager
def late_disks_keep_their_writes() -> Iterator[None]:
    """A node that returns keeps the writes that the others have gone on without."""
    with patch.object(LoadedReplicas, "superseded_at", lambda *_: 0):
        yield


@contextmanager
def loaded_replicas_are_given_at_once() -> Iterator[None]:
    """A node gives pages from its disk before it has heard whether that is out of date."""
    with (
        patch.object(DiskRecovery, "may_give", lambda *_: True),
        patch.object(LoadedReplicas, "is_held_back", lambda *_: False),
    ):
        yield


@contextmanager
def every_boot_has_to_be_saved() -> Iterator[None]:
    """A journal counts as out of date if its disk was full for a whole boot."""
    note = KnownBoots.note

    def proven(boots, node, boot):
        note(boots, node, boot)
        boots.journals.note_floor(node, JournalPosition(boot, 0))

    with patch.object(KnownBoots, "note", proven):
        yield


@contextmanager
def failed_writes_keep_their_room() -> Iterator[None]:
    """What a full disk has taken of a write stays there, so the disk stays full."""

    async def give_up(journal, ctx, error):
        journal._on_failure(ctx, error)

    with patch.object(Journal, "_give_up", give_up):
        yield


@contextmanager
def nothing_is_synced() -> Iterator[None]:
    """The journal writes its files, and leaves it to the system when they reach the disk."""

    async def sync(disk, _number, _start=0):
        await disk._wait()

    with patch.object(MemoryFiles, "sync", sync):
        yield


@contextmanager
def heads_are_not_synced() -> Iterator[None]:
    """A segment's head is left to the later appends, whose syncs cover only their own bytes."""
    create = MemoryFiles.create

    async def create_unsynced(disk, number, content):
        await create(disk, number, content)
        if number in disk._files:
            disk._files[number].synced = 0

    with patch.object(MemoryFiles, "create", create_unsynced):
        yield


@contextmanager
def appends_end_early() -> Iterator[None]:
    """An append counts as durable once it has begun, so replies do not wait for its end."""

    async def ended(appender):
        if (before := vars(appender).pop("under_way", None)) is not None:
            await appender._files.append(before.number, before.content)
            await appender._files.sync(before.number, before.at)
        appender.under_way = await appender._appends.receive()
        return 0.0

    with patch.object(_MemoryAppender, "ended", ended):
        yield


@contextmanager
def owners_answer_unsaved() -> Iterator[None]:
    """Owners answer a coordinator before the keys are on their disks."""
    with patch.object(HeldReplies, "hold_answer", lambda *_: False):
        yield


@contextmanager
def own_replicas_count_unsaved() -> Iterator[None]:
    """A coordinator counts its own replica before the keys are on its disk."""
    with patch.object(HeldReplies, "hold_own", lambda *_: False):
        yield


@contextmanager
def direct_replies_are_unsaved() -> Iterator[None]:
    """Owners answer a client on the direct path before the keys are on their disks."""
    with patch.object(HeldReplies, "hold_direct", lambda *_: False):
        yield


@contextmanager
def copies_trust_their_disks() -> Iterator[None]:
    """A node uses the cluster ids and addresses on its disk, wherever that was written."""
    with patch.object(NodePlace, "continues", return_value=True):
        yield
