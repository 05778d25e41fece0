"""Keys keep one order while owners restart empty, regain votes, refuse, and the ring changes.

One node recovers at a time. It pulls each partition from all other current owners, which learn its
boot first. The others hear late which copies vote. With even seeds, answers come in parts.
"""

from contextlib import nullcontext
from itertools import permutations
from unittest.mock import patch

import attrs
import pytest

from chaos.checkers.linearizable.linear_search import SearchVerdict
from cluster.core.messages.operations import FailureCode, ReadReply, Refused
from cluster.core.owners.voting_copies import PulledFrom, VotingCopies, bits_of
from cluster.core.paxos.rounds import PaxosRounds
from cluster.core.replication.writes import WriteCoordinator
from cluster.core.requests.paxos_replica import PaxosReplica
from cluster.core.requests.replica import Replica
from cluster.core.ring import decisions
from cluster.core.transfer.recovery import Recovery
from cluster.core.values import new_boot_id
from tests.core.paxos.checked_registers import CHAINS, COUNTERS, Checker, check_sums, step
from tests.core.replication.changing_ring import REQUESTS, WRITES, ChangingCluster
from tests.core.replication.coordination import view_of
from tests.core.requests.test_one_order_at_quorum import Asked, History

KEYS = [b"a", b"b", b"c"]
USED = sum({1 << view_of(3).partition_of(key) for key in (*KEYS, *COUNTERS, *CHAINS)})
"""The partitions of all keys, as a bitmap. The others stay empty, and vote at once."""


