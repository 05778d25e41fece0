"""Pulling partitions: pages, restarts and silence of sources, and what a source guarantees.

In a page, `done` counts the partitions that it completes, and `after` is the key at which the next
page goes on. The root of a partition is the digest of all its records.
"""

import itertools
import random

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.messages.operations import FailureCode
from cluster.core.messages.replicas import DiskReport, ReplicaState
from cluster.core.messages.transfer import TransferRead, TransferReply, is_set
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas, VotingRule, bits_of
from cluster.core.rebalancer.pulls import SOURCES_MAX, Pulls
from cluster.core.rebalancer.source_queue import ASK_AGAIN_S
from cluster.core.rebalancer.wanted import REPORT_AGAIN_S, WantedPartitions
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.recovery.disk_recovery import present_owner
from cluster.core.replicator.recovery.majority import MustWait, PresentOwner, decide
from cluster.core.replicator.recovery.source import (
    ROOTS_LOOKED_MAX,
    TransferSource,
    root_of,
    sums_of,
)
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import make, tombstone
from cluster.core.storage.table import RecordTable
from cluster.core.types import partition_of
from tests.core.anti_entropy.digests import fold
from tests.core.replicator.replication.coordination import view_of

PARTITIONS = 256
SHIFT = 56
"""Leaves the 8 bits of a key's hash that are its partition."""
OWN = "n1"


def record_of(text):
    return make(stamp(1, 0), b"\x01" + text)


class Source:
    """A peer to pull from: its table, and whether its replicas vote."""

    def __init__(self, node, view, boot=1, *, warm=True):
        self.node, self.boot, self.view = node, boot, view
        self.table = RecordTable(PARTITIONS)
        self.voting = VotingReplicas(node, PARTITIONS)
        self.voting.enter_ring(view, 1, {})
        if warm:
            self.warm()
        self.boots = [("n9", 9)]

    def warm(self):
        """Give all replicas their votes."""
        others = {f"n{each}": PulledFrom(1, recovering=False) for each in range(1, 10)}
        for partition in range(PARTITIONS):
            self.voting.try_complete(partition, others, lambda *_: True)

    def put(self, *texts):
        for text in texts:
            self.table.apply(text, record_of(text))

    def answer(self, request, *, same_ring=True):
        transfer = TransferSource(
            self.boot, self.table, self.voting, lambda: self.boots, lambda _: {}
        )
        return transfer.answer(request, same_ring=same_ring)


class World:
    """A node that pulls, and its sources; the test does the replicator's part."""

    def __init__(self, nodes=3, *, page_bytes=256 * 1024, replicas=3, sources_max=SOURCES_MAX):
        self.view = view_of(nodes, replicas)
        self.now = 10.0
        self.sources = {f"n{n}": Source(f"n{n}", self.view) for n in range(2, nodes + 1)}
        ids = itertools.count(1)
        self.pulls = Pulls(OWN, lambda: next(ids), page_bytes=page_bytes, sources_max=sources_max)
        self.voting = VotingReplicas(OWN, PARTITIONS)
        self.table = RecordTable(PARTITIONS)
        self.known_boots = {}
        self.completed_by = {}

    def begin(self, *nodes):
        """Want all own partitions, and connect to these sources; to all if none is named."""
        self.voting.enter_ring(self.view, 1, {})
        self.finish(self.pulls.set_wanted(self.view, [*bits_of(self.voting.recovering_bits)]))
        for node in nodes or self.sources:
            self.pulls.peer_up(node, self.sources[node].boot, self.now)

    def finish(self, pulled):
        for each in pulled:
            how = self.voting.try_complete(each.partition, each.heard, self.is_current)
            if how is not None:
                self.completed_by[each.partition] = how
                self.pulls.stop_pulling([each.partition])
        for node, boot in self.known_boots.items():
            self.pulls.learn_boot(node, boot)

    def is_current(self, node, boot):
        return self.known_boots.get(node, 0) <= boot

    def hear(self, node, reply):
        """Merge a page, look up the digests that the pulls want, and complete the replicas."""
        page = self.pulls.on_reply(node, reply, self.now)
        if page is not None:
            self.known_boots[node] = max(self.known_boots.get(node, 0), page.boot)
            wanted = self.pulls.roots_wanted(node)
            self.table.apply_many(page.keys, page.records)
            sizes = itertools.accumulate(len(self.table.partition(each)) for each in wanted)
            looked = [p for p, size in zip(wanted, sizes, strict=True) if size <= ROOTS_LOOKED_MAX]
            roots = [(each, root_of(self.table, each)) for each in looked]
            self.pulls.learn_roots(roots, [(each, sums_of(self.table, each)) for each in looked])
            self.finish(self.pulls.merged(node, self.now, ok=True))

    def step(self, lost=lambda: False):
        """Answer the due requests, except for lost ones, and advance to the next timer."""
        for node, request in self.pulls.requests(self.now):
            reply = self.sources[node].answer(request)
            if not lost():
                self.hear(node, reply)
        wake_at = self.pulls.wake_at
        if wake_at is not None:
            self.now = max(self.now, wake_at)

    def run(self, steps=2000, **options):
        for _ in range(steps):
            if not self.pulls.unpulled_count:
                return
            self.step(**options)
        raise AssertionError(f"{self.pulls.unpulled_count} partitions are left")


