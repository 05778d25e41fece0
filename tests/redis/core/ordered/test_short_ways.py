"""Lone reads and steps skip work, but obey the same rules as batches and appends."""

from collections import Counter
from heapq import heappush

import attrs
import pytest

from chaos._selftest.explore.replay import replay
from cluster.core.log import replica
from cluster.core.log.follower import LAG_S
from cluster.core.log.host import LogOutbox
from cluster.core.log.memory import DiskRoom, RowMemory
from cluster.core.log.replication import RACE_EVERY, Replication
from cluster.redis.core.ordered.leading.term import LeaderTerm
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.sending.deadlines import USUAL_CLIENT_S
from cluster.redis.core.ordered.transactions import Ending
from tests.redis.core.ordered.kit import hostile
from tests.redis.core.ordered.kit.calm import GET, INCR, answers_to, calm

ROOM = DiskRoom(1 << 20, 1 << 10, 0, 1 << 30)


@pytest.fixture
def seen(monkeypatch):
    """Counts the messages by type, the checks of lone reads, and the batches that are executed."""
    counts = Counter()

    def count(owner, method, name_of):
        real = getattr(owner, method)

        def counted(*arguments):
            counts[name_of(*arguments)] += 1
            return real(*arguments)

        monkeypatch.setattr(owner, method, counted)

    count(LogOutbox, "send", lambda *given: type(given[-1]).__name__)
    count(Replication, "begin_check", lambda *_: "checks")
    count(Replication, "await_check", lambda *_: "awaited checks")
    count(LeaderTerm, "execute", lambda *_: "batches")
    return counts


@pytest.fixture
def short_of():
    """What all nodes lack: "memory" or "disk"."""
    return set()


@pytest.fixture
def world(monkeypatch, seen, short_of):
    """n1 leads, n1 and `member` are in sync, and `n` is 1. `slow` has the delays of nodes."""
    monkeypatch.setattr(hostile, "LIMITS", OrderedLimits(value_max=1 << 20, timeout_s=2.0))
    memory = RowMemory(
        is_full=lambda: "memory" in short_of,
        disk_room=lambda _: ROOM if "disk" in short_of else None,
    )
    world = calm(has_disks=True, memory=memory)
    world.slow = {}

    def later(function, *arguments):
        ends = arguments[:2] if function == world.deliver else ()
        delay_s = max([0.0005, *(world.slow.get(each, 0) for each in ends)])
        heappush(world.events, (world.now + delay_s, next(world.order), function, arguments))

    world.later = later
    world.run_for(2)
    for command in INCR, GET, GET, GET:
        answers_to(world, "n1", command)
    (world.member,) = {*world.nodes["n1"].replicas[16].members} - {"n1"}
    seen.clear()
    return world


def ended(world, name, *commands):
    entry = world.submit(name, *commands)
    while "ended" not in entry:
        world.run_for(0.001)
    return entry


def test_a_lone_read_takes_two_short_messages_and_wakes_no_flow(world, seen):
    assert [ended(world, "n1", GET)["answers"] for _ in range(10)] == [[b"1"]] * 10
    assert seen == {"checks": 10, "LogStep": 10, "LogStepped": 10}


def test_a_write_takes_a_step(world, seen):
    assert [ended(world, "n1", INCR)["answers"] for _ in range(10)] == [[x] for x in range(2, 12)]
    assert (seen["batches"], seen["LogStep"], seen["LogStepped"]) == (10, 10, 10)


def test_an_owner_of_an_earlier_release_gets_no_steps(world, seen, monkeypatch):
    def old_status(*fields, real=replica.LogStatus, **named):
        return attrs.evolve(real(*fields, **named), takes_steps=False)

    monkeypatch.setattr(replica, "LogStatus", old_status)
    world.restart(world.member)
    world.run_for(3)
    seen.clear()
    assert [ended(world, "n1", x)["answers"] for x in (INCR, GET, GET)] == [[2], [b"2"], [b"2"]]
    assert (seen["checks"], seen["LogStep"]) == (2, 0)


