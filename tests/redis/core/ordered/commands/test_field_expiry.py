"""Hash fields that expire. `differential.py` compares the commands with Redis; here time passes."""

import random
from math import inf

import pytest

from chaos.simulated.rows import _garbage
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.event_setting import setting_of
from cluster.redis.core.ordered.commands import expiring_hash, layout
from cluster.redis.core.ordered.events.log import KeyEventLog
from cluster.redis.core.ordered.events.noting import NotingDatabase
from cluster.redis.core.ordered.snapshots import Snapshot
from tests.redis.core.ordered.commands.run import Store

NAMES = [b"f%d" % number for number in range(12)]
MANY = [b"%d" % number for number in range(3000)]


def upkeep(store, rows_max=1000, view=None):
    store.last = view or store.view()
    store.rows.allow(inf, inf)
    store.last.upkeep(rows_max, [])
    written = store.rows.mark()
    store.rows.keep()
    return written


def drain(store):
    while upkeep(store):
        pass


def fill(store, names, options=""):
    pairs = (word for name in names for word in (name, b"1"))
    assert store(f"HSETEX h {options} FIELDS {len(names)}", *pairs) == 1


def change(store, model, rng):
    """Execute a random write on the hash `h`, and on a dict of values and expiries."""
    names, end_ms = rng.sample(NAMES, rng.randint(1, 8)), store.wall_ms + rng.randint(1, 40)
    fields, found = f"FIELDS {len(names)}", [name for name in names if name in model]
    match rng.randrange(9):
        case 0 | 1:
            fill(store, names, f"PXAT {end_ms}")
            model |= dict.fromkeys(names, (b"1", end_ms))
        case 2:
            assert store("HSET h", names[0], b"7") == (names[0] not in model)
            model[names[0]] = b"7", 0
        case 3:
            value, expiry_ms = model.get(names[0], (b"0", 0))
            assert store("HINCRBY h", names[0], b"1") == int(value) + 1
            model[names[0]] = b"%d" % (int(value) + 1), expiry_ms
        case 4:
            answers = store(f"HPEXPIREAT h {end_ms} {fields}", *names)
            assert answers == [1 if name in model else -2 for name in names]
            model |= {name: (model[name][0], end_ms) for name in found}
        case 5:
            store(f"HPERSIST h {fields}", *names)
            model |= {name: (model[name][0], 0) for name in found}
        case 6:
            assert store("HDEL h", *names) == len(found)
            for name in found:
                del model[name]
        case 7 if model:
            assert store(rng.choice(("RENAME h other", "COPY h other"))) in ("OK", 1)
            assert store("RENAME other h") == "OK"
        case _:
            upkeep(store, rng.randint(1, 9))


@pytest.mark.parametrize("seed", range(12))
def test_random_commands_match_a_model_while_the_clock_jumps_both_ways(monkeypatch, seed):
    monkeypatch.setattr(expiring_hash, "RECLAIMED_AT_ONCE", 1)  # so that dead rows remain
    store, model, rng = Store(), {}, random.Random(seed)
    for _ in range(60):
        store.wall_ms += rng.randint(-15, 25)
        model = {name: x for name, x in model.items() if not 0 < x[1] <= store.wall_ms}
        assert store("HLEN h") == len(model)
        change(store, model, rng)
        values = {name: value for name, (value, _) in model.items()}
        times = [model[name][1] or -1 if name in model else -2 for name in NAMES]
        assert store(f"HPEXPIRETIME h FIELDS {len(NAMES)}", *NAMES) == times
        assert store("HGETALL h") == values
        assert [store("HGET h", name) for name in NAMES] == [*map(values.get, NAMES)]
        assert sorted(store("HKEYS h")) == sorted(store("HRANDFIELD h 99")) == sorted(model)
        assert sorted(store("HSCAN h 0 NOVALUES COUNT 99")[1]) == sorted(model)
        assert store("DBSIZE") == bool(model)
        pieces = Snapshot(store.rows, store.wall_ms).pieces(b"", bool, 1 << 20).pieces
        exported = {name: (v, int(*ms)) for x in pieces for name, v, *ms in x.members}
        assert (exported, [x.length for x in pieces]) == (model, [len(model)] * bool(model))
    store.wall_ms += 1000
    drain(store)
    rows = store.dump()
    assert not [*_garbage(rows)]
    assert not any(layout.below(store.rows, layout.FIELD_EXPIRY))
    assert sum(key.startswith(layout.MEMBER) for key in rows) == sum(
        not x for _, x in model.values()
    )


