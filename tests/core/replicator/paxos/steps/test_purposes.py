"""Which steps write state, and how its record shows that."""

import pickle
import random
from itertools import pairwise

import msgpack
import pytest

from cluster.core.messages.operations import CACHED, PROTECTED, RESTORED, RESTORED_OVER, Purpose
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, execute_steps
from cluster.core.storage import claims
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, boot_of, hlc_of, stamp
from cluster.core.storage.integers import body_of_integer
from cluster.core.storage.protection import adds_data, is_state, must_keep, purpose_of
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
    assert is_state(record_after(None, add(body)))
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
        assert not is_state(value)


def test_a_loaded_text_of_16_hexadecimal_digits_is_no_lease():
    loaded = step(Act.REPLACE, rec.lease_body(1), b"\0" + claims.token_of(CLAIM), TTL_MS)
    assert not rec.is_lease(rec.as_seen(record_after(CLAIM, loaded), WALL_MS))
    assert rec.is_lease(rec.as_seen(record_after(None, add(rec.lease_body(1))), WALL_MS))


STATE_COMMANDS = [
    "set {} nx", "set {} EX 5 NX", "set {} nx ex 86400", "setnx {}", "getset {}", "set {} get",
    "append {}", "incr", "incrbyfloat 0.5", "hset field {}", "hincrby field 1", "sadd {}",
    "rpush {}", "zadd 1 {}", "setbit 7 1", "pfadd {}",
]  # fmt: skip
PLAIN_COMMANDS = ["set {}", "set {} ex 5", "setex 86400 {}", "psetex 9000 {}"]
EXPIRY_COMMANDS = ["expire 900", "pexpire 9000 nx", "persist", "getex ex 60"]


@pytest.mark.parametrize("value", ["v", "p" * 900])
@pytest.mark.parametrize("line", STATE_COMMANDS + PLAIN_COMMANDS)
def test_the_redis_command_decides_and_its_value_and_ttl_do_not(line, value):
    expected = Purpose.REDIS_STATE if line in STATE_COMMANDS else Purpose.CACHE
    written = record_after(None, command(line.format(value)))
    assert purpose_of(written) is expected
    for later in PLAIN_COMMANDS + EXPIRY_COMMANDS[:1]:
        assert purpose_of(record_after(written, command(later.format("r" * 900)))) is expected


@pytest.mark.parametrize(
    ("lines", "purpose"),
    [
        (["set 0", "incr"], Purpose.REDIS_STATE),
        (["del", "set token nx"], Purpose.REDIS_STATE),
        (["set other xx"], Purpose.REDIS_STATE),
        (["append x", "del", "set page"], Purpose.CACHE),
        (["incr", "set page"], Purpose.CACHE),  # the increment fails
        *((["set page", line], Purpose.CACHE) for line in EXPIRY_COMMANDS),
    ],
)
def test_commands_that_share_a_step_count_one_by_one(lines, purpose):
    held = record_after(None, command("set page"))
    assert purpose_of(record_after(held, command(*lines))) is purpose


def test_scripts_and_watched_transactions_write_state_unless_they_only_set_an_expiry():
    held = record_after(None, command("set page"))
    version = version_of(held, WALL_MS)
    assert is_state(record_after(held, command("set token", version=version)))
    assert not is_state(record_after(held, command("expire 5", version=version)))
    assert not is_state(record_after(held, command("set token", version=b""))), "a plain MULTI"


@pytest.mark.parametrize("seed", range(20))
def test_a_key_is_state_from_a_modifying_call_until_it_is_deleted_or_declared_as_cache(seed):
    rng, held, expected = random.Random(seed), None, Purpose.CACHE
    for _ in range(40):
        text = "p" * rng.choice([1, 128, 129, 900])
        body, ttl_ms = b"\x01" + text.encode(), rng.choice([0, 1_000, 86_400_000])
        each, expected = rng.choice(
            [
                (step(Act.SET, body, ttl_ms=ttl_ms), expected),
                (command(f"set {text}"), expected),
                (step(Act.SET, body, ttl_ms=ttl_ms, purpose=Purpose.STATE), Purpose.STATE),
                (step(Act.SET, body, ttl_ms=ttl_ms, purpose=Purpose.CACHE), Purpose.CACHE),
                (command(f"getset {text}"), max(expected, Purpose.REDIS_STATE)),
                (step(Act.DELETE), Purpose.CACHE),
            ]
        )
        held = record_after(held, each)
        assert purpose_of(held) is expected