def texts(count, prefix="k"):
    return [f"{prefix}{each}".encode() for each in range(count)]


def test_an_empty_cluster_is_pulled_in_a_few_questions():
    world = World()
    world.begin()
    world.run(steps=2)
    assert {*world.completed_by.values()} == {VotingRule.QUORUM}
    assert world.voting.recovering_count == 0
    assert world.pulls.wake_at is None


def test_keys_that_only_one_source_holds_are_pulled():
    world = World()
    world.sources["n2"].put(*texts(300, "a"))
    world.sources["n3"].put(*texts(300, "b"))
    world.begin()
    world.run()
    assert len(world.table) == 600
    assert world.pulls.counters.keys == 600


@pytest.mark.slow
def test_keys_that_both_sources_hold_are_pulled_about_once():
    """For each source, a page of 500 keys and one partition may come twice."""
    world = World()
    for source in world.sources.values():
        source.put(*texts(5000))
    world.sources["n3"].put(b"more")
    world.begin()
    world.run()
    assert len(world.table) == 5001
    largest_partition = max(len(world.table.partition(each)) for each in range(PARTITIONS))
    assert 5001 <= world.pulls.counters.keys <= 5001 + 2 * 500 + 2 * largest_partition


@pytest.mark.slow
@pytest.mark.parametrize("slow", ["n2", "n3", "n4"])
def test_keys_that_all_sources_hold_are_pulled_about_once_despite_a_slow_one(slow):
    world = World(4, replicas=4)
    for source in world.sources.values():
        source.put(*texts(20_000))
    world.begin()
    late = []
    for step in itertools.count():
        if not world.pulls.unpulled_count:
            break
        for node, request in world.pulls.requests(world.now):
            late.append((step + (5 if node == slow else 0), node, request))
        for due in [each for each in late if each[0] <= step]:
            late.remove(due)
            _, node, request = due
            world.hear(node, world.sources[node].answer(request))
    assert len(world.table) == 20_000
    assert world.pulls.counters.keys < 1.1 * 20_000


@pytest.mark.slow
def test_writes_acknowledged_by_two_owners_during_a_pull_all_arrive():
    world = World(page_bytes=2000)
    for source in world.sources.values():
        source.put(*texts(2000))
    world.begin()
    done = texts(2000)
    while world.pulls.unpulled_count:
        world.step()
        for number in range(20):
            key = b"late%d" % len(done)
            done.append(key)
            holders = [source.table for source in world.sources.values()]
            if not world.voting.is_non_voting(world.view.partition_of(key)):
                holders[number % 2] = world.table  # its ack counts, and one of them has missed it
            elif number % 4 == 0:
                holders.append(world.table)
            for table in holders:
                table.apply(key, record_of(key))
    assert [key for key in done if world.table.get(key) is None] == []
    assert world.pulls.counters.keys < 1.5 * len(done)


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "sources_max"), [(3, 4), (3, 1), (8, 4)])
def test_replicas_are_completed_at_the_pace_of_the_pull(nodes, sources_max):
    world = World(nodes, page_bytes=1024, sources_max=sources_max)
    for source in world.sources.values():
        source.put(*texts(3000))
    world.begin()
    while world.pulls.unpulled_count:
        world.now += 0.001
        world.step()
        begun = sum(bool(world.table.partition(each)) for each in range(PARTITIONS))
        assert begun - len(world.completed_by) <= 32


