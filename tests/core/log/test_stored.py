"""A stored log applies only committed entries, and replaces the others as a list would."""

import random

import msgpack
import pytest

from cluster.core.log import stored
from cluster.core.log.changes import CLEAR
from cluster.core.log.entries import START, Image, LogEntry, Position
from cluster.core.log.stored import ENTRY_MEMORY_BYTES, StoredLog
from cluster.core.log.table import RowTable
from tests.core.log.kit.tables import SEEDS, check_table, random_changes, with_changes
from tests.core.log.kit.toy import ToyTable


def rows_after(entries):
    rows = {}
    for entry in entries:
        for chunk in entry.chunks:
            rows = {} if chunk == CLEAR else with_changes(rows, msgpack.unpackb(chunk))
    return rows


def entry_after(previous, term, committed, *chunks):
    return LogEntry(previous, Position(term, previous.index + 1), committed, chunks)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_log_follows_changing_leaders(monkeypatch, seed):
    """`chain` has the entries of the present leader, of which `committed` are committed."""
    monkeypatch.setattr(stored, "APPLIED_ROWS", 5)
    rng, log, chain, term, committed = random.Random(seed), StoredLog(), [], 1, 0
    for _ in range(40):
        if rng.random() < 0.3:
            term += 1
            del chain[rng.randint(committed, len(chain)) :]
        committed = rng.randint(committed, len(chain))
        chunks = [
            CLEAR if rng.random() < 0.05 else msgpack.packb(random_changes(rng))
            for _ in range(rng.randint(1, 3))
        ]
        chain.append(entry_after(chain[-1].position if chain else START, term, committed, *chunks))
        assert log.accept(chain[-1])
        assert not log.accept(rng.choice(chain)), "a repeat changes nothing"
        assert not log.accept(entry_after(Position(term, len(chain) + 1), term, 0, CLEAR)), "a gap"
        assert (log.last, log.committed) == (chain[-1].position, committed)

        if not log.apply_some():
            assert log.applied.index == committed
            check_table(log.table, rows_after(chain[:committed]))
        log.trim(rng.randint(0, len(chain)), rng.choice([0, 1 << 20]))
        kept = [each for each in chain if log.has(each.previous)]
        assert kept[0].previous <= log.applied, "only applied entries are dropped"
        assert [*log.entries_after(kept[0].previous)] == chain[-len(kept) :]
        assert log.entries_bytes == sum(each.size_bytes + ENTRY_MEMORY_BYTES for each in kept)


def log_with_a_row():
    log, table = StoredLog(), RowTable()
    table.change({b"k": b"old"})
    log.install(Image(1, Position(1, 5), table))
    return log


def test_a_committed_entry_is_never_replaced():
    log = log_with_a_row()
    assert log.accept(entry_after(log.last, 1, 5, CLEAR))
    log.note_committed()
    assert not log.accept(entry_after(Position(1, 5), 2, 5, msgpack.packb({})))
    assert log.last == (1, 6)


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_former_leader_keeps_only_what_is_committed(is_committed):
    """It has logged one change, kept another, and is in the middle of a third."""
    log = log_with_a_row()
    rows = log.lend(ToyTable)
    rows.put(b"k", b"logged")
    rows.keep()
    assert log.accept(entry_after(log.last, 1, 5, *rows.uncommitted.take_chunks()))
    if is_committed:
        log.note_committed()
    rows.uncommitted.note_clear(rows.table.copy())
    rows.table.become(RowTable())
    rows.put(b"open", b"")
    [*log.taking_back()]
    check_table(log.table, {b"k": b"logged" if is_committed else b"old"})

    assert log.accept(entry_after(log.last, 2, 6, CLEAR)), "the next leader has that entry"
    assert not log.apply_some()
    check_table(log.table, {b"k": b"logged"})
