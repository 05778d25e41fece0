"""A seeded model of the shared near cache, using the real store, table, log and poll handler.

Operations are generators that yield wherever a message is in flight. Workers can also be stopped or
killed inside the table while they hold its locks. Completed operations are the oracle.
"""

import random
from contextlib import suppress
from math import inf

import attrs
import pytest

from cluster.client.near import shared_store
from cluster.client.near.shared_store import SharedStore
from cluster.client.near.shared_table import PlainMemory, SharedTable
from cluster.core.replicator.requests.polls import answer_poll
from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage import change_log
from cluster.core.storage.clock import LOWEST_BALLOT
from cluster.core.storage.record import make, tombstone
from cluster.core.storage.table import RecordTable

AGE = 60
STEPS = 1500
PARTITIONS = 256
KEYS = (b"plain", b"register")
NODES = ("n1", "n2", "n3")


def members(*names):
    return tuple(RingMember(name, f"{name}:1") for name in names)


VIEW = RingView(epoch=1, members=members(*NODES), virtual_nodes=PARTITIONS, replication_factor=3)


class StaleReadError(AssertionError):
    pass


class KilledError(Exception):
    pass


class Node:
    def __init__(self, name, boot=1, *, votes=True):
        self.name, self.boot, self.votes = name, boot, votes
        self.table = RecordTable(PARTITIONS)

    def answer(self, poll, view=VIEW):
        return answer_poll(
            poll, self.table, view, node=self.name, boot=self.boot, wall_ms=1,
            non_voting_in=self.non_voting_in,
        )  # fmt: skip

    def non_voting_in(self, _keys):
        return not self.votes


class InterruptedTable(SharedTable):
    def __init__(self, world):
        super().__init__(world.memory, world.rng)
        self.world = world

    def update(self, hashed, change):
        def interrupted(*arguments):
            self.world.interrupt()
            return change(*arguments)

        self.world.interrupt()
        return super().update(hashed, interrupted)


class World:
    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.now = self.confirmed_hits = 0
        self.memory = PlainMemory(0)
        self.workers = [SharedStore(InterruptedTable(self), rng) for _ in range(3)]
        self.nodes = {name: Node(name) for name in NODES}
        self.unreachable = None
        self.is_stopped = False
        self.tasks = []
        self.required = {key: [] for key in KEYS}
        """Records, each with the time from which no read may return anything older."""
        self.kinds = (self.poll, self.read, self.local_write, self.write, self.fault)
        self.weights = [8, *(rng.choice((0.3, 1, 4)) for _ in self.kinds[1:])]

    def run(self, steps):
        for _ in range(steps):
            self.now += 1
            if self.rng.random() < 1 / (1 + len(self.tasks)):
                (kind,) = self.rng.choices(self.kinds, self.weights)
                self.tasks.append(kind(self.rng.choice(self.workers), self.rng.choice(KEYS)))
            task = self.tasks.pop(self.rng.randrange(len(self.tasks)))
            with suppress(StopIteration, KilledError):
                next(task)
                self.tasks.append(task)
            self.check(self.rng.choice(self.workers), self.rng.choice(KEYS))
        return self

    def check(self, worker, key):
        found = worker.get(key, VIEW, self.now - AGE, self.now)
        if found is None:
            return
        record, _ = found
        if any(at <= self.now and newer > record for at, newer in self.required[key]):
            raise StaleReadError(key, self.now)
        later = [(at, newer) for at, newer in self.required[key] if newer > record]
        self.required[key] = [(self.now, record), *later]
        self.confirmed_hits += found[1] % 1 > 0

    def interrupt(self):
        chance = self.rng.random()
        if chance < 0.02:
            raise KilledError
        if chance < 0.06 and not self.is_stopped:
            self.is_stopped = True
            self.run(self.rng.randrange(2 * AGE))
            self.is_stopped = False

    def delay(self):
        yield from range(self.rng.choice((1, 1, 1, 8)))

    def quorum(self, visit):
        """Visit two voting replicas; fail if one of them restarts meanwhile."""
        chosen = self.rng.sample([node for node in self.nodes.values() if node.votes], 2)
        answers = []
        for node in chosen:
            yield from self.delay()
            answers.append(visit(node.table))
        if any(self.nodes[node.name] is not node for node in chosen):
            raise KilledError
        return answers

    def write(self, _worker, key):
        stamp = (self.now << 80).to_bytes(16)
        if key == b"register":
            stamp = LOWEST_BALLOT[:1] + stamp[1:]
        size = self.rng.choice((0, 1, 300))
        record = make(stamp, b"\x01" * size) if size else tombstone(stamp)
        yield from self.quorum(lambda table: table.apply(key, record))
        self.required[key].append((self.now + AGE, record))
        return record

    def fetch(self, key):
        answers = yield from self.quorum(lambda table: table.get(key) or b"")
        if min(answers) != max(answers):
            yield from self.quorum(lambda table: table.apply(key, max(answers)))
        return max(answers)

    def through(self, worker, key, operation):
        ticket, sent_at = worker.ticket(key), self.now
        record = yield from operation
        yield from self.delay()
        worker.note(key, record, ticket, sent_at, inf)
        self.required[key].append((self.now, record))

    def read(self, worker, key):
        return self.through(worker, key, self.fetch(key))

    def local_write(self, worker, key):
        return self.through(worker, key, self.write(worker, key))

    def poll(self, worker, key):
        plan = worker.plan(VIEW, [key], self.now - 0.5)  # the fraction marks confirmed hits
        yield
        reached = [name for name in NODES if name != self.unreachable]
        self.rng.shuffle(reached)
        for names in (reached[:2], reached[2:]):  # the majority first, and then the rest
            replies = {name: self.nodes[name].answer(plan.polls[name]) for name in names}
            yield from self.delay()
            worker.apply(plan, replies)

    def fault(self, _worker, key):
        name = self.rng.choice(NODES)
        match self.rng.randrange(4):
            case 0:
                self.unreachable = self.rng.choice((name, None))
            case 1:  # other keys fill the log
                for node in self.nodes.values():
                    for _ in range(self.rng.randrange(12)):
                        node.table.apply(b"other", tombstone(b"\x01" * 16))
            case 2:  # repair
                if record := self.nodes[self.rng.choice(NODES)].table.get(key):
                    self.nodes[name].table.apply(key, record)
            case 3 if all(node.votes for node in self.nodes.values()):
                yield from self.restart(name)

    def restart(self, name):
        node = self.nodes[name] = Node(name, self.now, votes=False)
        for source in self.nodes.values():
            for key in KEYS:
                if record := source.table.get(key):
                    node.table.apply(key, record)
            yield from range(15)
        node.votes = True


