"""The shared table never returns an outdated entry, despite stopped workers and damage."""

import random

import pytest

from cluster.client.near import shared_table
from cluster.client.near.shared_table import (
    HINTS,
    SIZE_MIN,
    SIZE_PER_BUCKET,
    STATE_BYTES_MAX,
    WAYS,
    PlainMemory,
    SharedTable,
)
from tests.client.near.table_kit import at_every_line, fill, interrupted

KEY = 7
BUCKETS = SIZE_MIN // SIZE_PER_BUCKET
NEIGHBOUR = KEY + BUCKETS


def two_workers():
    memory = PlainMemory(SIZE_MIN)
    return memory, SharedTable(memory, random.Random(1)), SharedTable(memory, random.Random(2))


def test_an_update_sees_the_entry_and_advances_the_ticket():
    _, one, other = two_workers()
    fence, _ = one.ticket(KEY)
    fill(one, KEY, b"1")
    seen = []
    assert other.update(KEY, lambda *arguments: seen.append(arguments))
    assert seen == [(b"1", (fence, 1))]
    assert (one.get(KEY), one.get(NEIGHBOUR), one.ticket(KEY)) == (b"1", None, (fence, 2))
    other.invalidate(KEY)
    assert one.get(KEY) is None
    assert one.ticket(KEY)[0] != fence


def test_an_update_that_raises_removes_the_entry_and_releases_the_lock():
    _, table, _ = two_workers()
    fill(table, KEY, b"1")
    with pytest.raises(ZeroDivisionError):
        table.update(KEY, lambda *_: 1 / 0)
    assert table.get(KEY) is None
    assert fill(table, KEY, b"2")


def test_only_an_intact_or_invalidated_bucket_rules_out_an_entry():
    memory, table, _ = two_workers()
    fill(table, KEY, b"1")
    assert [*map(table.may_hold, (KEY, NEIGHBOUR))] == [True, False]
    memory.buffer[memory.buffer.find(KEY.to_bytes(8), table.bucket_of(KEY))] = 1  # half written
    assert (table.get(KEY), table.may_hold(KEY)) == (None, True)
    table.invalidate(KEY)
    assert not table.may_hold(KEY)


def test_the_state_lock_is_exclusive_and_leaves_the_buckets_free():
    _, one, other = two_workers()
    assert not one.with_state_lock(lambda: other.with_state_lock(lambda: True))
    assert one.with_state_lock(lambda: fill(other, 0, b"1"))


def test_an_entry_that_is_too_large_still_removes_the_old_one():
    _, table, _ = two_workers()
    fill(table, KEY, b"1")
    assert not fill(table, KEY, bytes(SIZE_MIN))
    assert table.get(KEY) is None


@pytest.mark.parametrize(("step", "size", "kept"), [(BUCKETS, 1, WAYS), (1, 5000, 3)])
def test_a_full_bucket_or_ring_keeps_the_newest_entries(step, size, kept):
    _, table, _ = two_workers()
    for number in range(20):
        assert fill(table, number * step, bytes([number]) * size)
    assert [each for each in range(20) if table.get(each * step)] == [*range(20 - kept, 20)]


OUTDATING = {
    "put": lambda table: fill(table, KEY, b"2"),
    "invalidate": lambda table: table.invalidate(KEY),
}
STOPPED = {
    "put": lambda table, ticket: fill(table, KEY, b"1", ticket),
    "neighbour": lambda table, _: fill(table, NEIGHBOUR, b"0"),
    "reset": lambda table, _: (table.invalidate(KEY), table.ticket(KEY)),
}


def check_stopped_worker(stopped, outdate):
    def attempt(line_number):
        _, one, other = two_workers()
        fill(one, KEY, b"1")
        tickets = [one.ticket(KEY)]

        def meanwhile():
            tickets.append(other.ticket(KEY))
            outdate(other)
            assert other.get(KEY) != b"1"
            assert fill(other, KEY + 1, b"1")

        if not interrupted(lambda: stopped(one, tickets[0]), shared_table, line_number, meanwhile):
            return False
        assert other.get(KEY) != b"1"
        assert other.ticket(KEY) not in tickets
        assert fill(other, KEY, b"3")
        return True

    at_every_line(attempt)


@pytest.mark.parametrize("outdating", OUTDATING)
@pytest.mark.parametrize("stopped", STOPPED)
def test_a_change_takes_effect_wherever_another_worker_is_stopped(stopped, outdating):
    check_stopped_worker(STOPPED[stopped], OUTDATING[outdating])


@pytest.mark.parametrize(
    "bug",
    [
        (PlainMemory, "run_locked", lambda _memory, _at, change: change()),
        (SharedTable, "invalidate", lambda _table, _hashed: None),
    ],
    ids=["no lock", "no fallback"],
)
def test_that_check_finds_planted_bugs(bug, monkeypatch):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        check_stopped_worker(STOPPED["put"], OUTDATING["put"])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_late_answers_held_locks_and_damage_only_cause_misses(seed):
    rng = random.Random(seed)
    memory, *tables = two_workers()
    newest = dict.fromkeys([KEY + 1, *range(KEY, 7 * BUCKETS, BUCKETS)], bytes(4))
    answers, hits = [], 0
    for step in range(1, 2000):
        table, key, draw = rng.choice(tables), rng.choice([*newest]), rng.random()
        if draw < 0.35:
            answers.append((key, (newest[key] + bytes([key])) * 50, table.ticket(key)))
        elif draw < 0.8:
            if answers:
                fill(table, *answers.pop(rng.randrange(len(answers))))
        elif draw < 0.95:
            newest[key] = step.to_bytes(4)
            if draw > 0.93:
                memory.locked.add(table.bucket_of(key))
            fill(table, key, (newest[key] + bytes([key])) * 50)
            memory.locked.clear()
        else:
            in_bucket = table.bucket_of(key) + 8 * rng.randrange(32)
            at = rng.choice([8 * HINTS, in_bucket, rng.randrange(SIZE_MIN - 4096)])
            size = rng.choice([1, 8, 4096])
            memory.buffer[at : at + size] = rng.choice([bytes, rng.randbytes])(size)
        entry = table.get(key)
        assert entry in (None, (newest[key] + bytes([key])) * 50)
        hits += entry is not None
    assert hits > 200


def test_the_state_survives_damage_to_one_copy():
    memory, one, other = two_workers()
    assert other.read_state() is None
    one.write_state(bytes(STATE_BYTES_MAX))
    assert other.read_state() == bytes(STATE_BYTES_MAX)
    one.write_state(b"cursors")
    memory.buffer[memory.buffer.find(b"cursors")] = 0
    assert other.read_state() == b"cursors"
    memory.buffer[memory.buffer.find(b"cursors")] = 0
    assert one.read_state() is None
    with pytest.raises(ValueError, match=str(STATE_BYTES_MAX + 1)):
        one.write_state(bytes(STATE_BYTES_MAX + 1))