def test_digests_of_what_is_warm_or_not_wanted_any_more_are_forgotten():
    world = World()
    world.begin()
    world.pulls.learn_roots([(1, 11), (2, 22), (3, 33)])
    ((_, request), *_) = world.pulls.requests(world.now)
    assert {request.partitions[at]: root for at, root in enumerate(request.roots) if root} == {
        1: 11,
        2: 22,
        3: 33,
    }
    world.pulls.stop_pulling([1])
    world.pulls.set_wanted(world.view, [3, 4])
    world.pulls.learn_roots([(1, 11)])
    ((_, request), *_) = world.pulls.requests(world.pulls.wake_at)
    world.pulls.peer_down("n2")
    world.pulls.peer_up("n2", 1, world.now)
    asked = dict(world.pulls.requests(world.now))["n2"]
    assert dict(zip(asked.partitions, asked.roots, strict=True)) == {3: 33, 4: 0}


@pytest.mark.slow
def test_pages_are_cut_and_go_on_where_they_ended():
    world = World(page_bytes=64)
    world.sources["n2"].put(*texts(500))
    world.begin()
    world.run()
    assert len(world.table) == 500
    assert world.pulls.counters.pages >= 500


def one_partition_in_pages(nodes):
    """A world in which only one partition is wanted. n2 has sent the first of its many pages."""
    world = World(nodes, page_bytes=64, replicas=nodes)
    keys = [key for key in texts(5000, "k" * 300) if world.view.partition_of(key) == 0]
    for source in world.sources.values():
        source.put(*keys)
    world.begin("n2")
    world.pulls.stop_pulling(range(1, PARTITIONS))
    world.step()
    assert 0 < len(world.table) < len(keys)
    return world, keys


def test_two_sources_that_have_begun_the_same_partition_do_not_wait_for_each_other():
    world, keys = one_partition_in_pages(3)  # as in seed 1900030 with +only_ordered
    world.step(lost=lambda: True)
    world.pulls.peer_up("n3", 1, world.now)
    asked = world.pulls.requests(world.now)
    assert [node for node, _ in asked] == ["n2", "n3"], "n2 is silent, so n3 does not wait for it"
    for node, request in asked:
        world.hear(node, world.sources[node].answer(request))
    world.run()
    assert len(world.table) == len(keys)


@pytest.mark.slow
def test_a_partition_whose_source_dies_between_two_pages_is_pulled_from_the_others():
    world, keys = one_partition_in_pages(5)
    world.pulls.peer_down("n2")
    for node in ("n3", "n4", "n5"):
        world.pulls.peer_up(node, 1, world.now)
    world.run()
    assert len(world.table) == len(keys)


@pytest.mark.slow
def test_a_partition_that_its_source_withholds_after_a_page_is_pulled_from_the_others():
    world, keys = one_partition_in_pages(5)
    n2 = world.sources["n2"]
    n2.answer = lambda asked: TransferReply(
        asked.request_id, n2.boot, len(asked.partitions), b"", [], [], b"", [], withheld=True
    )
    for node in ("n3", "n4", "n5"):
        world.pulls.peer_up(node, 1, world.now)
    world.run()
    assert len(world.table) == len(keys)


@pytest.mark.slow
def test_a_silent_source_is_asked_again_and_one_that_is_away_is_waited_for():
    world = World()
    world.begin("n2")
    for _ in range(20):
        world.step(lost=lambda: True)
    assert world.pulls.counters.retries >= 15
    assert world.pulls.unpulled_count == PARTITIONS
    for _ in range(20):
        world.step()
    assert world.pulls.unpulled_count == PARTITIONS, "two of three have to agree"
    world.pulls.peer_up("n3", 1, world.now)
    world.run()


def test_a_source_that_restarts_is_pulled_anew():
    world = World()
    world.sources["n2"].put(*texts(50))
    world.begin("n2")
    world.step()
    world.pulls.peer_down("n2")
    world.sources["n2"] = Source("n2", world.view, boot=2)
    world.sources["n2"].put(*texts(70, "new"))
    world.pulls.peer_up("n2", 2, world.now)
    world.pulls.peer_up("n3", 1, world.now)
    world.run()
    assert len(world.table) == 120
    assert {*world.completed_by.values()} == {VotingRule.QUORUM}


def test_an_answer_of_a_boot_that_is_gone_is_no_answer():
    world = World()
    world.begin("n2")
    ((node, request),) = world.pulls.requests(world.now)
    old = world.sources["n2"].answer(request)
    world.pulls.learn_boot("n2", 5)
    assert world.pulls.on_reply(node, old, world.now) is None


def test_owners_that_are_recovering_too_give_what_they_have_once_all_are_there():
    world = World()
    world.sources["n3"] = Source("n3", world.view, warm=False)
    world.sources["n3"].put(*texts(10, "b"))
    world.sources["n2"].put(*texts(10, "a"))
    world.begin()
    world.run()
    assert {*world.completed_by.values()} == {VotingRule.LOSS}
    assert world.voting.lost == PARTITIONS
    assert len(world.table) == 20


