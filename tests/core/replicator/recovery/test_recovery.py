"""Reports of peers about recovering partitions and boots: implausible ones change nothing."""

import itertools

import pytest

from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.replay import Replay
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.membership.peer_directory import BOOT_SLACK_MS
from cluster.core.messages.operations import Origin
from cluster.core.messages.transfer import TransferReply, WarmBits, WarmBitsHeard
from cluster.core.owners import voting_replicas
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.recovery import page_receiver
from cluster.core.replicator.recovery.recovery import Recovery
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import MEMBERS_MAX, RingMember, RingSpec
from cluster.core.storage.clock import HybridClock, ballot, stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.record import make
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, partition_of
from tests.core.replicator.replication.coordination import view_of

MERGED = ""
"""What `merge` returns in place of the reason for a refusal."""
WALL_MS = 1_700_000_000_000
PARTITIONS = 256


def boot_at(wall_ms):
    return wall_ms << COUNTER_BITS


class World:
    """The node n1 of a ring, which gets messages from n2."""

    def __init__(self, nodes=3, table=None, *, has_disk=False):
        ids = itertools.count(1)
        settings, clock = Settings(node_id="n1", boot=boot_at(WALL_MS)), HybridClock(500)
        table = RecordTable(PARTITIONS) if table is None else table
        self.coordinator = Coordinator(settings, clock, table, lambda: next(ids))
        self.coordinator.set_view(view_of(nodes))
        self.coordinator.time.wall_ms = WALL_MS
        self.routes = self.coordinator.routes
        voting = VotingReplicas("n1", PARTITIONS)
        ledger = JournalLedger(FoundJournal(Replay(PARTITIONS)), table, clock) if has_disk else None
        self.recovery = Recovery(voting, self.coordinator, ledger)
        self.boot = boot_at(WALL_MS - 1000)

    def hear(self, bits=b"", boots=(), version=1):
        """Let n2 report its recovering partitions and known boots; return n1's confirmations."""
        self.coordinator.learn_boot("n2", self.boot)
        message = WarmBits(version, bits, list(boots))
        return self.recovery.on_bits("n2", self.boot, message)

    def tell(self):
        """Return the due reports, as the replicator sends them after each batch of messages."""
        if self.recovery.announcer.has_news:
            self.recovery.announcer.refresh()
        return self.recovery.announcer.due()


def test_news_of_a_life_that_is_over_are_not_confirmed():
    """The next boot numbers its reports from 1 again, and would take the confirmation as its
    own.
    """
    world = World()
    world.hear(b"\x01")
    world.coordinator.learn_boot("n2", world.boot + 1)
    assert world.hear(version=4) == [], "a late one"
    assert world.routes.recovering_of("n2") == (1 << PARTITIONS) - 1