class TroubledCluster(ChangingCluster):
    """Four nodes; each seed has its own mixture of troubles."""

    def __init__(self, seed):
        self.settings = {"reply_bytes_max": 10_000 if seed % 2 else 100}
        self.voting, self.recovery, self.heard, self.slow, self.busy = {}, {}, {}, {}, {}
        super().__init__(4, seed)
        skew_ms = self.rng.choice([2, 200])
        for name, node in self.nodes.items():
            node.skew_ms = self.rng.randrange(-skew_ms, skew_ms)
            self.voting[name].set_votes(USED, votes=True)
            node.coordinator.set_warming(name, 0)
        self.changes, self.restarts = self.rng.choice([0, 1, 1]), self.rng.choice([0.3, 0.9])
        self.refusals, self.pace_s = self.rng.choice([0, 0.7]), self.rng.choice([0.003, 0.01, 0.04])

    def start(self, name, boot, skew_ms=0):
        node = super().start(name, boot, skew_ms)
        self.voting[name] = voting = VotingCopies(name, self.view.virtual_nodes)
        self.recovery[name] = Recovery(voting, node.coordinator)
        self.enter(node, self.view)
        node.replica = Replica(node.coordinator.context, voting)
        node.registers = PaxosReplica(
            node.coordinator.context, node.coordinator.acceptor, node.replica
        )
        return node

    def adopt(self, node, view):
        if view.epoch > node.coordinator.view.epoch and self.nodes[node.id] is node:
            node.coordinator.set_view(view)
            self.enter(node, view)
            self.pump(node)

    def enter(self, node, view):
        self.recovery[node.id].enter_ring(view, {})
        self.heard[node.id] = {}
        self.voting[node.id].set_votes(~USED, votes=True)
        node.coordinator.set_warming(node.id, self.voting[node.id].recovering_bits)

    def lacks(self, name):
        return USED & (self.voting[name].recovering_bits | self.voting[name].unsynced)

    def deliver(self, source, target, frame):
        message, refusing = frame[1], nullcontext()
        if isinstance(message, REQUESTS) and self.rng.random() < self.busy.get(target, 0):
            is_full = isinstance(message, WRITES) and self.rng.random() < 0.5
            code = FailureCode.FULL if is_full else FailureCode.OVERLOADED
            refusing = patch.object(self.nodes[target].replica, "refusal", lambda **_: code)
        with refusing:
            super().deliver(source, target, frame)

    def send(self, source, target, message):
        self.lag_s = {source.id: self.slow.get((source.id, target), 0.0)}
        super().send(source, target, message)

    def pull_one(self, node):
        """Pull one incomplete partition from one owner; its copy votes after the last of them."""
        voting, view = self.voting[node.id], node.coordinator.view
        partition = self.rng.choice([*bits_of(self.lacks(node.id))])
        heard = self.heard[node.id].setdefault(partition, {})
        others = [name for name in view.table.rows[partition] if name != node.id]
        lacking = [n for n in others if n not in heard or heard[n].boot != self.nodes[n].boot]
        source = self.nodes[self.rng.choice(lacking)]
        self.adopt(source, view)
        if not self.is_up_to_date(node) or self.voting[source.id].is_non_voting(partition):
            return
        voting.accept_writes(source.id)
        node.coordinator.routes.closed = voting.refusing_bits
        for key, record in source.table.partition(partition).items():
            node.clock.observe(source.clock.last, self.wall_ms(node))
            node.table.apply(key, record)
        promised = source.coordinator.acceptor.promised_in({partition}).get(partition, ())
        node.coordinator.acceptor.recover(promised, ())
        heard[source.id] = PulledFrom(source.boot, warming=False)
        if len(lacking) == 1:
            assert self.recovery[node.id].try_complete([(partition, heard)]).whole
        self.pump(node)

    def upkeep(self):
        """Let one node pull, adopt the ring, or hear which copies of another one vote."""
        lacking = [*filter(self.lacks, self.nodes)]
        if lacking:
            self.pull_one(self.nodes[self.rng.choice(lacking)])
        node, other = self.rng.sample(list(self.nodes.values()), 2)
        self.adopt(node, self.view)
        bits = self.voting[other.id].recovering_bits
        if bits != node.coordinator.routes.warming_of(other.id):
            node.coordinator.set_warming(other.id, bits)
            self.pump(node)

    def run(self, seconds):
        for _ in range(min(20, int(seconds / self.pace_s + self.rng.random()))):
            self.at(self.now + self.rng.uniform(0, seconds), self.upkeep)
        super().run(seconds)

    def restart(self, name, forget=lambda _: None):
        if not any(each.recovering_bits for each in self.voting.values()):
            old = self.nodes[name]
            forget(name)
            boot = new_boot_id(self.wall_ms(old), self.rng, old.boot)
            self.meet(self.start(name, boot, old.skew_ms))
            for node in self.nodes.values():
                self.pump(node)

    def trouble(self):
        """Change the links, restart a node, or advance a ring change."""
        rng, names = self.rng, list(self.nodes)
        pairs = list(permutations(names, 2))
        self.cut = set(rng.sample(pairs, rng.randrange(5)))
        self.slow = {each: rng.choice([0.02, 0.1, 0.3]) for each in rng.sample(pairs, 4)}
        self.busy = {rng.choice(names): 0.7} if rng.random() < self.refusals else {}
        self.duplicate = rng.choice([0.0, 0.0, 0.3])
        if rng.random() < self.restarts:
            self.restart(rng.choice(self.view.members).id)
        if self.changes and all(map(self.is_up_to_date, self.nodes.values())):
            if not self.view.is_changing:
                self.begin(*rng.sample(range(1, 5), rng.choice([3, 3, 3, 4])))
            elif rng.random() < 0.3 and not any(map(self.lacks, names)):
                self.end(decisions.finish)

    def split(self, *side):
        pairs = permutations(self.nodes, 2)
        self.cut = {(a, b) for a, b in pairs if (a in side) != (b in side)}

    def mend(self):
        self.cut, self.slow, self.busy = set(), {}, {}
        for node in self.nodes.values():
            self.adopt(node, self.view)
        while any(map(self.lacks, self.nodes)):
            self.run(0.1)
        for node in self.nodes.values():
            for name in self.nodes:
                node.coordinator.set_warming(name, 0)
            self.pump(node)
        self.run(4.0)