@pytest.mark.slow
def test_a_source_that_was_recovering_is_asked_again_later():
    world = World(nodes=5, replicas=5)
    world.sources["n2"] = Source("n2", world.view, warm=False)
    world.begin("n2", "n3", "n4")
    for _ in range(10):
        world.step()
    assert world.pulls.unpulled_count == PARTITIONS, "with n5 away, and n2 warming, one is missing"
    world.sources["n2"].warm()
    world.now += ASK_AGAIN_S
    world.run(steps=10)
    assert {*world.completed_by.values()} == {VotingRule.QUORUM}


@pytest.mark.parametrize("code", [FailureCode.NOT_OWNER, FailureCode.WARMING])
def test_a_source_that_is_not_ready_yet_causes_a_retry_but_no_failure(code):
    world = World()
    world.begin("n2")
    ((node, request),) = world.pulls.requests(world.now)
    refusal = attrs.evolve(world.sources["n2"].answer(request), refused=code)
    assert world.pulls.on_reply(node, refusal, world.now) is None
    assert (world.pulls.counters.retries, world.pulls.counters.failures) == (1, 0)
    assert [node for node, _ in world.pulls.requests(world.pulls.wake_at)] == ["n2"]


def test_a_refusal_is_no_answer_and_senseless_ones_are_refused():
    world = World()
    world.begin("n2")
    ((node, request),) = world.pulls.requests(world.now)
    good = world.sources["n2"].answer(request)
    for bad in (
        {"refused": FailureCode.INVALID},
        {"done": 100_000},
        {"done": 0},
        {"keys": [b"k"]},
        {"keys": [b"k"] * 501, "records": [b"r"] * 501},
    ):
        failures = world.pulls.counters.failures
        assert world.pulls.on_reply(node, attrs.evolve(good, **bad), world.now) is None
        assert world.pulls.counters.failures == failures + 1
        world.now = world.pulls.wake_at
        ((_, request),) = world.pulls.requests(world.now)
        good = world.sources["n2"].answer(request)
    assert world.pulls.on_reply(node, good, world.now) is good
    assert world.pulls.on_reply(node, good, world.now) is None, "a late copy"


def test_only_so_many_sources_are_asked_at_once_and_nobody_spins():
    world = World(nodes=8)
    world.begin()
    assert len(world.pulls.requests(world.now)) == SOURCES_MAX
    assert world.pulls.wake_at > world.now
    world.run()


def test_a_cluster_of_one_is_ready_at_once():
    world = World(nodes=1)
    world.begin()
    assert world.voting.recovering_count == 0
    assert world.pulls.unpulled_count == 0


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(seed=st.integers(0, 2**32), nodes=st.integers(2, 6))
def test_a_pull_gets_all_records_despite_lost_messages_and_restarts(seed, nodes):
    rng = random.Random(seed)
    world = World(nodes, page_bytes=rng.choice((64, 1000, 256 * 1024)))
    held = texts(150)
    for source in world.sources.values():
        source.put(*held)
    world.begin()
    for _ in range(rng.randrange(40)):
        world.step(lost=lambda: rng.random() < 0.3)
        if rng.random() < 0.3:
            source = world.sources[rng.choice(sorted(world.sources))]
            key = rng.choice(held)
            forget(source, key)
            source.put(key)
        if rng.random() < 0.1:
            node = rng.choice(sorted(world.sources))
            boot = world.sources[node].boot + 1
            world.pulls.peer_down(node)
            world.sources[node] = Source(node, world.view, boot)
            world.sources[node].put(*held)
            world.pulls.peer_up(node, boot, world.now)
    world.run(lost=lambda: rng.random() < 0.3)
    own = [key for key in held if world.voting.is_own(world.view.partition_of(key))]
    assert all(world.table.get(key) == record_of(key) for key in own)


# --------------------------------------------------------------------------- who gives


def ask(source, partitions, after=b"", bytes_max=1 << 20, removals=0, **options):
    return source.answer(TransferRead(1, partitions, [], after, bytes_max, removals), **options)


def test_a_page_says_who_is_recovering_and_which_boots_are_known():
    source = Source("n2", view_of(3), warm=False)
    others = {"n1": PulledFrom(1, recovering=False), "n3": PulledFrom(1, recovering=False)}
    source.voting.try_complete(1, others, lambda *_: True)
    reply = ask(source, [0, 1, 2])
    assert reply.done == 3
    assert [is_set(reply.warming, at) for at in range(9)] == [True, False, True] + [False] * 6
    assert reply.boots == [("n9", 9)]