@pytest.fixture(autouse=True)
def _small_log(monkeypatch):
    monkeypatch.setattr(change_log, "KEYS_MAX", 16)
    monkeypatch.setattr(change_log, "POLL_KEYS_MAX", 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds",
    [1, pytest.param(15, marks=pytest.mark.swarm), pytest.param(500, marks=pytest.mark.nightly)],
)
def test_no_read_is_stale(seeds):
    assert sum(World(seed).run(STEPS).confirmed_hits for seed in range(seeds)) > 20 * seeds


def changed_reply(**fields):
    return Node, "answer", lambda real: lambda *given: attrs.evolve(real(*given), **fields)


def ignore_gaps(real):
    return lambda log, position: real(log, position) or [b"other"] * (log.end - position)


def trust_any_majority(real):
    def confirmed_at(cursors, hashed, runs):
        everyone = b"".join(each.run for each in cursors.by_node.values())
        return real(cursors, hashed, everyone if len(runs) >= 16 else runs)

    return confirmed_at


def count_from_the_reply(real):
    def apply(store, plan, replies):
        return real(store, attrs.evolve(plan, sent_at=store._table.world.now), replies)

    return apply


def ignore_concurrent_results(real):
    return lambda held, result, _ticket, current: real(held, result, current, current)


def ignore_fences(real):
    return lambda held, result, ticket, now: real(held, result, (now[0], ticket[1]), now)


BUGS = {
    "one confirmation is enough": (shared_store, "quorum", lambda _: lambda _owners: 1),
    "any majority renews": (shared_store._Cursors, "confirmed_at", trust_any_majority),
    "gaps are ignored": (change_log.ChangeLog, "since", ignore_gaps),
    "a partial reply renews": changed_reply(has_more=False),
    "recovering replicas confirm": (Node, "non_voting_in", lambda _: lambda *_: False),
    "age counts from the reply": (SharedStore, "apply", count_from_the_reply),
    "the last result wins": (shared_store, "_merge", ignore_concurrent_results),
    "fences are ignored": (shared_store, "_merge", ignore_fences),
    "a busy lock drops the write": (SharedTable, "invalidate", lambda _: lambda *_: None),
}


@pytest.mark.nightly
@pytest.mark.parametrize("bug", BUGS)
def test_the_model_finds_a_planted_bug(bug, monkeypatch):
    owner, name, spoil = BUGS[bug]
    monkeypatch.setattr(owner, name, spoil(getattr(owner, name)))
    with pytest.raises(StaleReadError):
        all(World(seed).run(STEPS) for seed in range(200))


def poll_and_get(store, view, nodes, now):
    plan = store.plan(view, [], now)
    store.apply(plan, {node.name: node.answer(plan.polls[node.name], view) for node in nodes})
    return store.get(b"k", view, now - 1, now)


@pytest.fixture
def store():
    """Return a store which has read at time 0 that the key is absent."""
    store = SharedStore(SharedTable(PlainMemory(0), random.Random(1)), random.Random(2))
    store.note(b"k", b"", store.ticket(b"k"), 0, inf)
    return store


def test_a_ring_change_also_needs_a_majority_of_the_target_owners(store):
    n1, n2, n3, n4 = map(Node, (*NODES, "n4"))
    changing = RingView.of(begin(VIEW, members("n1", "n2", "n4")))
    assert poll_and_get(store, VIEW, [n1, n2, n3], 10) == (b"", 10)
    assert poll_and_get(store, changing, [n1, n3], 20) is None
    assert poll_and_get(store, changing, [n1, n3, n4], 30) == (b"", 30)


def test_a_replica_that_was_dropped_loses_its_confirmations(store):
    n1, n2 = Node("n1"), Node("n2")
    assert poll_and_get(store, VIEW, [n1, n2], 10) == (b"", 10)
    n2.table.drop(VIEW.partition_of(b"k"))
    assert poll_and_get(store, VIEW, [n1, n2], 20) is None


def test_other_permissions_cause_a_gap(store):
    node, poll = Node("n1"), store.plan(VIEW, [], 0).polls["n1"]
    poll.log = node.answer(poll).log
    assert not node.answer(poll).has_gap
    assert node.answer(attrs.evolve(poll, prefixes=[b"job:"])).has_gap