def tell_by_key(histories, keys, reply):
    for at, key in enumerate(keys):
        part = reply
        if not isinstance(reply, Refused):
            part = attrs.evolve(part, failures=[f for f in reply.failures if f.index == at])
        if isinstance(reply, ReadReply):
            part = attrs.evolve(part, records=reply.records[at : at + 1])
        histories[key].on_reply(part)


def play_quorum(seed):
    """Set, delete and read batches of keys; each key has a history of its own."""
    cluster = TroubledCluster(seed)
    rng, histories, batches = cluster.rng, {key: History(cluster) for key in KEYS}, {}

    def ask(kind, keys):
        number = len(batches) + 1
        node, value = rng.choice(list(cluster.nodes)), f"v{number}" if kind == "write" else None
        batches[number] = keys
        for key in keys:
            histories[key].asked[number] = Asked(kind, value, cluster.now)
        if value:
            cluster.write(node, dict.fromkeys(keys, value.encode()))
        else:
            getattr(cluster, kind)(node, keys)

    cluster.on_reply = lambda reply: tell_by_key(histories, batches[reply.request_id], reply)
    for _ in range(3):
        cluster.trouble()
        for _ in range(8):
            kind = rng.choice(["write", "write", "delete", "read", "read"])
            ask(kind, rng.sample(KEYS, rng.choice([1, 2, 3, 3])))
            cluster.run(rng.choice([0.0, 0.003, 0.003, 0.01, 0.03]))
        for pause_s in (0.1, 0.2, 0.4):
            if rng.random() < 0.6:
                cluster.trouble()
            cluster.run(pause_s)
            ask("read", KEYS)
    cluster.mend()
    ask("read", KEYS)
    cluster.run(0.1)
    for key, history in histories.items():
        assert history.verdict() is SearchVerdict.FOUND, f"seed {seed}: no order for {key!r}"
    return sum(one.is_known for each in histories.values() for one in each.asked.values())


def play_registers(seed):
    """In a ring change, an owner misses writes, and then reaches only one that has restarted."""
    cluster = TroubledCluster(seed)
    checker = Checker(cluster)
    rng = cluster.rng
    cluster.changes, cluster.restarts = True, 0
    for _ in range(2):
        cluster.trouble()
        cluster.slow = {}
        owners = [each.id for each in cluster.view.members]
        staying = [each.id for each in cluster.view.target if each.id in owners]
        behind, empty = rng.sample(staying or owners, 2)
        for side in ((), (behind,), (behind, empty)):
            cluster.split(*side)
            if empty in side:
                cluster.restart(empty, checker.forget)
            for _ in range(6):
                step(cluster, checker)
            cluster.run(rng.choice([0.1, 0.3, 0.7]))
    cluster.mend()
    assert not checker.open, "every request is answered"
    check_sums(cluster, checker)
    return checker.counts["done"] + checker.counts["read"]


@pytest.mark.parametrize(("play", "least"), [(play_quorum, 500), (play_registers, 300)])
def test_keys_keep_one_order(play, least):
    assert sum(map(play, (*range(12, 21), 28, 171, 1321))) > least, "too little succeeded"


@pytest.mark.parametrize("seed", [2, 21, 25, 119, 243, 291, 318, 339])
def test_keys_keep_one_order_in_seeds_that_have_found_bugs(seed):
    play_quorum(seed)


def test_there_is_no_order_if_the_votes_of_earlier_boots_are_forgotten(monkeypatch):
    monkeypatch.setattr(WriteCoordinator, "_ran_before", lambda *_: True)
    with pytest.raises(AssertionError, match="no order"):
        play_quorum(21)


def test_an_increment_is_lost_if_the_round_says_which_answers_had_no_vote(monkeypatch):
    go_on = PaxosRounds._go_on

    def with_marks_of_round(self, round_, **options):
        for at in round_.current():
            round_.proposals[at].late = round_.late
        go_on(self, round_, **options)

    monkeypatch.setattr(PaxosRounds, "_go_on", with_marks_of_round)
    with pytest.raises(AssertionError, match="two increments"):
        play_registers(16)