def test_a_page_lists_new_keys_last_and_restarts_if_its_cursor_is_gone():
    source = Source("n2", view_of(3))
    partition = source.view.partition_of(b"k0")
    partition_keys = [key for key in texts(20_000) if source.view.partition_of(key) == partition]
    source.put(*partition_keys[:20])
    first = ask(source, [partition], bytes_max=200)
    assert (first.done, first.after) == (0, first.keys[-1])
    source.put(partition_keys[20])
    rest = ask(source, [partition], first.after)
    assert [*first.keys, *rest.keys] == partition_keys[:21]
    assert rest.done == 1
    assert ask(source, [partition], b"never was").keys == partition_keys[:21]


def forget(source, key):
    fold(source.table)
    source.table.remove(key)


def test_a_key_that_was_forgotten_and_has_come_again_is_no_place_to_go_on_from():
    """Such a key is now at the end of its partition, so all keys before it would never be sent."""
    source = Source("n2", view_of(3))
    partition = source.view.partition_of(b"k0")
    partition_keys = [key for key in texts(20_000) if source.view.partition_of(key) == partition][
        :40
    ]
    source.put(*partition_keys)
    first = ask(source, [partition], bytes_max=200)
    forget(source, first.after)
    source.put(first.after)
    second = ask(source, [partition], first.after, 200, first.removals)
    assert second.keys[0] == partition_keys[0], "begun anew"
    rest = ask(source, [partition], second.after, removals=second.removals)
    assert sorted([*second.keys, *rest.keys]) == sorted(partition_keys)
    assert (rest.done, rest.after, rest.removals) == (1, b"", 0)


def test_a_pull_ends_though_the_source_removes_another_record_after_each_page():
    source = Source("n2", view_of(3))
    partition_keys = [key for key in texts(20_000) if source.view.partition_of(key) == 0][:40]
    source.put(*partition_keys)
    pages = [ask(source, [0], bytes_max=200)]
    for gone in partition_keys[:20]:
        if not pages[-1].done:
            forget(source, gone)
            pages.append(ask(source, [0], pages[-1].after, 200, pages[-1].removals))
    assert len(pages) > 5
    assert [key for page in pages for key in page.keys] == partition_keys


def test_a_key_that_has_come_again_is_no_place_to_go_on_from_though_another_pull_pauses_there():
    source = Source("n2", view_of(3))
    partition_keys = [key for key in texts(20_000) if source.view.partition_of(key) == 0][:40]
    source.put(*partition_keys[:20])
    first = ask(source, [0], bytes_max=200)
    forget(source, first.after)
    source.put(first.after, *partition_keys[20:])
    other = ask(source, [0], bytes_max=1)
    while other.after != first.after:
        other = ask(source, [0], other.after, 1, other.removals)
    assert ask(source, [0], first.after, removals=first.removals).keys[0] == partition_keys[0]
    assert ask(source, [0], other.after, removals=other.removals).keys == partition_keys[20:]


@pytest.mark.slow
def test_a_pull_is_whole_though_a_key_was_forgotten_and_came_again_between_two_pages():
    world = World(page_bytes=300)
    partition = world.view.partition_of(b"k0")
    partition_keys = [key for key in texts(20_000) if world.view.partition_of(key) == partition][
        :40
    ]
    world.sources["n2"].put(*partition_keys)
    world.begin("n2")
    answered = [world.sources["n2"].answer(each) for _, each in world.pulls.requests(world.now)]
    while not answered[0].after:
        world.hear("n2", answered[0])
        answered = [world.sources["n2"].answer(each) for _, each in world.pulls.requests(world.now)]
    world.hear("n2", answered[0])
    forget(world.sources["n2"], answered[0].after)
    world.sources["n2"].put(answered[0].after)
    world.pulls.peer_down("n2")  # for minutes, and back in the same boot
    for node in ("n2", "n3"):
        world.pulls.peer_up(node, 1, world.now)
    world.run()
    assert all(world.table.get(key) == record_of(key) for key in partition_keys)


@pytest.mark.parametrize(
    ("partitions", "options", "code"),
    [
        ([0], {"same_ring": False}, FailureCode.NOT_OWNER),
        ([], {}, FailureCode.INVALID),
        ([PARTITIONS], {}, FailureCode.INVALID),
        ([1 << 63], {}, FailureCode.INVALID),
        ([0] * 1025, {}, FailureCode.INVALID),
    ],
)
def test_a_transfer_read_for_too_much_or_in_another_ring_is_refused(partitions, options, code):
    assert ask(Source("n2", view_of(3)), partitions, **options).refused == code


