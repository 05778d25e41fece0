"""Which steps write a counter or a lock, and how its record tells that."""

import pickle
from itertools import pairwise

import msgpack
import pytest

from cluster.core.messages.operations import CACHED, PROTECTED, RESTORED, RESTORED_OVER, UNDECLARED
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, execute_steps
from cluster.core.storage import claims
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, boot_of, hlc_of, stamp
from cluster.core.storage.integers import body_of_integer
from cluster.core.storage.protection import Purpose, adds_data, is_protected, purpose_of
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS
from cluster.redis.core.commands.calls import body_of_calls, version_of
from cluster.redis.core.register_steps import KEY_COMMANDS
from tests.core.replicator.paxos.test_atomic import TTL_MS, WALL_MS, step

BOOT = 7
OLD = ballot((WALL_MS - 1) << COUNTER_BITS, 3)
END_MS = WALL_MS + TTL_MS
TOKEN = b"\x01token"
SHAPES = [TOKEN, b"\x02worker 1", body_of_integer(1), rec.lease_body(0xAB)]
CLAIM = claims.claimed(None, OLD, WALL_MS)


def record_after(held, *steps):
    """Write the steps one by one, and check that the writer gets the stamp that readers see."""
    for each in steps:
        at = ballot(max(hlc_of(held or b""), WALL_MS << COUNTER_BITS) + STRIDE, BOOT)
        held, ((_, result),) = execute_steps([each], held, at, WALL_MS)
        assert rec.check(held, 1_000).startswith(at)
        assert each.act is Act.TOUCH or result.stamp == rec.value_stamp_of(held)
    return held


def add(body, condition=PROTECTED, ttl_ms=TTL_MS):
    return step(Act.ADD, body, condition, ttl_ms)


def of_release_0_10(body):
    """Return a record with the mark that this release gave to all counters and locks."""
    return rec.make(OLD[:8] + b"\x80" + OLD[9:], body, END_MS)


def command(*lines, version=None):
    """Return a step of Redis commands, which are written without their key."""
    calls = [line.encode().split() for line in lines]
    body = body_of_calls(calls, 1_000, version)
    return AtomicStep(None, 0, Act.COMMAND, body, calls=KEY_COMMANDS.prepare(body, b"", 1_000))


@pytest.mark.parametrize("body", SHAPES)
def test_the_operation_decides_whether_a_value_is_a_lock_and_its_shape_does_not(body):
    loaded = step(Act.REPLACE, body, b"\0" + claims.token_of(CLAIM), TTL_MS)
    assert is_protected(record_after(None, add(body)))
    for value in (
        record_after(CLAIM, loaded),
        record_after(CLAIM, loaded, step(Act.REPLACE, body, ttl_ms=TTL_MS)),
        record_after(None, add(body, CACHED)),
        record_after(None, step(Act.SET, body, ttl_ms=TTL_MS)),
        record_after(None, step(Act.SET, body), step(Act.EXPIRE, ttl_ms=TTL_MS)),
        record_after(
            rec.make(stamp(1 << COUNTER_BITS, 1), body, END_MS), step(Act.TOUCH, ttl_ms=2 * TTL_MS)
        ),
    ):
        assert not is_protected(value)


def test_a_loaded_text_of_16_hexadecimal_digits_is_no_lease():
    loaded = step(Act.REPLACE, rec.lease_body(1), b"\0" + claims.token_of(CLAIM), TTL_MS)
    assert not rec.is_lease(rec.as_seen(record_after(CLAIM, loaded), WALL_MS))
    assert rec.is_lease(rec.as_seen(record_after(None, add(rec.lease_body(1))), WALL_MS))


@pytest.mark.parametrize(("size", "is_lock"), [(128, True), (129, False)])
def test_only_an_undeclared_lock_needs_a_short_value(size, is_lock):
    body = b"\x01" + bytes(size)
    assert is_protected(record_after(None, add(body, UNDECLARED))) == is_lock
    assert is_protected(record_after(None, add(body, PROTECTED, ttl_ms=0)))


@pytest.mark.parametrize("taking", ["setnx token", "set token nx ex 600"])
def test_a_lasting_conditional_write_stays_undeclared_until_it_is_incremented(taking):
    taken = record_after(None, command(taking))
    for change in ("expire 900", "set other xx", "set 5"):
        assert purpose_of(record_after(taken, command(change))) is Purpose.UNDECLARED
    assert is_protected(record_after(taken, command("set 5"), command("incr")))
    assert purpose_of(record_after(taken, command("set " + "p" * 129))) is Purpose.CACHED