def test_bits_of_all_partitions_are_taken_and_confirmed():
    world = World()
    assert world.hear(b"\xff" * (PARTITIONS // 8)) == [WarmBitsHeard(1)]
    assert world.routes.recovering_of("n2") == (1 << PARTITIONS) - 1
    assert world.recovery.counters.warm_bits_refused == 0


@pytest.mark.parametrize("size", [PARTITIONS // 8 + 1, 1 << 20])
def test_bits_of_partitions_that_there_are_not_are_refused_and_counted(size):
    world = World()
    assert world.hear(b"\xff" * size) == []
    assert world.routes.recovering_of("n2") == 0
    assert world.recovery.counters.warm_bits_refused == 1
    assert world.hear(b"\x01") == [WarmBitsHeard(1)], "the next one is heard all the same"


def test_the_work_for_a_bitmap_grows_as_its_length_not_as_its_square(monkeypatch):
    """The test counts instead of timing: no number as long as the bitmap may be made for each
    bit.
    """
    looked = []

    class Table(list):
        def __getitem__(self, byte):
            looked.append(byte)
            return super().__getitem__(byte)

    monkeypatch.setattr(voting_replicas, "_BITS_OF_BYTE", Table(voting_replicas._BITS_OF_BYTE))
    size = 1 << 14
    assert sum(1 for _ in voting_replicas.bits_of((1 << 8 * size) - 1)) == 8 * size
    assert len(looked) == size


# --------------------------------------------------------------------------- boot_gossip

LATEST_PLAUSIBLE = boot_at(WALL_MS + 500 + BOOT_SLACK_MS)
TOO_LATE = boot_at(WALL_MS + 500 + BOOT_SLACK_MS + 1)
REAL = boot_at(WALL_MS + 5)


def test_a_boot_that_is_far_ahead_silences_nobody_and_is_not_passed_on():
    world = World()
    world.coordinator.learn_boot("n3", REAL)
    assert world.hear(boots=[("n3", boot_at(WALL_MS + 365 * 86_400_000))]) == []
    assert world.routes.is_current("n3", REAL)
    assert ("n3", REAL) in world.routes.boots()
    assert world.routes.recovering_of("n3") == 0
    assert world.coordinator.counters.boots_refused == 1


@pytest.mark.parametrize(
    ("boot", "believed"), [(REAL, True), (LATEST_PLAUSIBLE, True), (TOO_LATE, False)]
)
def test_boots_are_believed_up_to_a_bound_and_the_others_of_the_message_all_the_same(
    boot, believed
):
    world = World()
    assert world.hear(boots=[("n3", boot), ("n1", TOO_LATE), ("n2", TOO_LATE)]) == (
        [WarmBitsHeard(1)] if believed else []
    )
    assert world.routes.known_boot("n3") == (boot if believed else 0)
    assert world.routes.known_boot("n2") == TOO_LATE, "of itself it may say what it likes"
    assert world.coordinator.counters.boots_refused == (not believed)


def test_a_peer_may_report_an_implausible_boot_that_is_already_known():
    world = World()
    world.coordinator.learn_boot("n3", TOO_LATE)
    assert world.hear(boots=[("n3", TOO_LATE)]) == [WarmBitsHeard(1)]


def test_bits_count_though_boots_are_not_believed_and_are_confirmed_once_they_are():
    world = World()
    assert world.hear(b"\x05", [("n3", TOO_LATE)]) == []
    assert world.routes.recovering_of("n2") == 5
    world.coordinator.learn_boot("n3", TOO_LATE)
    assert world.hear(b"\x05", [("n3", TOO_LATE)]) == [WarmBitsHeard(1)]


def test_a_page_that_names_such_a_boot_is_not_merged_and_says_why():
    world = World()
    key, record = b"k", make(stamp(1, 0), b"\x01v")

    def merge(boot):
        page = TransferReply(1, world.boot, 1, b"", [key], [record], b"", [("n3", boot)])
        return world.recovery.receiver.merge("n2", page)

    reason = merge(TOO_LATE)
    assert "names a boot of another node" in reason
    assert merge(LATEST_PLAUSIBLE) == MERGED


def test_names_are_limited_but_for_members_of_the_ring():
    world = World()
    many = [(f"x{number}", 1) for number in range(2 * MEMBERS_MAX)]
    assert world.hear(boots=many) == []
    assert world.routes.names == MEMBERS_MAX
    assert len(world.routes.boots()) == 1, "what is not in the ring is of no interest to others"
    assert world.coordinator.counters.boots_refused == MEMBERS_MAX + 1, "n2 has a place already"
    assert world.hear(boots=[("n3", REAL), many[0], ("x0", 2)]) == [WarmBitsHeard(1)]
    assert world.routes.known_boot("x0") == 2


def test_a_page_brings_the_boots_that_its_source_knows():
    """Otherwise an ack of this node might not tell that another owner has lost its memory."""
    world = World()
    page = TransferReply(1, world.boot, 1, b"", [], [], b"", [("n3", REAL)])
    assert world.recovery.receiver.merge("n2", page) == MERGED
    assert world.routes.known_boot("n3") == REAL


def test_the_boot_of_a_node_is_news_from_when_it_is_a_member():
    """Without it, a peer might still count answers of an older boot of the new member."""
    world = World()
    world.recovery.enter_ring(view_of(3), {"n1": 1})
    world.recovery.announcer.peer_up("n2", world.boot)
    world.coordinator.learn_boot("n4", REAL)
    ((_, told),) = world.tell()
    world.recovery.announcer.on_heard("n2", world.boot, WarmBitsHeard(told.version))
    assert told.boots == []
    assert world.tell() == []

    world.coordinator.time.now = 1.0
    world.coordinator.set_view(view_of(4))
    world.recovery.enter_ring(view_of(4), {})
    assert world.recovery.announcer.unheard_boots("n2") == [("n4", REAL)]
    assert [message.boots for _, message in world.tell()] == [[("n4", REAL)]]


def test_a_sync_report_for_one_ring_does_not_count_for_the_next():
    """A report that is due may be sent just after the next ring was adopted: with that ring's epoch
    in the frame, but computed before its replicas were checked. The change would end at once.
    """
    world = World()
    ring = RingSpec(1, [RingMember("n2", "n2:7946")], PARTITIONS, 3)
    world.recovery.enter_ring(RingView.of(ring), {})
    world.recovery.announcer.peer_up("n2", world.boot)
    world.recovery.announcer.refresh()
    changing = RingView.of(begin(ring, [RingMember("n1", "n1:7946")]))
    world.coordinator.set_view(changing)
    world.recovery.enter_ring(changing, {})
    ((_, early),) = world.recovery.announcer.due()
    assert (early.unsynced, early.epoch) == (b"", 0)
    world.coordinator.time.now = 1.0
    ((_, told),) = world.tell()
    assert (int.from_bytes(told.unsynced, "little").bit_count(), told.epoch) == (PARTITIONS, 2)


# --------------------------------------------------------------------------- pages


def test_the_work_for_a_page_does_not_grow_with_what_came_of_its_partition(monkeypatch):
    """Counted, not timed, on a node that evicts, which records the received keys."""
    keys = [key for key in (b"%d" % each for each in range(100_000)) if partition_of(key, 56) == 7]
    record = make(stamp(1, 0), b"\x01v")
    world = World(table=EvictingTable(Popularity(1 << 10), PARTITIONS))
    looked = []
    monkeypatch.setattr(
        page_receiver,
        "partition_of",
        lambda key, shift: looked.append(key) or partition_of(key, shift),
    )
    for at in range(0, len(keys), 10):
        page = keys[at : at + 10]
        reply = TransferReply(1, world.boot, 0, b"", page, [record] * len(page), page[-1], [])
        assert world.recovery.receiver.merge("n2", reply) == MERGED
    assert len(looked) == len(keys) > 300


# --------------------------------------------------------------------------- promises

BALLOT = ballot(WALL_MS << COUNTER_BITS, 7)


def test_pulled_promises_and_retired_registers_block_older_writes():
    world = World()
    page = TransferReply(
        1,
        world.boot,
        1,
        b"",
        [],
        [],
        b"",
        [],
        promised=[(b"k", BALLOT)],
        given_up=[(b"old", BALLOT)],
    )
    assert world.recovery.receiver.merge("n2", page) == MERGED
    written = [make(stamp(1, 0), b"\x01v")] * 3
    lost = world.coordinator.replicas.promises.apply(
        [b"k", b"old", b"free"], written, Origin.CLIENT
    )
    assert lost == [(0, BALLOT), (1, BALLOT)]


@pytest.mark.parametrize("field", ["promised", "given_up"])
@pytest.mark.parametrize(
    ("key", "at"), [(b"", BALLOT), (b"k", b""), (b"k", BALLOT[1:]), (b"k", b"\x00" + BALLOT[1:])]
)
def test_a_page_whose_promises_make_no_sense_is_not_merged(field, key, at):
    world = World()
    page = TransferReply(
        1, world.boot, 1, b"", [], [], b"", [], **{field: [(b"a", BALLOT), (key, at)]}
    )
    assert world.recovery.receiver.merge("n2", page), "it returns the reason for the refusal"
    assert world.recovery.counters.transfer_records_invalid == 1
    assert world.coordinator.acceptor.promises == 0


# --------------------------------------------------------------------------- replicas from a disk

KEY = b"register"


@pytest.mark.parametrize("has_disk", [True, False])
@pytest.mark.parametrize("others_recover", [True, False])
def test_acceptors_that_restarted_together_refuse_ballots_from_before(has_disk, others_recover):
    """Their disks have the records that they accepted, but not their promises."""
    world = World(has_disk=has_disk)
    recovery, acceptor = world.recovery, world.coordinator.acceptor
    recovery.enter_ring(view_of(3), {})
    if has_disk:
        recovery.restored(is_whole=True)
    partition = partition_of(KEY, view_of(3).shift)
    heard = {name: PulledFrom(world.boot, recovering=others_recover) for name in ("n2", "n3")}
    assert recovery.try_complete([(partition, heard)]).whole == [partition]
    before, now = (ballot(ms << COUNTER_BITS, 1) for ms in (WALL_MS - 1, WALL_MS + 1))
    is_refused = has_disk and others_recover
    assert bool(acceptor.accept(KEY, make(before, b"\x01value"), b"")) is is_refused
    assert acceptor.accept(KEY, make(now, b"\x01value"), b"") == b""


def test_digests_of_replicas_from_a_disk_are_looked_up_before_others_are_asked():
    """`wanted` returns the partitions to recover, those to move, and those mostly held already."""
    world = World()
    world.recovery.enter_ring(view_of(3), {})
    everything = list(range(PARTITIONS))
    assert world.recovery.wanted() == (everything, [], [])
    world.recovery.restored(is_whole=True)
    assert world.recovery.wanted() == (everything, [], everything)
    world.recovery.restored(is_whole=False)
    assert world.recovery.wanted() == (everything, [], [])


def test_records_on_a_disk_of_partitions_that_the_ring_gives_to_others_are_dropped():
    world = World()
    table, view = world.coordinator.replicas.table, view_of(5)
    keys = [b"%d" % number for number in range(200)]
    table.apply_many(keys, [make(bytes(15) + b"\x01", b"\x01value")] * len(keys))
    world.recovery.enter_ring(view, {})
    world.recovery.restored(is_whole=True)
    own = [key for key in keys if "n1" in view.rows[partition_of(key, view.shift)]]
    assert 0 < len(own) < len(keys)
    assert [key for key in keys if table.get(key) is not None] == own
