"""Under load, checkpoints are rare. The tail, expiry and the reserve of full owners keep up."""

import attrs
import pytest

from cluster.core.messages import operations as op
from cluster.core.reserved_keys import ROOM_PREFIX
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.transactions import Ending
from tests.redis.core.ordered import test_hostile_store as hostile
from tests.redis.core.ordered.test_late_batches import answers_to, calm, let_n3_lead
from tests.redis.core.ordered.test_needless_costs import LIMITS

CLIENTS = 8
TASK = bytes(1000)
PUSH = [b"lpush", b"q", TASK]


def world_with(monkeypatch, **limits):
    monkeypatch.setattr(hostile, "LIMITS", attrs.evolve(LIMITS, **limits))
    return calm()


def rows_of(world):
    return world.nodes["n1"].sender(16).leader._term._rows


def at_once(world, commands, database=16):
    """Let a client send each command. The first one is committed alone, and the others together."""
    calls = [world.submit("n1", each, database=database) for each in commands]
    world.run_for(0.1)
    return calls


@pytest.mark.slow
@pytest.mark.parametrize("databases", [[16], [16, 17, 18]])
def test_each_database_makes_sixteen_commits_for_a_checkpoint(monkeypatch, databases):
    world = world_with(monkeypatch)
    for database in databases * 18:
        at_once(world, [PUSH] * 4, database)
    assert 15 <= world.counts.commits / world.counts.checkpoints <= 21


@pytest.mark.parametrize("size_bytes", [1_000, 20_000])
def test_lone_commands_keep_the_tail_short(monkeypatch, size_bytes):
    world = world_with(monkeypatch)
    for _ in range(20):
        at_once(world, [[b"lpush", b"q", bytes(size_bytes)]])
        assert rows_of(world).tail_bytes <= LIMITS.checkpoint_bytes


def test_reads_after_a_burst_soon_have_a_short_tail(monkeypatch):
    world = world_with(monkeypatch)
    at_once(world, [PUSH] * 20)
    assert rows_of(world).tail_bytes > LIMITS.checkpoint_bytes
    for _ in range(LIMITS.checkpoint_commits):
        at_once(world, [[b"llen", b"q"]])
    assert rows_of(world).tail_bytes < LIMITS.checkpoint_bytes


@pytest.mark.parametrize(("value_max", "tail_bytes_max"), [(1 << 20, 65_536), (80_000, 40_000)])
def test_a_tail_that_grows_fast_waits_for_no_commits(monkeypatch, value_max, tail_bytes_max):
    world = world_with(monkeypatch, value_max=value_max)
    for _ in range(8):
        at_once(world, [[b"lpush", b"q", 3 * TASK]] * CLIENTS)
        assert rows_of(world).tail_bytes <= tail_bytes_max


def new_fields(start, stop):
    return [b"hset", b"h", *(word for each in range(start, stop) for word in (b"%d" % each, b"v"))]


@pytest.mark.slow
@pytest.mark.parametrize("size", [4_000, 12_000])
def test_scattered_batches_share_their_pages(monkeypatch, size):
    world = world_with(monkeypatch)
    answers_to(world, "n1", new_fields(0, size))
    at_once(world, [new_fields(size, size + 200)])
    before = world.counts.pages_written
    for start in range(size + 200, size + 5200, 200):
        at_once(world, [new_fields(start, start + 200)])
        assert rows_of(world).tail_bytes <= LIMITS.tail_bytes_max
    assert world.counts.pages_written - before <= 200
    for _ in range(LIMITS.checkpoint_commits + 1):
        at_once(world, [[b"hlen", b"h"]])
    assert rows_of(world).tail_bytes < LIMITS.checkpoint_bytes
    let_n3_lead(world)
    last = [b"%d" % each for each in range(size + 5100, size + 5200)]
    assert answers_to(world, "n3", [b"hmget", b"h", *last]) == [[b"v"] * 100]


def test_the_next_leader_has_all_of_a_long_tail(monkeypatch):
    world = world_with(monkeypatch)
    at_once(world, [PUSH] * 40)
    assert not world.counts.checkpoints
    let_n3_lead(world)
    assert answers_to(world, "n3", [b"lrange", b"q", b"0", b"-1"]) == [[TASK] * 40]
    assert world.counts.checkpoints == 1


def test_tasks_that_are_taken_at_once_need_no_checkpoint(monkeypatch):
    world = world_with(monkeypatch)
    at_once(world, [PUSH, [b"rpop", b"q"]])
    tail_bytes = rows_of(world).tail_bytes
    for _ in range(10):
        at_once(world, [PUSH, [b"rpop", b"q"]])
    assert rows_of(world).tail_bytes == tail_bytes


@pytest.mark.slow
def test_two_thousand_keys_expire_within_0_6_seconds_under_load(monkeypatch):
    world = world_with(monkeypatch)
    expiry_at = world.now + 1
    answers_to(world, "n1", *[[b"set", b"%d" % key, b"", b"ex", b"1"] for key in range(2000)])
    while any(layout.below(rows_of(world), layout.EXPIRY)):
        assert world.now < expiry_at + 0.6
        at_once(world, [PUSH] * CLIENTS)


@pytest.mark.slow
def test_full_owners_stop_producers_soon_and_delay_no_checkpoint(monkeypatch):
    """Once owners have no room, pushes are refused, but workers move tasks and keys expire."""
    world = world_with(monkeypatch)

    def serve(node, request, real=world.serve):
        if isinstance(request, op.Write) and request.keys[0].startswith(ROOM_PREFIX):
            reply = op.Refused(request.request_id, op.FailureCode.FULL, "no room")
            world.later(world.at, node, lambda: node.on_store_replies([reply]))
        else:
            real(node, request)

    at_once(world, [[b"set", b"session", b"", b"px", b"1200"], *[PUSH] * 100])
    world.serve = serve
    for _ in range(LIMITS.checkpoint_commits // 2):
        at_once(world, [PUSH] * CLIENTS)
    assert {each["ending"] for each in at_once(world, [PUSH] * CLIENTS)} == {Ending.REFUSED}
    for _ in range(16):
        moves = at_once(world, [[b"rpoplpush", b"q", b"taken"]] * CLIENTS)
        assert [each["answers"] for each in moves] == [[TASK]] * CLIENTS
        assert rows_of(world).tail_bytes <= LIMITS.checkpoint_bytes
    assert not any(layout.below(rows_of(world), layout.EXPIRY))