@pytest.mark.parametrize("lack", ["memory", "disk"])
def test_the_answer_to_a_step_reports_a_shortage(world, short_of, lack):
    short_of.add(lack)
    ended(world, "n1", GET)
    status = world.nodes["n1"].sender(16).leader.replication.followers[world.member].status
    assert (status.is_full, bool(status.disk_room)) == (lack == "memory", lack == "disk")


def test_the_answer_to_a_step_reports_the_share_of_a_cache(world, seen):
    world.nodes[world.member].replicas[16].cache_bytes_max = 12345
    ended(world, "n1", GET)
    status = world.nodes["n1"].sender(16).leader.replication.followers[world.member].status
    assert (status.cache_bytes_max, seen["LogStepped"]) == (12345, 1)


def test_a_late_member_is_replaced_in_the_round_of_the_lone_read(world, seen):
    world.slow[world.member] = 1.0
    read = ended(world, "n1", GET)
    assert read["ended"] - read["began"] < 2 * LAG_S
    assert world.member not in world.nodes["n1"].replicas[16].members
    assert (seen["checks"], seen["batches"]) == (1, 0)


def test_lone_reads_alone_replace_a_distant_member(world):
    world.slow[world.member] = 0.004
    world.slow.update(dict.fromkeys({"n2", "n3"} - {world.member}, 0.0))
    for _ in range(RACE_EVERY + 1):
        ended(world, "n1", GET)
    assert world.member not in world.nodes["n1"].replicas[16].members


def test_a_slow_lone_read_starts_the_watch_for_a_slow_leader(world, seen):
    world.run_for(10)
    lateness = world.nodes["n1"].sender(16).route.lateness
    assert lateness.due_at == float("inf")
    world.slow["n1"] = 0.015
    ended(world, "n1", GET)
    assert (seen["checks"], seen["batches"]) == (1, 0)
    assert lateness.due_at < world.now + 1


def test_a_lone_read_without_a_majority_joins_a_batch_and_fails_in_time(world, seen):
    world.still_until |= dict.fromkeys(("n2", "n3"), world.now + 60)
    read = ended(world, "n1", GET)
    assert (read["ending"], seen["checks"]) == (Ending.UNAVAILABLE, 1)
    assert read["ended"] - read["began"] < hostile.LIMITS.give_up_s + USUAL_CLIENT_S


def test_a_replaced_leader_answers_no_lone_read_from_its_own_rows(world, seen):
    world.slow["n1"] = 1.0
    world.displace(world.member, "n1")
    world.run_for(0.8)
    assert ended(world, world.member, INCR)["answers"] == [2]
    world.slow.clear()
    assert ended(world, "n1", GET)["answers"] == [b"2"]
    assert seen["checks"] == 1


def test_a_key_that_a_read_finds_expired_is_deleted_in_a_commit(world):
    ended(world, "n1", [b"set", b"k", b"v", b"px", b"20"])
    world.run_for(0.05)
    commits = world.counts.commits
    assert ended(world, "n1", [b"get", b"k"])["answers"] == [None]
    assert world.counts.commits == commits + 1


def test_a_write_behind_a_lone_read_keeps_its_order(world, seen):
    read, write = world.submit("n1", GET), world.submit("n1", INCR)
    world.run_for(0.01)
    assert (read["answers"], write["answers"], seen["checks"]) == ([b"1"], [2], 1)


def test_lone_reads_keep_the_leader_from_handing_over_to_the_only_writer(world):
    world.nodes["n1"]._shared.hand_over_at.clear()
    for _ in range(hostile.LIMITS.hand_over_commits + 10):
        ended(world, world.member, INCR)
        ended(world, "n1", GET)
    assert world.counts.takeovers == 1


def test_wrong_rows_at_the_leader_are_noticed_before_a_lone_read_is_answered(world):
    table = world.logs["n1"][16].table
    table.change({b"\xffwrong": b""})
    ended(world, "n1", GET)
    assert world.log_events["ROWS_DIFFER"] == 1


def test_the_explorer_takes_the_short_ways(seen):
    assert replay("parts=ordered: transact n1 incr; transact n1 get; transact n1 get") is None
    assert seen["LogStep"] > seen["LogStepped"] > 0
    assert seen["checks"] > seen["awaited checks"] > 0