def test_a_page_never_outgrows_its_limits_but_for_one_record():
    source = Source("n2", view_of(3))
    source.put(*texts(2000))
    whole = ask(source, list(range(PARTITIONS)), bytes_max=1 << 40)
    assert len(whole.keys) == 500
    assert len(ask(source, list(range(PARTITIONS)), bytes_max=0).keys) == 1


def roots_of(source, partitions=range(PARTITIONS)):
    return [root_of(source.table, each) for each in partitions]


def test_of_what_is_the_same_nothing_is_sent():
    source = Source("n2", view_of(3))
    source.put(*texts(300))
    roots = roots_of(source)
    changed = source.view.partition_of(b"new")
    source.put(b"new")
    reply = source.answer(TransferRead(1, list(range(PARTITIONS)), roots, b"", 1 << 20))
    assert reply.done == PARTITIONS
    assert set(reply.keys) == set(source.table.partition(changed))
    with_one = TransferRead(1, [0, 1], [roots[0]], b"", 1 << 20)
    assert source.answer(with_one).refused == FailureCode.INVALID


@pytest.mark.slow
@pytest.mark.parametrize("page_bytes", [1 << 20, 100])
def test_where_little_differs_a_sixteenth_of_the_partition_is_sent(page_bytes):
    source, other = Source("n2", view_of(3)), Source("n3", view_of(3))
    partition = source.view.partition_of(b"k0")
    texts_there = [key for key in texts(60_000) if source.view.partition_of(key) == partition]
    for each in (source, other):
        each.put(*texts_there)
    assert len(texts_there) > 200
    source.put(
        missed := next(k for k in texts(9_999, "m") if source.view.partition_of(k) == partition)
    )
    root, sums = root_of(other.table, partition), sums_of(other.table, partition)
    request = TransferRead(1, [partition], [root], b"", page_bytes, 0, [sums])
    page, came = source.answer(request), []
    while not page.done:
        came += page.keys
        page = source.answer(attrs.evolve(request, after=page.after, removals=page.removals))
    came += page.keys
    assert missed in came
    assert len(came) == len(set(came)) < len(texts_there) / 8
    senseless = attrs.evolve(request, sums=[b"no digests"], bytes_max=1 << 20)
    assert len(source.answer(senseless).keys) == len(texts_there) + 1


def test_a_partly_read_partition_continues_even_if_its_digest_matches():
    source = Source("n2", view_of(3))
    source.put(*texts(3000))
    root = root_of(source.table, 0)
    first, *rest = source.table.partition(0)
    assert source.answer(TransferRead(1, [0], [root], first, 1 << 20)).keys == rest


@pytest.mark.slow
def test_no_answer_looks_at_more_digests_than_its_bound():
    source = Source("n2", view_of(3))
    source.put(*texts(20_000))
    source.warm()
    sizes = [len(source.table.partition(each)) for each in range(PARTITIONS)]
    left, answers = list(range(PARTITIONS)), 0
    roots = roots_of(source)
    source.table.digests._stale[:] = [True] * PARTITIONS  # as after a burst
    while left:
        page = source.answer(TransferRead(1, left, [roots[p] for p in left], b"", 1 << 20))
        assert page.keys == []
        looked = sum(sizes[p] for p in left[: page.done])
        assert 0 < looked <= ROOTS_LOOKED_MAX + max(sizes)
        left, answers = left[page.done :], answers + 1
    assert answers >= 20_000 // (ROOTS_LOOKED_MAX + max(sizes))


@pytest.mark.slow
def test_only_what_is_named_is_built_anew():
    """Bursts of writes leave digests stale. The request has a root only for partition 3."""
    source = Source("n2", view_of(3))
    keys = texts(12_000)
    source.table.apply_many(keys, [record_of(key) for key in keys])
    source.table.digests.check_burst()
    source.table.apply_many(keys, [record_of(b"%s again" % key) for key in keys])
    source.table.digests.check_burst()
    source.table.apply_many(keys, [record_of(b"%s once more" % key) for key in keys])
    digests = source.table.digests
    assert digests.stale > 200
    before = digests.rebuilt
    source.answer(TransferRead(1, [3, 4, 5], [1, 0, 0], b"", 1))
    assert digests.rebuilt - before == len(source.table.partition(3))


# --------------------------------------------------------------------------- of what was evicted


