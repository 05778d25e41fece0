"""Properties of one node's rules for rings. The explorer plays several nodes together.

Each letter of a text such as "abc" is the id of a node.
"""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.ring.decisions import begin, cancel
from cluster.core.ring.messages import RingAccepted, RingPromise
from cluster.core.ring_keeper.effects import PublishRing, RingNews
from cluster.core.ring_keeper.founding import StartPlan
from cluster.core.ring_keeper.ring_agreement import READY_S, ChangeRefusedError, PeerVote
from cluster.core.ring_keeper.ring_consensus import NO_BALLOT, RingConsensus, is_majority
from cluster.core.ring_keeper.ring_machine import RingMachine
from tests.core.ring_keeper.register_model import founded, member

BOOT = 1
MEMBERS = st.sampled_from(["a", "ab", "abc", "abcd", "abcde"])
PEERS = st.sets(st.sampled_from("bcdef"))
FEW = settings(max_examples=40)


class Founder:
    """The node `a`, which has founded a ring of these members, and reaches these peers."""

    def __init__(self, members, peers=()):
        self.now = 0.0
        self.ring = founded(members)
        self.core = RingMachine(
            member("a"),
            StartPlan(),
            RingConsensus("a", BOOT),
            lambda: self.now,
            random.Random(0),
            partitions=self.ring.virtual_nodes,
            replication_factor=self.ring.replication_factor,
        )
        self.core.start(member("a").address)
        self.core.on_news("a", RingNews(self.ring, [("a", BOOT)]))
        for peer in sorted(peers):
            self.core.on_peer_up(peer, BOOT)
        self.core.take_effects()

    def propose(self):
        self.core.agreement.request_change(self.ring.epoch, [member("f")])

    def hear_votes_of(self, voters):
        about = self.ring.epoch, self.ring.digest
        ballot = self.core.consensus.proposal.ballot
        promise = RingPromise(
            *about, asker=BOOT, boot=BOOT, votes=True, promised=ballot, ballot=NO_BALLOT, ring=[]
        )
        for answer in (promise, RingAccepted(*about, BOOT, ballot, against=NO_BALLOT)):
            for voter in sorted(voters):
                self.core.on_vote(PeerVote(voter, BOOT, answer))

    def published(self):
        return [each.view.spec for each in self.core.take_effects() if type(each) is PublishRing]


def later_rings(members):
    """Return the next three rings: a change, its cancellation, and another change."""
    changing = begin(founded(members), [member("a")])
    return [changing, cancel(changing), begin(cancel(changing), [member("b")])]


@pytest.mark.slow
@FEW
@given(st.permutations(2 * later_rings("abc") + later_rings("abd")))
def test_in_any_order_only_ever_later_rings_of_its_own_cluster_are_adopted(heard):
    node = Founder("abc")
    for ring in heard:
        node.core.on_news("b", RingNews(ring))
    own, adopted = later_rings("abc"), node.published()
    assert adopted == [ring for ring in own if ring in adopted]
    assert adopted[-1] == own[-1]


@FEW
@given(MEMBERS, PEERS)
def test_two_sides_of_a_cut_never_both_have_a_majority_whoever_joins(members, side):
    ring = begin(founded(members), map(member, "def"))
    assert not (is_majority(ring, side) and is_majority(ring, set("abcdef") - side))


@pytest.mark.slow
@FEW
@given(MEMBERS, PEERS)
def test_a_change_is_proposed_only_if_most_members_are_reachable(members, peers):
    node = Founder(members, peers)
    if len({"a", *peers} & set(members)) > len(members) / 2:
        node.propose()
        assert node.core.take_effects()
    else:
        with pytest.raises(ChangeRefusedError, match="not a majority"):
            node.propose()
        assert not node.core.take_effects()


@pytest.mark.slow
@FEW
@given(PEERS)
def test_a_ring_is_adopted_once_all_reachable_members_accept_or_most_and_time_is_up(voters):
    node = Founder("abcde", peers="bcd")
    node.propose()
    node.hear_votes_of(voters)
    adopted = node.published()
    assert bool(adopted) == (voters >= set("bcd"))
    node.now += READY_S
    node.core.agreement.tick()
    adopted += node.published()
    assert bool(adopted) == (len(voters & set("bcde")) >= 2), "with a, three of five"
