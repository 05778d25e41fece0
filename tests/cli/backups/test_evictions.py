"""Imports into nodes that have too little memory."""

import json
import re

import pytest
import trio

from actors.testing import virtual
from cluster.cli.backups import retrying
from cluster.cli.backups.importing import Importer
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_from_redis import URL, Redis
from tests.cli.backups.test_restore import set_aside, states, value
from tests.cluster.kit.memory_cluster import memory_cluster

SMALL = {"memory_max_bytes": 16 << 20}
TEXTS = {f"key{number}": "x" * 200_000 for number in range(150)}
WARNING = re.compile(r"(\d+) keys were written, but about (\d+) were evicted .* has about (\d+):")


def lines_in(tmp_path, texts=TEXTS):
    file = tmp_path / "keys.jsonl"
    file.write_text("".join(json.dumps({"key": k, "value": v}) + "\n" for k, v in texts.items()))
    return file


async def from_lines(tmp_path, _monkeypatch):
    await trio.lowlevel.checkpoint()
    return "import", lines_in(tmp_path)


async def from_export(tmp_path, _monkeypatch):
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(TEXTS)
        await run(cluster, "export", tmp_path / "backup")
    return "import", tmp_path / "backup"


async def from_redis(_tmp_path, monkeypatch):
    await trio.lowlevel.checkpoint()
    Redis(monkeypatch, {0: {k.encode(): (b"string", v.encode(), -1) for k, v in TEXTS.items()}})
    return "import", URL


@pytest.mark.slow
@pytest.mark.parametrize("source", [from_lines, from_export, from_redis])
@virtual()
async def test_an_import_that_does_not_fit_fails_with_both_numbers(tmp_path, monkeypatch, source):
    command = await source(tmp_path, monkeypatch)
    async with memory_cluster(3, resp_evict=(0,), **SMALL) as cluster, cluster.client() as cache:
        ran = await run(cluster, *command, "--json")
        remaining = len(await cache.get_many([*TEXTS]))
    counts = json.loads(ran.out)
    written, evicted, held = map(int, WARNING.search(ran.err).groups())
    assert (ran.code, counts["written"], counts["evicted"]) == (1, written, evicted)
    assert written == len(TEXTS) > 1.5 * remaining
    assert abs(held - remaining) <= 3
    assert abs(written - evicted - remaining) <= 10, "two owners may evict the same key"


@pytest.mark.slow
@virtual()
async def test_keys_of_redis_are_refused_rather_than_evicted(tmp_path, monkeypatch):
    command = await from_redis(tmp_path, monkeypatch)
    async with memory_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        ran = await run(cluster, *command)
        remaining = len(await cache.get_many([*TEXTS]))
    assert ran.code
    assert f"{remaining} keys were imported" in ran.err
    assert "--resp-evict 0" in ran.err


@pytest.mark.slow
@virtual()
async def test_only_evictions_during_the_import_count_also_while_a_node_is_away(tmp_path):
    async with memory_cluster(3, **SMALL) as cluster:
        async with cluster.client() as cache:
            for key, text in TEXTS.items():
                await cache.set(key, text)
            await cache.delete_many([*TEXTS])
        cluster.kill("n3")
        ran = await run(cluster, "import", lines_in(tmp_path, {"a": "b"}))
        assert (ran.code, ran.out, ran.err) == (0, b"1 written\n", "")
        ran = await run(cluster, "import", lines_in(tmp_path), "--overwrite")
        assert re.fullmatch(rb"150 written, \d+ evicted\n", ran.out)
        _written, _evicted, held = map(int, WARNING.search(ran.err).groups())
        assert 70 < held < 84, "16 MiB have room for at most 83 of these values"


@pytest.mark.slow
@virtual()
async def test_restored_keys_that_push_others_out_fail_the_restore(tmp_path):
    texts = {f"old{number}": value(1, "x" * 200_000) for number in range(15)}
    set_aside(tmp_path / "n1", [states(**texts)], cluster="default")
    async with memory_cluster(1, **SMALL) as cluster:
        async with cluster.client() as cache:
            for key in [*TEXTS][:70]:
                await cache.set(key, TEXTS[key])
        ran = await run(cluster, "restore", tmp_path / "n1", "--skip-existing")
    written, evicted, held = map(int, WARNING.search(ran.err).groups())
    assert (ran.code, written, held) == (1, 15, 70 + 15 - evicted)


@pytest.mark.slow
@virtual()
async def test_an_import_fails_if_evictions_cannot_be_counted(tmp_path, monkeypatch):
    monkeypatch.setattr(retrying, "PATIENCE_S", 1.0)
    write = Importer.run

    async def then_kill_majority(*arguments):
        await write(*arguments)
        cluster.kill("n2")
        cluster.kill("n3")

    monkeypatch.setattr(Importer, "run", then_kill_majority)
    async with memory_cluster(3, **SMALL) as cluster:
        ran = await run(cluster, "import", lines_in(tmp_path, {"a": "b"}))
    assert (ran.code, "cannot check for evicted keys" in ran.err) == (3, True)
