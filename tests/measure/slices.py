"""Measures the longest slice of background work, in CPU time, at the sizes of a large node.

    python tests/measure/slices.py [records]

prints one JSON object per part: milliseconds of the longest slice of each kind. A slice is one call
of the core, as its actor makes it, during which no other task runs. Records have 16-byte keys and
100-byte values; garbage collections are excluded.
"""

import gc
import itertools
import json
import random
import sys
from collections import deque
from functools import partial
from time import process_time_ns

from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.anti_entropy.digest_queries import AskOwn, AskPeer, Geometry, MergeHere
from cluster.core.anti_entropy.repair_session import RepairSession
from cluster.core.hint_queue.handoff import HintedHandoff
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.operations import FailureCode
from cluster.core.owners.routes import Routes
from cluster.core.owners.voting_replicas import VotingReplicas, bits_of
from cluster.core.rebalancer.pulls import Pulls
from cluster.core.replicator.digest_responder import DigestResponder
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.replicator.recovery.source import ROOTS_LOOKED_MAX, TransferSource, root_of
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import partition_shift
from tests.core.anti_entropy.digests import ask, fold
from tests.core.failure_detector.world import World

PARTITIONS = 1024
WALL_MS = 1_700_000_000_000
BODY = b"\x01" + bytes(100)
TTL_MS = 4 * 3_600_000


def view_of(members, replicas=3):
    rows = tuple(RingMember(f"n{n}", f"127.0.0.1:{7000 + n}") for n in range(1, members + 1))
    return RingView(1, rows, PARTITIONS, replicas)


def key_of(number):
    return b"key:%012d" % number


class Clock:
    """Measures the longest step of each kind."""

    def __init__(self):
        self.longest = {}
        self.steps = {}

    def time(self, kind, call, *arguments, **options):
        began = process_time_ns()
        result = call(*arguments, **options)
        took_ms = (process_time_ns() - began) / 1e6
        self.longest[kind] = max(self.longest.get(kind, 0.0), took_ms)
        self.steps[kind] = self.steps.get(kind, 0) + 1
        return result

    def show(self, part):
        found = {kind: [round(ms, 2), self.steps[kind]] for kind, ms in self.longest.items()}
        print(json.dumps({part: found}))  # noqa: T201 - its output


def filled(count, ms=0):
    table = RecordTable(PARTITIONS)
    record = rec.make(stamp((WALL_MS + ms) << 16, 1), BODY)
    for start in range(0, count, 500):
        keys = [key_of(number) for number in range(start, min(start + 500, count))]
        table.apply_many(keys, [record] * len(keys))
    return table


def measure_comparison(one, other):
    """Compare two owners, each of which lacks 7,500 newer records of the other."""
    clock, numbers = Clock(), random.Random(1).sample(range(len(one)), 15_000)
    newer = rec.make(stamp((WALL_MS + 9) << 16, 1), BODY)
    for at, number in enumerate(numbers):
        (one if at % 2 else other).apply(key_of(number), newer)
    desks = []
    for name, table in (("n1", one), ("n2", other)):
        desk = DigestResponder(name, 7, table)
        desk.set_view(view_of(3))
        desks.append(desk)
        fold(table)
    found = sessions = 0
    while found < len(numbers):
        found += compare(clock, one, other, desks).divergent
        sessions += 1
    clock.show(f"comparison: {sessions} sessions")


def compare(clock, one, other, desks):
    """Run one session."""
    for table in (one, other):
        fold(table)
    ids = itertools.count(1)
    session = RepairSession(
        "n2",
        7,
        Geometry(range(PARTITIONS), partition_shift(PARTITIONS)),
        lambda: next(ids),
        now=0.0,
        wall_ms=WALL_MS,
        ages=PurgeAges(TTL_MS, 500),
    )
    todo = deque(clock.time("session", session.start))

    def answer(desk, asker, request):
        level = getattr(request, "level", "records")
        return clock.time(f"answer {level}", ask, desk, asker, request)

    while not session.has_ended:
        if not todo:
            todo.extend(clock.time("session", session.tick, session.wake_at))
            continue
        action = todo.popleft()
        if isinstance(action, AskOwn):
            reply = answer(desks[0], "n2", action.request)
            todo.extend(clock.time("session", session.on_own, reply))
        elif isinstance(action, AskPeer):
            reply = answer(desks[1], "n1", action.request)
            todo.extend(clock.time("session", session.on_peer, reply, 0.0))
        elif isinstance(action, MergeHere):
            clock.time("merge", one.apply_many, action.keys, action.records)
            news = len(action.keys)
            todo.extend(clock.time("session", session.on_merged, action.exchange_id, news))
        else:
            other.apply_many(action.keys, one.get_many(action.keys))
            end = (action.exchange_id, len(action.keys), 100, "")
            todo.extend(clock.time("session", session.on_pushed, *end))
    return session.result


def measure_hints():
    clock = Clock()
    hints = HintedHandoff("n1", PARTITIONS, HintLimits(ttl_s=100.0), HintLedger())
    hints.set_view(view_of(3))
    record = rec.make(stamp(WALL_MS << 16, 1), BODY)
    for start in range(0, 100_000, 500):
        keys = [key_of(number) for number in range(start, start + 500)]
        clock.time("missed", hints.on_missed, "n2", keys, [record] * 500, (), 1.0)
    hints.peer_up("n2", 2.0)
    now = 10.0
    for _ in range(50):
        clock.time("replay", hints.tick, now)
        (delivery,) = clock.time("output", hints.take_output).deliveries
        size = len(delivery.keys)
        clock.time(
            "delivered",
            hints.on_delivered,
            delivery.token,
            failure=0,
            took_s=0.01,
            keys=size,
            now=now,
        )
        now += 0.5
    hints.peer_down("n2")
    now = 102.0
    while hints.count:
        clock.time("expiry", hints.tick, now)
        clock.time("output", hints.take_output)
    hints.refuse("n2", [key_of(number) for number in range(500)])
    clock.show("hints")


