"""Sets, deletes and reads at QUORUM have one order: a value that was replaced does not come back.

Random requests under loss, delay, repetition and clocks that differ, with messages held back in one
direction only: then other clients read and replace a value before its writer has been answered.
"""

import math

import attrs
import pytest

from chaos.checkers.linearizable.linear_search import SearchVerdict, search
from chaos.checkers.linearizable.steps import Need, SearchStep
from cluster.core.messages.operations import FailureCode, ReadReply, Refused
from cluster.core.owners.skipped_owners import LeftOutOwners
from cluster.core.replication import write_back
from cluster.core.replication.quorum import WriteRound
from cluster.core.storage import record as rec
from cluster.core.storage.overwritten import Overwritten
from tests.core.replication.coordination import Cluster

KEY = b"k"

AGE_MATTERS = 682
"""A seed with which a read gets an answer that is older than a completed write."""


@attrs.define
class Asked:
    """One request: the value that it writes or has read, and its times."""

    kind: str
    value: str | None
    began: float
    ended: float = math.inf
    is_known: bool = False


class History:
    """The requests and their answers, and whether one order explains them."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.asked = {}
        cluster.on_reply = self.on_reply

    def on_reply(self, reply):
        one = self.asked[reply.request_id]
        failure = reply if isinstance(reply, Refused) else next(iter(reply.failures), None)
        if failure is not None:
            if failure.code == FailureCode.UNAVAILABLE or one.kind == "read":
                del self.asked[reply.request_id]
            return
        one.ended, one.is_known = self.cluster.now, True
        if isinstance(reply, ReadReply):
            (record,) = reply.records
            one.value = rec.value_of(record).decode() if record and rec.value_of(record) else None

    def ask(self, kind, node, value=None):
        cluster = self.cluster
        request_id = next(cluster._requests)
        cluster._requests = iter(range(request_id, 1 << 40))
        self.asked[request_id] = Asked(kind, value, cluster.now)
        if kind == "write":
            cluster.write(node, {KEY: value.encode()})
        elif kind == "delete":
            cluster.delete(node, [KEY])
        else:
            cluster.read(node, [KEY])

    def verdict(self):
        steps = [
            SearchStep(one, one.began, one.ended, one.is_known, Need.IS, one.value)
            if one.kind == "read"
            else SearchStep(one, one.began, one.ended, one.is_known, writes=True, leaves=one.value)
            for one in self.asked.values()
            if one.is_known or one.kind != "read"
        ]
        return search(steps)


def suspect(cluster, pairs, before):
    """For each of these pairs, let the first node regard the second as unreachable, and no
    others.
    """
    for node, other in sorted(pairs - before):
        cluster.nodes[node].coordinator.peer_down(other)
        cluster.pump(cluster.nodes[node])
    for node, other in sorted(before - pairs):
        cluster.nodes[node].coordinator.peer_up(other, cluster.nodes[other].boot)
        cluster.pump(cluster.nodes[node])
    return pairs


def play(seed, steps=40, *, with_suspicions=False):
    cluster = Cluster(3, seed)
    rng, nodes, suspected = cluster.rng, list(cluster.nodes), set()
    for node in cluster.nodes.values():
        node.skew_ms = rng.randrange(-200, 200)
    history = History(cluster)
    for number in range(steps):
        if rng.random() < 0.3:
            pairs = [(a, b) for a in nodes for b in nodes if a != b]
            cluster.cut = set(rng.sample(pairs, rng.randrange(4)))
            cluster.drop, cluster.duplicate = rng.choice([0.0, 0.0, 0.3]), rng.choice([0.0, 0.3])
            cluster.delay_s = (0.001, rng.choice([0.002, 0.05, 0.5]))
            if with_suspicions:
                some = set(rng.sample(pairs, rng.randrange(3)))
                suspected = suspect(cluster, some, suspected)
        node, kind = rng.choice(nodes), rng.choice(["write", "delete", "read", "read", "read"])
        history.ask(kind, node, f"v{number}" if kind == "write" else None)
        cluster.run(rng.choice([0.0, 0.002, 0.01, 0.05, 0.3]))
    cluster.cut, cluster.drop = set(), 0.0
    suspect(cluster, set(), suspected)
    cluster.run(5.0)
    return history


@pytest.mark.swarm
@pytest.mark.parametrize("block", range(4))
def test_quorum_has_one_order(block):
    known = 0
    for seed in range(block * 50, block * 50 + 50):
        history = play(seed)
        assert history.verdict() is SearchVerdict.FOUND, f"seed {seed}"
        known += sum(one.is_known for one in history.asked.values())
    assert known > 1000, "too little succeeded"


@pytest.mark.swarm
def test_it_has_one_order_though_nodes_take_others_for_unreachable():
    for seed in (*range(100), AGE_MATTERS):
        history = play(seed, with_suspicions=True)
        assert history.verdict() is SearchVerdict.FOUND, f"seed {seed}"


def read_where_the_coordinator_reaches_nobody():
    """Write at n1, which cannot reach n3; read and delete at n3 before n2 refuses the write."""
    cluster = Cluster(3)
    history = History(cluster)
    history.ask("read", "n3")  # owners take turns: n1 answers the next read
    cluster.run(0.01)
    cluster.nodes["n1"].coordinator.peer_down("n3")
    cluster.nodes["n2"].skew_ms = 200
    cluster.cut = {("n2", "n1"), ("n2", "n3")}
    history.ask("write", "n2", "newer")
    cluster.run(0.01)
    cluster.cut, cluster.lag_s = set(), {"n2": 0.1}
    history.ask("write", "n1", "value")
    cluster.run(0.002)
    history.ask("read", "n3")
    cluster.run(0.01)
    history.ask("delete", "n3")
    cluster.run(1.0)
    history.ask("read", "n3")
    cluster.run(5.0)
    return history


def test_a_read_at_an_owner_that_a_write_left_out_keeps_one_order():
    assert read_where_the_coordinator_reaches_nobody().verdict() is SearchVerdict.FOUND


def test_a_value_comes_back_if_readers_do_not_hear_which_owners_a_write_left_out(monkeypatch):
    monkeypatch.setattr(LeftOutOwners, "told", lambda *_: [])
    assert read_where_the_coordinator_reaches_nobody().verdict() is SearchVerdict.NONE


def test_a_delete_is_lost_if_a_read_never_begins_again(monkeypatch):
    monkeypatch.setattr(write_back, "REREADS_MAX", 0)
    assert play(AGE_MATTERS, with_suspicions=True).verdict() is SearchVerdict.NONE


def test_a_value_comes_back_if_owners_forget_what_they_have_held(monkeypatch):
    monkeypatch.setattr(
        Overwritten, "refused_among", lambda _self, _keys, _records, higher, _, **_rest: higher
    )
    assert any(play(seed).verdict() is SearchVerdict.NONE for seed in range(50))


def test_a_write_is_lost_if_refusals_count_as_acks(monkeypatch):
    ack = WriteRound.ack
    monkeypatch.setattr(WriteRound, "ack", lambda self, node, boot, *_: ack(self, node, boot))
    assert any(play(seed).verdict() is SearchVerdict.NONE for seed in range(50))