def evicting_source(count=600):
    """Return a source that has evicted half of its keys, and keeps no markers of them."""
    source = Source("n2", view_of(3))
    source.table = table = EvictingTable(Popularity(1 << 10), PARTITIONS, slots=8)
    for number in range(2 * count):
        key = b"key %d" % number
        table.apply(key, make(stamp(number + 1, 1), b"\x01" + key))
        if number % 2:
            table.watermarks.raise_for(key, table.get(key))
            table.remove(key)
    return source


@pytest.mark.slow
@pytest.mark.parametrize("page_bytes", [1, 3_000, 256 * 1024])
@pytest.mark.parametrize("is_same", [False, True])
def test_every_partition_comes_with_its_watermarks_once_in_pages_of_any_size(page_bytes, is_same):
    source = evicting_source()
    left, after, removals = list(range(PARTITIONS)), b"", 0
    told, keys, pages = [], [], 0
    while left:
        roots = [root_of(source.table, each) for each in left] if is_same else []
        page = source.answer(TransferRead(1, left, roots, after, page_bytes, removals))
        assert page.done or page.keys, "it goes on"
        size = sum(map(len, page.keys)) + sum(len(readings) for _, _, readings in page.watermarks)
        assert size <= max(page_bytes, 64 + 40)
        assert len(page.uses) == len(page.keys)
        told += page.watermarks
        keys += page.keys
        left, after, removals, pages = left[page.done :], page.after, page.removals, pages + 1
    table = source.table
    wanted = [(each, False, table.watermarks.of_partition(each)) for each in range(PARTITIONS)]
    assert told == [each for each in wanted if each[2]]
    sent = [each for each, _, readings in wanted if readings or not is_same]
    assert len(keys) == sum(map(table.size_of, sent))
    assert pages > 1 or page_bytes > 3_000


@pytest.mark.slow
def test_a_partition_that_gets_its_first_watermark_between_two_pages_is_sent_whole():
    """The requesting node would evict the keys of the sixteenths that the first page left out."""
    source, other = evicting_source(0), evicting_source(0)
    keys = [key for key in texts(40_000) if source.view.partition_of(key) == 0]
    source.put(*keys)
    other.put(*keys[:50], *keys[56:])
    root_of(source.table, 0)
    asked = TransferRead(1, [0], [root_of(other.table, 0)], b"", 300, 0, [sums_of(other.table, 0)])
    page = source.answer(asked)
    came = {*page.keys}
    source.table.watermarks.raise_for(keys[-1], source.table.get(keys[-1]))
    forget(source, keys[-1])
    for _ in keys:
        if not page.done:
            page = source.answer(attrs.evolve(asked, after=page.after, removals=page.removals))
            came.update(page.keys)
    assert page.watermarks
    assert came == {*keys[:-1]}


@pytest.mark.slow
@pytest.mark.parametrize("page_bytes", [1, 300, 1 << 20])
def test_promises_come_with_the_first_page_of_their_partition(page_bytes):
    """Not with a later one: a promise may be fulfilled before the transfer of the partition
    ends.
    """
    source = Source("n2", view_of(3))
    source.put(*(b"%d" % number for number in range(400)))
    acceptor = Acceptor(source.table, Promises(source.table))
    made = {b"p%d" % number: ballot(number, 1) for number in range(300)}
    for key, at in made.items():
        acceptor.prepare(key, at)
    acceptor.recover((), [(7, ballot(1000, 1))])
    transfer = TransferSource(1, source.table, source.voting, list, acceptor.promised_in)
    wanted, after, told, floors = list(range(PARTITIONS)), b"", set(), set()
    while wanted:
        page = transfer.answer(TransferRead(1, wanted, [], after, page_bytes), same_ring=True)
        told |= {*page.promised}
        floors |= {*page.promises}
        if after:
            assert wanted[0] not in {partition_of(key, SHIFT) for key, _ in page.promised}
        wanted, after = wanted[page.done :], page.after
    assert told == {*made.items()}
    assert floors == {(7, ballot(1000, 1))}


def test_retired_registers_come_with_the_last_page_of_their_partition():
    source = Source("n2", view_of(3))
    keys = [b"%d" % number for number in range(2000)]
    source.put(*(text for text in keys if partition_of(text, SHIFT) == 7))
    table, gone = source.table, b"gone"
    table.apply(gone, tombstone(ballot(5, 2)))
    table.retire_record(gone)
    its_partition, request = (
        partition_of(gone, SHIFT),
        TransferRead(1, [7, partition_of(gone, SHIFT)], [], b"", 1),
    )
    assert its_partition != 7
    assert source.answer(request).given_up == []
    whole = source.answer(attrs.evolve(request, bytes_max=1 << 20))
    assert (whole.done, whole.given_up) == (2, [(gone, ballot(5, 2))])
    root = root_of(table, its_partition)
    assert (
        source.answer(TransferRead(1, [its_partition], [root], b"", 1)).given_up == whole.given_up
    )


