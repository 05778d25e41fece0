"""`hypercache restore` brings back the records that nodes have set aside.

Exit codes besides 0: 1 (some keys are missing or left out), 2 (usage error).
"""

import json
import random

import pytest
import trio

from actors.testing import virtual
from cluster.cli.backups import restoring
from cluster.core.journal.frames import START, framed
from cluster.core.journal.replay import Moment, SegmentHead
from cluster.core.reserved_keys import register_key
from cluster.core.storage.record import make, tombstone, value_of
from cluster.core.storage.unsaved import Portion
from cluster.core.types import COUNTER_BITS
from cluster.management.exports.export_file import parts_of
from cluster.redis.core.ordered.migration.old_pages import page_prefix
from cluster.services.journal.contents import packed, packed_head
from cluster.services.journal.files import JOURNAL, OLD, old_ending
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import EVERY_KIND, LOOKS, call
from tests.cli.kit.fake_shell import World
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import empty_cluster, memory_cluster
from tests.cluster.storage.test_disk import NAMES, start
from tests.redis.core.ordered.migration.old_writer import old_register

ANEW = Portion(dropped=[0, 1])
"""Begins all partitions anew."""


async def copy_disk(disk, directory, *, is_old=False):
    """Write the files of a simulated disk, as they would be after a power cut or a quarantine."""
    disk = disk.after_crash(random.Random(1))
    directory.mkdir(exist_ok=True)
    for name, files in {JOURNAL: disk, **disk.others}.items():
        suffix = (f".{old_ending(7)}" if name == JOURNAL else OLD) if is_old else ""
        for number, _ in await files.sizes():
            (directory / f"{name}-{number:010}{suffix}").write_bytes(await files.read(number))


def stamp_at(minute):
    return (60_000 * minute << COUNTER_BITS).to_bytes(8, "big") + bytes(8)


def value(minute, text, expiry_ms=0):
    return make(stamp_at(minute), b"\x02" + text.encode(), expiry_ms)


def deleted(minute):
    return tombstone(stamp_at(minute))


def states(**records):
    return Portion(keys=[key.encode() for key in records], records=list(records.values()))


def set_aside(directory, *segments, boot=7, first=1, cluster="hypercache"):
    """Write a journal; each segment is a list of turns. Returns the last file."""
    directory.mkdir(exist_ok=True)
    data = b""
    for number, turns in enumerate(segments, first):
        head = SegmentHead(
            number=number,
            cluster=cluster,
            node_id=directory.name,
            boot=boot,
            partitions=2,
            before_bytes=len(data),
        )
        data = START + framed(packed_head(head), 0)
        for turn in turns:
            data += framed(packed(Moment(wall_ms=3_600_000), turn), len(data))
        file = directory / f"journal-{number:010}.{old_ending(boot)}"
        file.write_bytes(data)
    return file


async def looked_at(tmp_path, *arguments):
    """Return the result of `--to-file`, and the values in the file."""
    file = tmp_path / "look.hc"
    ran = await World().run("restore", *map(str, arguments), "--to-file", str(file))
    parts = list(parts_of(file.read_bytes()))
    pairs = [pair for part in parts for pair in zip(part.keys, part.records, strict=True)]
    assert parts[-1].total == len(pairs)
    return ran, {key.decode(): value_of(record).decode() for key, record in pairs}


@pytest.mark.slow
@virtual()
async def test_journals_of_nodes_fill_the_gaps_of_a_running_cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(restoring, "LISTED_KEYS_MAX", 2)
    async with empty_cluster() as cluster:
        await start(cluster)
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(("lost", "written", "deleted"), "old"))
            await cache.incr("count", 7)
            await cache.set("lasting", "old", ttl=3600)
        async with cluster.client() as cache, cache.lock("invoices"):
            await trio.sleep(1)
            await cache.delete("deleted")
            await trio.sleep(1)
            for name in NAMES:
                await copy_disk(cluster.disks[name], tmp_path / name, is_old=True)
    before = {file: file.read_bytes() for file in tmp_path.glob("*/*")}
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        shell = SimulatedShell(cluster)
        await cache.set("written", "new")
        ran = await shell.run("restore", "--skip-existing", *(tmp_path / name for name in NAMES))
        *journals, counts = ran.out.decode().splitlines()
        assert (ran.code, counts) == (0, "3 written, 1 existing, 1 locks left out")
        assert ["the newest from " in line for line in journals] == [True] * 3
        assert "keys that were deleted since these records may have" in ran.err
        found = await cache.get_many(["lost", "written", "deleted", "count", "lasting"])
        assert found == {"lost": "old", "written": "new", "count": 7, "lasting": "old"}
        assert 3500 < float((await shell.run("ttl", "lasting")).out) <= 3600
        shell.environment = cluster._environment("later", "later")  # a client with another id
        again = json.loads(
            (await shell.run("restore", tmp_path / "n2", "--json", "--skip-existing")).out
        )
        assert (again["written"], again["existing"], again["journals"][0]["node"]) == (0, 4, "n2")
        set_aside(tmp_path / "other", [states(a=value(1, "a"))], cluster="staging")
        ran = await shell.run("restore", tmp_path / "other")
        assert (ran.code, "cluster staging" in ran.err, await cache.get("a")) == (2, True, None)
    assert {file: file.read_bytes() for file in tmp_path.glob("n*/*")} == before