def test_a_lock_stays_protected_when_it_is_extended():
    taken = record_after(None, command("set token nx ex 5"))
    assert is_protected(record_after(taken, command("expire 900"), command("persist")))


def test_a_lock_that_is_taken_in_the_same_step_as_a_delete_is_protected():
    held = record_after(None, command("set page"))
    assert is_protected(record_after(held, command("del", "set token nx ex 5")))


@pytest.mark.parametrize(
    ("taking", "is_lock"),
    [
        (command("set token nx px 5000"), True),
        (command("set token EX 5 NX"), True),
        (command("set token px 5000", version=version_of(None, WALL_MS)), True),
        (command("set token px 5000", version=b""), False),
        (command("set nx px 5000"), False),
        (command("hset tokens 5", "expire 5", version=version_of(None, WALL_MS)), True),
        (command("set token nx ex 59"), True),
        (command("set token nx ex 60"), False),
        (command("setnx token"), False),
        (command("set " + "p" * 129 + " nx"), False),
        (command("set " + "p" * 129, "incr"), False),
        (command("incr", "expire 5"), True),
        (command("decrby 2"), True),
        (command("incrbyfloat 0.5"), True),
        (command("hincrby field 1"), True),
        (command("zincrby 1 member"), True),
        (command("zadd INCR 1 member"), True),
        (command("zadd 1 member"), False),
        (command("bitfield incrby u8 0 1"), True),
        (command("bitfield set u8 0 1"), False),
        (command("hset field token", "expire 5"), False),
    ],
)
def test_redis_commands_protect_increments_and_brief_conditional_writes(taking, is_lock):
    assert is_protected(record_after(None, taking)) == is_lock


@pytest.mark.parametrize(
    ("change", "is_lock"),
    [
        (step(Act.TOUCH, ttl_ms=2 * TTL_MS), True),
        (step(Act.EXPIRE, ttl_ms=2 * TTL_MS), True),
        (step(Act.SET, b"\x011", ttl_ms=TTL_MS), True),
        (step(Act.REPLACE, TOKEN, b"\x011", TTL_MS), True),
        (step(Act.UPDATE, TOKEN, b"\x011"), True),
        (command("pexpire 9000"), True),
        (command("set 1 xx px 9000"), True),
        (command("set other xx px 9000"), True),
        (command("getset other"), True),
        (step(Act.SET, TOKEN, ttl_ms=TTL_MS), True),
        (step(Act.INCREMENT, body_of_integer(1)), True),
        (command("incr"), True),
        (command("set " + "p" * 129), False),
        (step(Act.SET, b"\x01" + bytes(129)), False),
    ],
)
def test_only_a_long_value_ends_the_protection(change, is_lock):
    for held in (record_after(None, add(b"\x011")), of_release_0_10(b"\x011")):
        assert is_protected(record_after(held, change)) == is_lock


def test_a_counter_is_protected_from_its_first_increment_until_it_is_deleted():
    zero = step(Act.SET, body_of_integer(0))
    counter = record_after(None, zero, step(Act.INCREMENT, body_of_integer(1)))
    assert is_protected(counter)
    assert is_protected(record_after(counter, zero))
    assert not is_protected(record_after(counter, step(Act.DELETE), zero))


def test_a_long_hash_of_counters_stays_protected():
    held = record_after(None, command("hincrby views 1"), command("hset text " + "p" * 200))
    assert is_protected(record_after(held, step(Act.EXPIRE, ttl_ms=TTL_MS)))
    assert is_protected(record_after(None, add(rec.body_of(held), RESTORED)))


def test_an_import_replaces_and_protects_a_value_in_one_step():
    held = record_after(None, step(Act.SET, b"\x01old"))
    assert execute_steps([add(TOKEN, RESTORED)], held, ballot(END_MS, 1), WALL_MS)[0] is None
    after = record_after(held, add(TOKEN, RESTORED_OVER))
    assert (rec.body_of(after), rec.expiry_of(after), is_protected(after)) == (TOKEN, END_MS, True)


@pytest.mark.parametrize(
    ("first", "then", "does_add"),
    [
        ("set 9", "incrby 1000000000", False),
        ("set 9", "incrbyfloat 0.123456789", False),
        ("hset views 9", "hincrby views 1", False),
        ("hincrby views 9", "hincrby v 1", True),
        ("zincrby 1 a", "zincrby 1 b", True),
        ("hset a 1 b 2", "hdel a", False),
        ("set a", "append b", True),
        ("set a", "expire 5", False),
    ],
)
def test_digits_are_not_data_but_members_are(first, then, does_add):
    held = record_after(None, command(first))
    assert adds_data(held, record_after(held, command(then))) == does_add