def test_a_recovery_does_not_wait_behind_the_paced_moves_of_a_ring_change():
    pulls = Pulls(OWN, itertools.count(1).__next__)
    pulls.set_wanted(view_of(3, 3), range(10), moves=range(10, 100))
    for node in ("n2", "n3"):
        pulls.peer_up(node, 1, 0.0)
    asked = {node: sorted(request.partitions) for node, request in pulls.requests(1.0)}
    assert asked == {"n2": [*range(10)], "n3": [*range(10)]}


@pytest.mark.parametrize("reason", ["withheld", "source recovers", "owner is absent"])
def test_a_recovering_partition_is_asked_for_again_while_moves_go_on(reason):
    pulls = Pulls(OWN, itertools.count(1).__next__, has_journal=reason == "owner is absent")
    pulls.set_wanted(view_of(3, 3), [0], moves=range(1, 100))
    pulls.peer_up("n2", 1, 0.0)
    warming = bytes([reason == "source recovers"])
    asked = []
    for step in range(7):
        now = step * ASK_AGAIN_S / 2
        ((_, request),) = pulls.requests(now)
        asked.append(request.partitions[0])
        page = TransferReply(request.request_id, 1, 1, warming, [], [], b"", [])
        assert pulls.on_reply("n2", attrs.evolve(page, withheld=reason == "withheld"), now)
        pulls.merged("n2", now, ok=True)
    assert asked == [0, 1, 2, 0, 3, 4, 0], "the recovering partition 0 returns between the moves"


@pytest.mark.parametrize("has_journal", [True, False])
@pytest.mark.parametrize("n3", ["is silent", "withholds", "sends another partition"])
def test_a_node_with_a_journal_does_not_wait_for_a_connected_source(n3, has_journal):
    pulls = Pulls(OWN, itertools.count(1).__next__, has_journal=has_journal)
    pulls.set_wanted(view_of(3, 3), [0, 1])
    for node in ("n2", "n3"):
        pulls.peer_up(node, 1, 0.0)
    pages = {"n2": (2, False), "n3": (2, True) if n3 == "withholds" else (1, False)}
    complete = []
    for node, request in pulls.requests(0.0):
        if node == "n2" or n3 != "is silent":
            done, withheld = pages[node]
            page = TransferReply(request.request_id, 1, done, b"", [], [], b"", [])
            assert pulls.on_reply(node, attrs.evolve(page, withheld=withheld), 0.0)
            complete += [each.partition for each in pulls.merged(node, 0.0, ok=True)]
    pulls.stop_pulling(complete)
    waiting = {each: ["n2"] for each in (0, 1) if has_journal and each not in complete}
    assert len(complete) == (n3 == "sends another partition")

    assert pulls.to_report_again(0.0) == pulls.to_report_again(REPORT_AGAIN_S / 2) == []
    for now in (REPORT_AGAIN_S, 2 * REPORT_AGAIN_S):
        assert {each.partition: [*each.heard] for each in pulls.to_report_again(now)} == waiting


@pytest.mark.parametrize("answers", ["once", "again", "before n3 connects"])
def test_an_outdated_answer_cannot_get_a_running_owner_fenced(answers):
    """n2 missed n3 when it answered. It may have reconnected by the time that n1 loses n3."""
    report = DiskReport(doubt_ms=5, absent=[("n3", 1, 0)])
    replica = ReplicaState(is_whole=True, voted_in=1)
    answer = PulledFrom(1, recovering=True, replica=replica, disk=report)
    wanted, view = WantedPartitions(OWN), view_of(3, 3)
    wanted.start_over(view)
    wanted.replace(view, [0], [])
    wanted.note_answer(0, "n2", answer, {"n3"} if answers == "before n3 connects" else set())
    wanted.put_off_partly_answered(set(), 0.0)
    if answers == "again":
        wanted.note_answer(0, "n2", answer, set())

    (pulled,) = wanted.to_report_again(REPORT_AGAIN_S)
    own = PresentOwner(votes=False, replica=replica, disk=report)
    assert decide({OWN: own, "n2": present_owner(answer)}, ["n3"]) == MustWait((("n3", 1),))
    assert decide({OWN: own, "n2": present_owner(pulled.heard["n2"])}, ["n3"]) == MustWait()