def measure_purge(count):
    clock, table, wall_ms = Clock(), RecordTable(PARTITIONS), WALL_MS + TTL_MS + 1
    deleted = rec.tombstone(stamp(WALL_MS << 16, 1))
    for start in range(0, count, 500):
        keys = [key_of(number) for number in range(start, start + 500)]
        table.apply_many(keys, [deleted] * 500)
    fold(table)
    purge = TombstoneGc("n1", table, tombstone_ttl_ms=TTL_MS, offset_ms=500)
    purge.set_view(view_of(3))
    clock.time("look", purge.note_new_markers, WALL_MS + 1000)
    wall_ms = WALL_MS + TTL_MS + 10_000
    for _ in range(2):
        for node in ("n2", "n3"):
            clock.time("compared", purge.compared, node, wall_ms, range(PARTITIONS), [], wall_ms)
        wall_ms += 200_000
    more = True
    while more:
        clock.time("look", purge.note_new_markers, wall_ms)
        more = clock.time("work", purge.work, wall_ms, 5_000)
    assert len(table) == 0
    clock.show("purge")


def measure_expiry(count):
    clock, table = Clock(), RecordTable(PARTITIONS)
    record = rec.make(stamp(WALL_MS << 16, 1), BODY, WALL_MS + 1000)
    for start in range(0, count, 500):
        keys = [key_of(number) for number in range(start, start + 500)]
        table.apply_many(keys, [record] * 500)
    wall_ms = WALL_MS + 2000
    while table.expiring:
        clock.time("slice", table.expire, wall_ms, 1_000)
        wall_ms += 1
    clock.show("expiry")


def measure_routes(members):
    clock, view = Clock(), view_of(members)
    routes = Routes("n1")
    routes.set_view(view)
    for member in view.members[1:]:
        routes.learn_boot(member.id, 1)
        routes.peer_up(member.id, 1)
    everything = (1 << PARTITIONS) - 1
    for member in view.members:
        clock.time("set recovering", routes.set_recovering, member.id, everything)
    clock.time("a restart", routes.learn_boot, "n2", 2)
    clock.time("every route", lambda: [routes.route(g) for g in dict.fromkeys(routes.groups)])
    clock.time("set view", routes.set_view, view)
    for left in range(PARTITIONS, 0, -64):
        for member in view.members:
            clock.time("get warm", routes.set_recovering, member.id, (1 << left - 1) - 1)
    clock.show(f"routes of {members}")


def roots_of(table, partitions):
    """Return the root digests of some partitions, as `replicator.recovery.page_receiver` does."""
    found, looked = [], 0
    for partition in partitions:
        if looked > ROOTS_LOOKED_MAX:
            break
        looked += table.digests.size(partition)
        found.append((partition, root_of(table, partition)))
    return found


def measure_swim(members):
    """Run all failure detectors for half a minute, in which one node dies."""
    clock, world = Clock(), World(members)
    for node in world.nodes.values():
        for name in ("wake", "on_message"):
            call = partial(clock.time, name, getattr(node.swim, name))
            setattr(node.swim, name, call)
    world.run(15)
    world.kill("n0002")
    world.run(15)
    clock.show(f"detectors of {members}")


def measure_pulls(members, source_table):
    """Let a node pull all of its partitions from others, which share one table."""
    clock, view = Clock(), view_of(members, min(members, 3))
    ids, now = itertools.count(1), 0.0
    pulls = Pulls("n1", lambda: next(ids))
    voting, table = VotingReplicas("n1", PARTITIONS), RecordTable(PARTITIONS)
    clock.time("own", voting.enter_ring, view, 1, {})
    clock.time("want", pulls.set_wanted, view, list(bits_of(voting.recovering_bits)))
    desks = {}
    for member in view.members[1:]:
        source = VotingReplicas(member.id, PARTITIONS)
        source.enter_ring(view, 1, {})
        desks[member.id] = TransferSource(
            1, source_table, source, lambda: [("n1", 1)], lambda _: {}
        )
        clock.time("peer up", pulls.peer_up, member.id, 1, now)
    pages = 0
    while pulls.unpulled_count and pages < 3_000:
        for node, request in clock.time("requests", pulls.requests, now):
            reply = clock.time("page", desks[node].answer, request, same_ring=True)
            assert reply.refused != FailureCode.INVALID
            pages += 1
            if clock.time("on reply", pulls.on_reply, node, reply, now) is None:
                continue
            wanted = pulls.roots_wanted(node)
            clock.time("merge", table.apply_many, reply.keys, reply.records)
            pulls.learn_roots(clock.time("roots", roots_of, table, wanted))
            pulled = clock.time("merged", pulls.merged, node, now, ok=True)

            def finish(pulled):
                found = [
                    each.partition
                    for each in pulled
                    if voting.try_complete(each.partition, each.heard, lambda *_: True) is not None
                ]
                pulls.stop_pulling(found)

            clock.time("finish", finish, pulled)
        now = max(now, pulls.wake_at or now)
    clock.show(f"pulls from {members - 1}: {pages} pages")


def main(count):
    one, other = filled(count), filled(count)
    gc.collect()
    gc.freeze()
    gc.disable()
    measure_comparison(one, other)
    del other
    measure_hints()
    measure_swim(64)
    for members in (3, 64):
        measure_routes(members)
    measure_pulls(3, one)
    measure_pulls(64, one)
    measure_pulls(64, RecordTable(PARTITIONS))
    del one
    measure_purge(count)
    measure_expiry(count)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 1_000_000)