@pytest.mark.parametrize("body", SHAPES)
@pytest.mark.parametrize("condition", [PROTECTED, CACHED])
def test_the_note_outlives_a_rewrite_under_another_ballot(body, condition):
    """A rewrite keeps whether the value is a lock, and which boot wrote it."""
    record = rec.rewritten_as(
        record_after(None, add(body, condition)), ballot(END_MS << COUNTER_BITS, 9)
    )
    assert is_protected(record) == (condition == PROTECTED)
    assert boot_of(rec.value_stamp_of(record)) == BOOT


@pytest.mark.parametrize(
    ("body", "is_lock"),
    [(TOKEN, False), (rec.lease_body(1), True), (body_of_integer(7), True), (b"\x02page", False)],
)
def test_unmarked_leases_and_counters_of_earlier_releases_are_protected(body, is_lock):
    assert is_protected(rec.make(OLD, body, END_MS)) == is_lock


@pytest.mark.parametrize(
    ("body", "purpose"),
    [
        (b"\x01" + pickle.dumps({}), Purpose.UNDECLARED),
        (b"\x02worker 1", Purpose.PROTECTED),
        (b"\x0141", Purpose.PROTECTED),
        (b"\x01-0.5", Purpose.PROTECTED),
        (b"\x01" + bytes(200), Purpose.PROTECTED),
        (b"\x01" + rec.FIXED_LEASE_PREFIX + b"id", Purpose.PROTECTED),
        (body_of_integer(7), Purpose.PROTECTED),
        (b"\x03" + msgpack.packb({b"views": b"1"}), Purpose.PROTECTED),
    ],
)
def test_counters_of_release_0_10_stay_protected_and_its_sessions_do_not(body, purpose):
    assert purpose_of(of_release_0_10(body)) is purpose


def test_the_stamps_of_a_full_batch_rise_above_the_held_record():
    steps = [add(TOKEN), step(Act.DELETE)] * (STRIDE // 2)
    at = ballot(hlc_of(OLD) + STRIDE, 1)
    _, results = execute_steps(steps, rec.tombstone(OLD), at, WALL_MS)
    stamps = [OLD, *(result.stamp for _, result in results)]
    assert all(earlier < later for earlier, later in pairwise(stamps))


def test_a_table_counts_the_values_that_may_go_before_locks():
    table, lock = RecordTable(1), record_after(None, add(TOKEN))
    value = rec.make(stamp(1 << COUNTER_BITS, 1), TOKEN, END_MS)
    keys = [b"%d" % number for number in range(40)]
    table.apply_many(keys, [value] * 40)
    table.apply_many([b"lock", keys[0]], [lock, lock])
    assert table.values_in(0) == 39
    table.apply_many(keys[1:21], [rec.tombstone(stamp(2 << COUNTER_BITS, 1))] * 20)
    table.remove(keys[1])
    table.apply(b"lock", record_after(lock, step(Act.SET, b"\x01" + bytes(129))))
    assert table.values_in(0) == 20
    table.expire(END_MS, 100)
    assert table.values_in(0) == 1
    table.drop(0)
    table.apply(b"new", value)
    assert table.values_in(0) == 1
    table.free_dropped(100)
    assert table.values_in(0) == 1


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("ending", ["del", "set " + "p" * 129, "expire 1", "remove", "drop"])
def test_a_table_counts_locks_without_an_expiry_until_they_end(is_restored, ending):
    table, lock = RecordTable(1), record_after(None, add(TOKEN, ttl_ms=0))
    keys = [b"%02d" % number for number in range(40)]
    if is_restored:
        table.restore(0, dict.fromkeys(keys, lock))
    else:
        table.apply_many(keys, [lock] * 40)
    assert (table.values_in(0), table.protected_bytes) == (0, table.held_bytes)
    if ending == "remove":
        for key in keys:
            table.remove(key)
    elif ending == "drop":
        table.drop(0)
        table.free_dropped(100)
    else:
        table.apply_many(keys, [record_after(lock, command(ending))] * 40)
        table.expire(WALL_MS + 2_000, 100)
    assert table.protected_bytes == 0
    assert table.values_in(0) == (40 if ending.startswith("set") else 0)
