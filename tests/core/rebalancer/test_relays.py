"""When n1, whose link to n3 is broken, asks n3 through n2."""

import itertools

import pytest

from cluster.core.messages.replicas import DiskReport
from cluster.core.messages.transfer import TransferReply
from cluster.core.rebalancer.pulls import Pulls
from cluster.core.rebalancer.source_queue import ASK_AGAIN_S
from cluster.core.types import fence_above
from tests.core.replicator.replication.coordination import view_of

BOOT = 2
PARTITION = 7
REACHES_ALL = DiskReport()
MISSES_N3 = DiskReport(absent=[("n3", BOOT, 0)])


def linked_to_n2(*, recovers=(PARTITION,), moves=(), owners=3):
    pulls = Pulls("n1", itertools.count(1).__next__, has_journal=True)
    pulls.set_wanted(view_of(owners, owners), recovers, moves)
    pulls.peer_up("n2", BOOT, now=0)
    return pulls


def pull_from(pulls, source, report, *, now):
    """Answer the request that is due for a source with an empty page, and merge that."""
    request = dict(pulls.requests(now))[source]
    page = TransferReply(request.request_id, BOOT, 1, b"", [], [], b"", [], disk=[report])
    assert pulls.on_reply(source, page, now)
    return pulls.merged(source, now, ok=True)


@pytest.fixture
def relayed():
    """The pulls after a page in which n2 has reported that it reaches n3."""
    pulls = linked_to_n2()
    pull_from(pulls, "n2", REACHES_ALL, now=0)
    assert pulls.relay_of("n3") == "n2"
    return pulls


def test_a_relayed_page_counts_as_one_of_its_source(relayed):
    (pulled,) = pull_from(relayed, "n3", REACHES_ALL, now=0)
    assert pulled.heard.keys() == {"n2", "n3"}


def test_a_node_that_no_source_reaches_is_not_asked():
    pulls = linked_to_n2()
    pull_from(pulls, "n2", MISSES_N3, now=0)
    assert pulls.requests(now=0) == []


def test_a_fenced_node_is_not_asked():
    pulls = linked_to_n2()
    pulls.learn_boot("n3", fence_above(BOOT))
    pull_from(pulls, "n2", REACHES_ALL, now=0)
    assert pulls.requests(now=0) == []


def test_a_ring_change_uses_no_relay():
    pulls = linked_to_n2(recovers=(), moves=(PARTITION,))
    pull_from(pulls, "n2", REACHES_ALL, now=1)
    assert pulls.requests(now=10) == []


def test_the_relay_is_asked_again_and_given_up_when_it_misses_the_source(relayed):
    assert [source for source, _ in relayed.requests(now=0)] == ["n3"]
    pull_from(relayed, "n2", MISSES_N3, now=ASK_AGAIN_S)
    assert relayed.relay_of("n3") is None


def test_a_source_is_lost_with_its_relay(relayed):
    relayed.peer_down("n2")
    assert relayed.requests(now=0) == []


def test_a_mended_link_replaces_the_relay(relayed):
    relayed.peer_up("n3", BOOT, now=0)
    assert relayed.relay_of("n3") is None
    assert [source for source, _ in relayed.requests(now=0)] == ["n3"]


def test_an_open_request_ends_when_all_replicas_vote(relayed):
    assert relayed.requests(now=0)
    relayed.stop_pulling([PARTITION])
    assert relayed.requests(now=10) == []
    assert relayed.wake_at is None


def test_another_relay_takes_over_the_open_request_if_no_page_comes():
    pulls = linked_to_n2(owners=4)
    pull_from(pulls, "n2", REACHES_ALL, now=0)
    request = dict(pulls.requests(now=0))["n3"]
    pulls.requests(now=10)
    pulls.peer_up("n4", BOOT, now=20)
    pull_from(pulls, "n4", REACHES_ALL, now=20)
    assert pulls.relay_of("n3") == "n4"
    assert dict(pulls.requests(now=30))["n3"] == request
