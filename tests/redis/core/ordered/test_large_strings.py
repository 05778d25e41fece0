"""Small changes of a large string share one copy and one commit, and can be undone."""

import random
import tracemalloc

import pytest

from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.rows import STEP_BYTES, Rows, TooManyRowsError
from cluster.redis.core.ordered.transactions import Ending, Transaction, TransactionKind
from tests.redis.core.ordered.commands.run import VALUE_MAX, Store
from tests.redis.core.ordered.kit.calm import answers_to
from tests.redis.core.ordered.test_under_load import at_once, world_with

SIZE_BYTES = 600_000
CHANGES = b"setbit k %d 1", b"append k %d", b"setrange k %d x", b"bitfield k incrby u8 %d 1"
READS = b"getbit k %d", b"getrange k 0 %d", b"bitfield_ro k get u8 %d"


@pytest.mark.slow
@pytest.mark.parametrize("size_bytes", [SIZE_BYTES, 6_000_000])
@pytest.mark.parametrize("line", CHANGES + READS)
def test_a_pipeline_takes_one_commit(monkeypatch, line, size_bytes):
    world = world_with(monkeypatch, value_max=8 << 20)
    answers_to(world, "n1", [b"set", b"k", bytes(size_bytes)])
    commands = [(line % number).split() for number in range(70)]
    call = world.submit_transaction("n1", Transaction(commands, TransactionKind.PIPELINE), 16)
    world.run_for(0.5)
    assert len(call["answers"]) == len(commands)


def test_many_clients_share_a_copy(monkeypatch):
    world = world_with(monkeypatch)
    answers_to(world, "n1", [b"set", b"k", bytes(SIZE_BYTES)])
    before = world.counts.commits
    calls = at_once(world, [[b"setbit", b"k", b"%d" % bit, b"1"] for bit in range(30)])
    world.run_for(1)
    assert {each["ending"] for each in calls} == {Ending.DONE}
    assert world.counts.commits - before == 2


@pytest.mark.parametrize("line", CHANGES)
def test_a_transaction_takes_the_memory_of_one_copy(line):
    store = Store()
    store("SET k", bytes(SIZE_BYTES))
    view = store.view()
    tracemalloc.start()
    try:
        for words in ((line % number).split() for number in range(70)):
            view.call(COMMANDS[words[0].decode()], words)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 2 * SIZE_BYTES
    assert [*view.changed] == [b"k"]


def test_a_long_string_keeps_its_expiry_and_its_limit():
    store = Store()
    store("SET k", bytes(1000), b"EX", b"60")
    assert store("APPEND k ab") == 1002
    assert store("SETRANGE k 1003 d") == 1004
    assert store("SETBIT k 8039 0") == 0
    assert store("BITFIELD k SET u8 #1000 65 INCRBY u8 #1000 1") == [97, 66]
    assert "exceeds maximum" in store(f"SETRANGE k {VALUE_MAX} x")
    assert store("GET k") == bytes(1000) + b"Bb\0d\0"
    assert store("TTL k") == 60


def test_further_values_and_growth_count_in_full():
    rows = Rows()
    for key in b"a", b"b":
        rows.put(key, bytes(100 * STEP_BYTES))
    for work in lambda: rows.peek(b"b"), lambda: rows.patch(b"a", {}, 200 * STEP_BYTES):
        rows.allow(steps_max=50, bytes_max=10**9)
        rows.peek(b"a")
        with pytest.raises(TooManyRowsError):
            work()


def test_patches_are_undone_and_kept_like_other_changes():
    rng, rows, value = random.Random(1), Rows(), None
    values_at = {0: None}
    for _ in range(1000):
        match rng.choice(["patch", "patch", "patch", "put", "delete", "clear", "undo", "keep"]):
            case "patch":
                parts = {rng.randrange(30): rng.randbytes(rng.randrange(5)) for _ in range(2)}
                value = value or b""
                for at, part in parts.items():
                    value = value[:at].ljust(at, b"\0") + part + value[at + len(part) :]
                rows.patch(b"k", parts, len(value))
            case "put":
                value = rng.randbytes(10)
                rows.put(b"k", value)
            case "delete":
                value = None
                rows.delete(b"k")
            case "clear":
                value = None
                rows.clear()
            case "undo":
                mark, value = rng.choice([*values_at.items()])
                rows.undo(mark)
                values_at = {at: each for at, each in values_at.items() if at < mark}
            case "keep":
                rows.keep()
                values_at.clear()
                assert repr(rows.table.get(b"k")) == repr(value)
        values_at[rows.mark()] = value
        assert repr(rows.get(b"k")) == repr(value), "no reader gets the draft itself"
