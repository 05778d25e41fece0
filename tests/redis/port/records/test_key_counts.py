"""DBSIZE adds the counts on which owners agree, and lists only the other partitions."""

import random
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.core.identity.identity import ALL_SCOPES, Identity
from cluster.core.storage import counting
from cluster.core.storage import record as rec
from cluster.core.storage.scanning import scan
from cluster.core.storage.table import RecordTable
from cluster.errors import InvalidValue
from tests.measure.repair import table_of
from tests.redis.port.records.test_keyspace import note_pages
from tests.redis.port.talk import redis_cluster, talker


async def count(say, database=0, *prefixes):
    """Return the number of keys in a database, for an identity with these key prefixes."""
    return await say.services.keyspace.count(database, Identity("", ALL_SCOPES, prefixes))


async def filled(cluster, keys):
    say = await talker(cluster)
    await say("MSET " + " ".join(f"k{number} v" for number in range(keys)))
    await trio.sleep(0.1)
    return say


def change_counts(say, change):
    """Pass the answers of n2 and n3 through a function."""
    ask = say.services.store.ask

    async def changed(topic, node=None, **arguments):
        answer = await ask(topic, node, **arguments)
        return change(answer) if topic == "key_counts" and node != "n1" else answer

    say.services.store.ask = changed


@pytest.mark.slow
@virtual()
async def test_only_the_keys_that_a_client_sees_count_and_none_is_listed(monkeypatch):
    monkeypatch.setattr(counting, "COUNT_LOOKED_MAX", 400)
    async with redis_cluster(4) as cluster:
        say = await filled(cluster, 200)
        await say("SCRIPT LOAD", b"return 1")
        for line in ("DEL k0", "PEXPIRE k2 500", "SET redis-x 1 EX 99", "SELECT 1", "MSET a 1 b 1"):
            await say(line)
        await say("SELECT 16")
        await say("SET a 1")
        await trio.sleep(0.6)
        listed = note_pages(say)
        assert [await count(say, database) for database in (0, 1, 2)] == [199, 2, 0]
        assert await count(say, 0, b"k19", b"k199", b"redis-", b"\xff") == 12
        assert await count(say, 1, b"k", b"redis-db1:a") == 1
        assert await count(say, 0, b"\xffordered:") == 0
        assert not listed


@pytest.mark.slow
@virtual()
async def test_owners_that_have_missed_writes_and_deletes_change_nothing():
    """Of 1,000 keys, one owner each has missed the writes of 400, and the deletes of 200 others."""
    async with redis_cluster(3) as cluster:
        say = await filled(cluster, 1000)
        tables = [table_of(cluster, name) for name in cluster.names]
        for number in range(600):
            key = b"k%d" % number
            stale = tables[number % 3]
            if number < 400:
                stale.remove(key)
                continue
            later = (int.from_bytes(rec.stamp_of(stale.get(key))) + (1 << 64)).to_bytes(16)
            for table in tables:
                if table is not stale:
                    table.apply(key, rec.tombstone(later))
        assert await count(say) == 800
        cluster.kill("n3")
        assert await count(say) == 800


@pytest.mark.slow
@virtual()
async def test_one_stale_owner_is_outvoted_without_a_listing():
    async with redis_cluster(3) as cluster:
        say = await filled(cluster, 300)
        for number in range(300):
            table_of(cluster, "n1").remove(b"k%d" % number)
        listed = note_pages(say)
        assert (await count(say), listed) == (300, [])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_remembered_count_is_that_of_a_scan(seed):
    rng = random.Random(seed)
    table = RecordTable(4)
    counter = counting.KeyCounter(table)
    wall_ms = 1000
    for step in range(1, 600):
        key = b"%d" % rng.randrange(30)
        stamp = step.to_bytes(8) + bytes(8)
        expiry_ms = rng.choice((0, wall_ms + rng.randrange(60)))
        value = rec.make(stamp, bytes([rec.BYTES]), expiry_ms)
        table.apply(key, rng.choice((value, value, rec.tombstone(stamp))))
        wall_ms += rng.randrange(-3, 9)
        if rng.random() < 0.5:
            table.expire(wall_ms, 100)
        prefix = rng.choice((b"", b"1"))
        counts = counter.count(counting.KeySelection(prefix, True), 0, wall_ms)
        listed = scan(table, prefix=prefix, wall_ms=wall_ms).keys
        assert sum(each.keys for each in counts) == len(listed)


@virtual()
async def test_only_changed_partitions_are_counted_again():
    async with redis_cluster(1) as cluster:
        say = await filled(cluster, 50)
        assert await say("DBSIZE") == 50
        await say("SET new 1 EX 99")
        with patch.object(counting, "_count_of", wraps=counting._count_of) as counted:
            assert (await say("DBSIZE"), counted.call_count) == (51, 1)


def refusing(_):
    raise InvalidValue("refused")


def without_keys(**fields):
    """Return a change that gives an answer these fields, and sets all its counts to zero."""
    return lambda answer: answer | fields | {"counts": [[0, 0]] * len(answer["counts"])}


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [refusing, without_keys(voting="0"), without_keys(epoch=0), without_keys(epoch=9)],
)
@virtual()
async def test_keys_are_listed_if_too_few_owners_have_a_say(change):
    """Counts are ignored if their owner refuses, does not vote, or has another ring."""
    async with redis_cluster(3) as cluster:
        say = await filled(cluster, 50)
        change_counts(say, change)
        assert await count(say) == 50