@pytest.mark.parametrize("order", [("n1", "n2"), ("n2", "n1")])
async def test_the_newest_state_of_all_journals_counts(tmp_path, order):
    old = {key: value(1, "old") for key in ("a", "b", "deleted", "purged", "expired")}
    set_aside(tmp_path / "n1", [states(**old)])
    set_aside(tmp_path / "n1", [states(b=value(3, "new"))], boot=8)
    newer = states(
        a=value(2, "new"),
        b=value(2, "older"),
        deleted=deleted(2),
        purged=deleted(2),
        expired=value(2, "over", expiry_ms=1),
        evicted=value(2, "old"),
    )
    set_aside(tmp_path / "n2", [newer], [states(purged=b"", evicted=b"")])
    ran, found = await looked_at(tmp_path, *(tmp_path / name for name in order))
    assert (ran.code, found) == (0, {"a": "new", "b": "new"})
    assert b"records of n2, the newest from 1970-01-01 00:02:00 UTC\n" in ran.out
    assert ran.out.endswith(b"2 keys, 1 expired\n")


async def test_records_that_were_set_aside_several_times_in_one_boot(tmp_path):
    node = tmp_path / "n1"
    set_aside(node, [states(k1=value(1, "a"))], [ANEW, states(k2=value(2, "b"))])
    set_aside(node, [ANEW, states(k3=value(3, "c"), other=value(3, "d"))], first=5)
    ran, found = await looked_at(tmp_path, node, "--prefix", "k")
    assert (ran.code, found) == (0, {"k1": "a", "k2": "b", "k3": "c"})


async def test_all_that_is_readable_of_a_damaged_journal_is_used(tmp_path):
    turns = [states(**{key: value(1, key * 9)}) for key in "abc"]
    file = set_aside(tmp_path / "n1", turns)
    file.write_bytes(file.read_bytes().replace(b"b" * 9, b"x" * 9))
    ran, found = await looked_at(tmp_path, tmp_path / "n1")
    assert (ran.code, set(found)) == (1, {"a", "c"})
    assert b"parts are damaged or missing" in ran.out


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        ("absent", "absent: No such file or directory"),
        (f"n1/journal-0000000001.{old_ending(7)}", "a backup is read by import --skip-existing"),
        ("n1 .", "there are no quarantined records in ."),
        ("n1 n2", "several clusters (hypercache, staging)"),
        ("n1 --to-file n2", "needs the name of a new file"),
    ],
)
async def test_mistakes(tmp_path, monkeypatch, arguments, told):
    monkeypatch.chdir(tmp_path)
    set_aside(tmp_path / "n1", [])
    set_aside(tmp_path / "n2", [], cluster="staging")
    ran = await World().run("restore", *arguments.split())
    assert (ran.code, ran.out) == (2, b"")
    assert told in ran.err


async def test_an_ordered_database_without_its_head_or_pages_is_named(tmp_path):
    keys = [register_key(16), page_prefix(20) + b"1", b"a"]
    head = make(stamp_at(1), b"\1" + old_register((1).to_bytes(16), {}))
    set_aside(tmp_path / "n1", [ANEW, Portion(keys=keys, records=[head, *[value(1, "v")] * 2])])
    ran, found = await looked_at(tmp_path, tmp_path / "n1")
    assert (ran.code, found) == (1, {"a": "v"})
    assert "database ordered 0, ordered 4 could not be read completely" in ran.err


@pytest.mark.slow
@virtual()
async def test_ordered_databases_come_back(tmp_path):
    async with empty_cluster() as cluster:
        await start(cluster)
        await call(cluster, *EVERY_KIND)
        await call(cluster, ["mset", "kept", "old", "lost", "old"], database=17)
        await trio.sleep(2)
        await copy_disk(cluster.disks["n1"], tmp_path, is_old=True)
        before = await call(cluster, *LOOKS)
    async with memory_cluster(1) as cluster:
        await call(cluster, ["set", "kept", "new"], database=17)
        ran = await run(cluster, "restore", tmp_path, "--skip-existing")
        assert (ran.code, "may run again" in ran.err) == (0, True)
        assert await call(cluster, *LOOKS) == before
        assert await call(cluster, ["get", "kept"], ["del", "lost"], database=17) == [b"new", 1]
        file = tmp_path / "look.hc"
        await run(cluster, "restore", tmp_path, "--to-file", file, "--prefix", "redis-db17:l")
        assert (
            await run(cluster, "import", file, "--prefix", "redis-db17:l")
        ).out == b"1 written\n"