def test_a_plain_write_after_the_expiry_is_cache():
    expired = rec.rewritten_as(record_after(None, add(TOKEN)), ballot(END_MS << 16, 1), WALL_MS)
    assert not is_state(record_after(expired, step(Act.SET, TOKEN)))


@pytest.mark.parametrize(
    ("key", "is_by_redis", "declared", "is_kept"),
    [
        (b"redis-db1:k", True, (), True),
        (b"redis-db1:k", True, (0, 2, 11), True),
        (b"redis-db1:k", True, (1,), False),
        (b"redis-db1:k", False, (1,), False),  # such as a counter of release 0.11.0
        (b"k", True, (1,), True),
        (b"k", True, (0,), False),
        (b"k", False, (0,), True),
    ],
)
def test_a_declared_database_frees_what_redis_clients_wrote(key, is_by_redis, declared, is_kept):
    record = record_after(None, command("setnx token") if is_by_redis else add(TOKEN))
    assert must_keep(declared, key, record) == is_kept
    table = RecordTable(1, declared)
    table.apply(key, record)
    assert (table.protected_bytes, table.values_in(0)) == (is_kept * table.held_bytes, not is_kept)


def test_an_import_replaces_and_protects_a_value_in_one_step():
    held = record_after(None, step(Act.SET, b"\x01old"))
    assert execute_steps([add(TOKEN, RESTORED)], held, ballot(END_MS, 1), WALL_MS)[0] is None
    after = record_after(held, add(TOKEN, RESTORED_OVER))
    assert (rec.body_of(after), rec.expiry_of(after), is_state(after)) == (TOKEN, END_MS, True)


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
        ("setnx a", "append b", True),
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
    assert is_state(record) == (condition == PROTECTED)
    assert boot_of(rec.value_stamp_of(record)) == BOOT


@pytest.mark.parametrize(
    ("body", "purpose"),
    [
        (rec.lease_body(1), Purpose.STATE),
        (body_of_integer(7), Purpose.STATE),
        (TOKEN, Purpose.REDIS_STATE),
        (b"\x03" + msgpack.packb({b"text": bytes(200)}), Purpose.REDIS_STATE),
        (b"\x03" + msgpack.packb([bytes(200)]), Purpose.REDIS_STATE),
        (b"\x03" + msgpack.packb({"loaded": bytes(200)}), Purpose.CACHE),
        (b"\x02" + bytes(200), Purpose.CACHE),
    ],
)
def test_unmarked_registers_of_earlier_releases(body, purpose):
    assert purpose_of(rec.make(OLD, body, END_MS)) is purpose


@pytest.mark.parametrize(
    ("body", "purpose"),
    [
        (b"\x01" + pickle.dumps({}), Purpose.REDIS_STATE),
        (b"\x02worker 1", Purpose.STATE),
        (b"\x0141", Purpose.STATE),
        (b"\x01-0.5", Purpose.STATE),
        (b"\x01" + bytes(200), Purpose.STATE),
        (b"\x01" + rec.FIXED_LEASE_PREFIX + b"id", Purpose.STATE),
        (body_of_integer(7), Purpose.STATE),
        (b"\x03" + msgpack.packb({b"views": b"1"}), Purpose.STATE),
    ],
)
def test_the_lock_mark_of_release_0_10_is_state(body, purpose):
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
    table.apply(b"lock", record_after(lock, step(Act.SET, TOKEN, purpose=Purpose.CACHE)))
    assert table.values_in(0) == 20
    table.expire(END_MS, 100)
    assert table.values_in(0) == 1
    table.drop(0)
    table.apply(b"new", value)
    assert table.values_in(0) == 1
    table.free_dropped(100)
    assert table.values_in(0) == 1


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("lock", [record_after(None, add(TOKEN, ttl_ms=0)), rec.make(OLD, TOKEN)])
@pytest.mark.parametrize("ending", ["del", "expire 1", "remove", "drop"])
def test_a_table_counts_locks_without_an_expiry_until_they_end(is_restored, lock, ending):
    table = RecordTable(1)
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
    assert table.values_in(0) == 0
