"""The parts of `Recovery`, each without the others."""

import itertools

import pytest

from cluster.core.messages.transfer import TransferRead, TransferReply, WarmBits, WarmBitsHeard
from cluster.core.owners.memory_sizes import MemorySizes
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas, VotingRule
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.recovery.announcer import Announcer
from cluster.core.replicator.recovery.awaited_rows import AwaitedRows
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.page_giver import PageGiver
from cluster.core.replicator.recovery.page_receiver import PageReceiver
from cluster.core.replicator.recovery.peer_news import HeardNews, PeerNews
from cluster.core.replicator.recovery.replica_judge import ReplicaJudge, ReplicaVerdict
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage.clock import HybridClock, stamp
from cluster.core.storage.record import make
from cluster.core.storage.table import RecordTable
from tests.core.replicator.replication.coordination import view_of

PARTITIONS = 256
VIEW = view_of(3)


@pytest.fixture
def coordinator():
    settings = Settings(node_id="n1", boot=1)
    table = RecordTable(PARTITIONS)
    coordinator = Coordinator(settings, HybridClock(500), table, itertools.count(1).__next__)
    coordinator.set_view(VIEW)
    coordinator.time.wall_ms = 1_700_000_000_000
    coordinator.learn_boot("n2", 1)
    return coordinator


@pytest.fixture
def voting():
    voting = VotingReplicas("n1", PARTITIONS)
    voting.enter_ring(VIEW, 1, {})
    return voting


def test_an_overtaken_announcement_is_confirmed_and_changes_no_route(coordinator):
    news = PeerNews(coordinator, RecoveryCounters())
    assert news.hear("n2", 1, WarmBits(2, b"\x01", [])).is_new
    assert news.hear("n2", 1, WarmBits(1, b"\x03", [])) == HeardNews(is_new=False, may_confirm=True)
    assert coordinator.routes.recovering_of("n2") == 1


def test_no_peer_counts_as_informed_between_a_change_and_the_refresh(voting, coordinator):
    rows = AwaitedRows("n1", voting, coordinator.replicas.table)
    announcer = Announcer(voting, coordinator, None, MemorySizes("n1", 0), rows, RecoveryCounters())
    announcer.peer_up("n2", 1)
    announcer.refresh()
    ((_, told),) = announcer.due()
    announcer.on_heard("n2", 1, WarmBitsHeard(told.version))
    announcer.refresh()
    assert announcer.informed == {"n2"}
    assert not announcer.has_news
    announcer.note_change()
    assert not announcer.informed
    assert announcer.has_news


def test_the_answer_of_a_source_that_has_restarted_gives_no_vote(voting, coordinator):
    judge = ReplicaJudge(voting, coordinator, None, RecoveryCounters())
    heard = dict.fromkeys(("n2", "n3"), PulledFrom(1, recovering=False))
    assert judge.decide(VIEW, [(0, heard)]) == [ReplicaVerdict(0, VotingRule.QUORUM)]
    coordinator.learn_boot("n2", 2)
    assert judge.decide(VIEW, [(1, heard)]) == [ReplicaVerdict(1, None)]


def test_a_possible_loss_is_kept_until_it_is_acknowledged(voting, coordinator):
    judge = ReplicaJudge(voting, coordinator, None, RecoveryCounters())
    heard = dict.fromkeys(("n2", "n3"), PulledFrom(1, recovering=True))
    judge.decide(VIEW, [(0, heard), (1, heard)])
    assert judge.acknowledge_loss().partitions == 2
    assert judge.loss is None


def test_a_page_of_an_earlier_epoch_is_not_merged(coordinator):
    receiver = PageReceiver(coordinator, RecoveryCounters())
    receiver.start_over(2)
    record = make(stamp(1, 1), b"\x01value")
    page = TransferReply(1, 1, 1, b"", [b"key"], [record], b"", [])
    assert receiver.merge("n2", page, epoch=1) == "it was asked for at epoch 1"
    assert coordinator.replicas.table.get(b"key") is None
    assert receiver.merge("n2", page, epoch=2) == "", "there is no reason to refuse it"
    assert coordinator.replicas.table.get(b"key") == record


def test_pages_and_refusals_are_counted_apart(voting, coordinator):
    counters = RecoveryCounters()
    giver = PageGiver(voting, coordinator, None, counters)
    request = TransferRead(1, [0], [], b"", 4096)
    assert giver.answer(request, same_ring=False).refused
    assert giver.answer(request, same_ring=True).done == 1
    assert counters == RecoveryCounters(transfer_pages_given=1, transfer_refused=1)