@pytest.mark.slow
@pytest.mark.parametrize(("hashes", "size", "kept"), [(1, 3000, 1), (1, 3000, 300), (20, 250, 2)])
def test_a_page_of_an_export_reads_few_expired_fields(hashes, size, kept):
    store, keys = Store(), NAMES[:1] + MANY[: hashes - 1]
    for key in keys:
        store("HSET", key, *(word for name in MANY[:size] for word in (name, b"v")))
        store("HPEXPIRE", key, b"5", b"FIELDS", b"%d" % (size - kept), *MANY[kept:size])
    store.wall_ms += 5
    assert store("EXISTS", *keys) == hashes
    cursor, found = b"", {key: [] for key in keys}
    while cursor is not None:
        store.rows.allow(1000, inf)
        page = Snapshot(store.rows, store.wall_ms).pieces(cursor, bool, 1 << 15)
        for piece in page.pieces:
            assert (piece.at, piece.length) == (len(found[piece.key]), kept)
            assert piece.has_field_expiries
            found[piece.key] += [name for name, *_ in piece.members]
        cursor = page.cursor
    assert all(sorted(names) == sorted(MANY[:kept]) for names in found.values())


@pytest.mark.slow
@pytest.mark.parametrize("kept", [0, 1])
def test_many_fields_expire_at_once_in_bounded_steps(kept):
    store = Store()
    fill(store, MANY, "PX 10")
    if kept:
        store("HSET h kept v")
    store.wall_ms += 10
    assert store("HLEN h") == kept
    assert store.touched < 500
    assert store("HRANDFIELD h") == (b"kept" if kept else None)
    while written := upkeep(store):
        assert written < 1100
        assert not store.last.changed, "WATCH must not notice fields that were gone already"
    assert len(store.dump()) == (4 if kept else 1)


def test_a_hash_whose_expiries_are_gone_has_the_rows_of_a_plain_one():
    store, plain = Store(), Store()
    store("HSETEX h EX 5 FIELDS 2 a 1 b 2")
    store("HPERSIST h FIELDS 1 a")
    store("HSET h b 2")
    plain("HSET h a 1 b 2")
    assert store.dump() == plain.dump()


def test_removing_most_of_a_large_hash_keeps_the_other_expiries():
    store = Store()
    fill(store, MANY[:600], "EX 5")
    assert store("HDEL h", *MANY[1:600]) == 599
    assert store("HTTL h FIELDS 1 0") == [5]


def test_increments_and_keepttl_keep_an_expiry():
    store = Store()
    store("HSETEX h EX 5 FIELDS 1 a 1")
    for line in ("HINCRBY h a 1", "HINCRBYFLOAT h a 0.5", "HSETEX h KEEPTTL FIELDS 1 a x"):
        store(line)
        assert store("HPTTL h FIELDS 1 a") == [5000]


def test_a_failed_command_does_not_revive_the_fields_that_it_found_expired():
    store = Store()
    store("HSET h text x")
    store("HSETEX h PX 10 FIELDS 1 a 1")
    store.wall_ms += 10
    assert store("HINCRBY h text 1") == "-ERR hash value is not an integer"
    store.wall_ms -= 5
    assert store("HKEYS h") == [b"text"]


@pytest.mark.parametrize("is_read", [False, True])
def test_expired_fields_send_their_events_whether_or_not_they_are_read(is_read):
    store, log, seen = Store(), KeyEventLog(), []
    log.follow(setting_of("EA"))
    store("HSETEX h PX 10 FIELDS 2 a 1 b 2")
    store("HSETEX h PX 20 FIELDS 1 c 3")
    for _ in range(3):
        store.wall_ms += 10
        view = NotingDatabase(store.keys(), log, notes_misses=False)
        if is_read:
            view.call(COMMANDS["hset"], [b"hset", b"h", b"odd", b"number", b"of words"])
            view.call(COMMANDS["hlen"], [b"hlen", b"h"])
        upkeep(store, view=view)
        seen.append([event.name for event in log.take()])
    assert seen == [["hexpired"], ["hexpired", "del"], []]


def test_the_rows_of_an_expiry_are_those_of_the_stored_format():
    store, at, digest = Store(), (1_800_000_000_000).to_bytes(8), layout.digest_of
    store("HSETEX h PXAT 1800000000000 FIELDS 1 f v")
    one, zero = (1).to_bytes(8), bytes(8)
    assert store.dump() == {
        b"k" + digest(b"h"): b"h" + zero + b"\0\1h" + one + one + at + zero,
        b"m" + one + b"n" + digest(b"f"): b"\0\0\0\1fv",
        b"m" + one + b"t" + digest(b"f"): at,
        b"m" + one + b"x" + at + digest(b"f"): b"",
        b"x" + at + digest(b"h"): b"",
        b"n": one,
        b"i": one,
    }
