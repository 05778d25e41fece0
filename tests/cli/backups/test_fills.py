"""Restored keys keep their kind, and never replace concurrent writes."""

import json
import random

import pytest
import trio

from actors.testing import virtual
from chaos.runner.scenario import Scenario, run_simulated
from cluster.cli.backups import recent_deletes
from cluster.cli.backups.ordered_import import PieceSender
from cluster.client.machine.operation import AtomicOperation
from cluster.core.messages.operations import CACHED, AtomicKind
from cluster.core.replicator.requests.fills import _fill_id
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.protection import is_state
from cluster.core.storage.record import STR
from cluster.core.types import Level
from cluster.errors import Timeout
from tests.cli.backups.test_backup import bodies, run
from tests.cli.backups.test_ordered import call
from tests.cli.backups.test_restore import copy_disk
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

KEYS = b"plain", b"counter", b"token"


async def fill(cache, *keys):
    operation = AtomicOperation(
        Level.QUORUM,
        cache._driver.deadline(5),
        [key.encode() for key in keys],
        AtomicKind.ADD,
        [bytes([STR]) + b"restored"] * len(keys),
        [CACHED] * len(keys),
    )
    await cache._driver.run(operation)
    return [bool(stamp) for stamp, _ in operation.outcomes]


async def take_snapshot(directory):
    async with memory_cluster(1, data_dir="disk") as cluster, cluster.client() as cache:
        await cache.set("plain", b"short", ttl=600)
        await cache.incr("counter")
        await cache.add("token", b"mine", ttl=600)
        await call(cluster, ["rpush", "jobs", 1])
        await trio.sleep(2)
        await copy_disk(cluster.disks["n1"], directory)


@virtual()
async def test_keys_keep_their_kind(tmp_path):
    await take_snapshot(tmp_path / "n1")
    async with memory_cluster() as cluster:
        assert (await run(cluster, "restore", "--snapshots", tmp_path / "n1")).code == 0
        assert await bodies(cluster, *KEYS, part=is_ballot) == [False, True, True]
        assert await bodies(cluster, *KEYS, part=is_state) == [False, True, True]


@pytest.mark.parametrize(
    ("name", "flags"), [("keys", []), ("keys.jsonl", []), ("keys.jsonl", ["--skip-existing"])]
)
@virtual()
async def test_an_import_protects_counters_and_locks_again(tmp_path, name, flags):
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("plain", 1)
        await cache.incr("counter", 5)
        await cache.add("token", "mine", ttl=600)
        assert (await run(cluster, "export", tmp_path / name)).code == 0
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        assert (await run(cluster, "import", tmp_path / name, *flags)).code == 0
        assert await bodies(cluster, *KEYS, part=is_state) == [False, True, True]
        assert await cache.incr("counter") == 6


@virtual()
async def test_a_retry_does_not_take_its_own_keys_for_existing_ones(tmp_path, monkeypatch):
    await take_snapshot(tmp_path / "n1")
    set_outcome, store, lost = AtomicOperation.set_outcome, PieceSender._store, set()

    def lose_first_outcome(self, index, outcome):
        set_outcome(self, index, outcome if self.keys[index] in lost else Timeout("lost"))
        lost.add(self.keys[index])

    async def lose_first_reply(self, *arguments):
        body = await store(self, *arguments)
        if "jobs" not in lost:
            lost.add("jobs")
            raise Timeout("lost")
        return body

    monkeypatch.setattr(AtomicOperation, "set_outcome", lose_first_outcome)
    monkeypatch.setattr(PieceSender, "_store", lose_first_reply)
    async with memory_cluster() as cluster:
        for written in 3, 0:
            done = await run(
                cluster, "restore", "--json", "--skip-existing", "--snapshots", tmp_path / "n1"
            )
            assert json.loads(done.out)["written"] == written
    assert lost == {*KEYS, "jobs"}


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("keys", [60, pytest.param(500, marks=pytest.mark.nightly)])
def test_a_concurrent_write_always_wins(nodes, keys):
    rng, seen = random.Random(1), set()

    async def race(restorer, writer, key):
        results = {}
        verb = rng.choice(("set", "add"))
        if level := rng.choice((None, "QUORUM", "LINEARIZABLE")):
            await writer.delete(key, consistency=level)

        async def soon(name, call, *arguments):
            await trio.sleep(rng.uniform(0, 0.1))
            results[name] = await call(*arguments)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(soon, "fill", fill, restorer, key)
            nursery.start_soon(soon, verb, getattr(writer, verb), key, "live")
        was_written = verb == "set" or results["add"]
        assert await writer.get(key) == ("live" if was_written else "restored")
        assert verb == "set" or results["fill"] == [not was_written]
        seen.add((verb, *results["fill"]))

    async def scenario(world):
        world.delay("n*", "n*", 1, 40)
        async with world.cache() as restorer, world.cache() as writer:
            for number in range(keys):
                await race(restorer, writer, f"key:{number}")

    assert not run_simulated(Scenario("race", scenario, nodes=nodes), seed=1, flows=False).error
    assert len(seen) == 4


def test_clients_at_the_same_request_number_get_different_stamps():
    assert len({_fill_id(session << 32 | 1) for session in range(1000)}) == 1000


@pytest.mark.parametrize(
    ("pause_s", "deleted", "registers", "waits"),
    [(0, 30, 10, True), (0, 3, 3, False), (66, 30, 0, False)],
)
@virtual()
async def test_few_deleted_keys_become_registers(
    tmp_path, monkeypatch, pause_s, deleted, registers, waits
):
    monkeypatch.setattr(recent_deletes, "SAMPLE_KEYS", 10)
    values = {b"%d" % number: number for number in range(30)}
    async with memory_cluster() as cluster, cluster.client() as cache:
        await cache.set_many(values)
        assert (await run(cluster, "export", tmp_path / "backup")).code == 0
        await cache.delete_many([*values][:deleted])
        await trio.sleep(pause_s)
        began = trio.current_time()
        assert (await run(cluster, "import", "--skip-existing", tmp_path / "backup")).code == 0
        assert (trio.current_time() - began > 65) == waits
        assert await cache.get_many(values) == values
        assert sum(await bodies(cluster, *values, part=is_ballot)) == registers


@pytest.mark.parametrize("nodes", [3, 4])
@virtual()
async def test_a_fill_outranks_recent_watermarks(nodes):
    options = {"memory_max_bytes": 1 << 20, "tombstone_max_bytes": 32768, "value_max_bytes": 65536}
    async with memory_cluster(nodes, **options) as cluster, cluster.client() as cache:
        for batch in range(70):
            await cache.set_many({f"{batch}:{number}": bytes(200) for number in range(100)})
        await trio.sleep(3)
        early = [f"0:{number}" for number in range(100)]
        # A fill reads only a majority, and a higher watermark at another owner would evict it.
        evicted = sorted({*early} - (await cache.get_many(early, consistency="ALL")).keys())[:20]
        assert await fill(cache, *evicted) == [True] * 20
        assert await cache.get_many(evicted) == dict.fromkeys(evicted, "restored")


@virtual()
async def test_an_overwriting_import_does_not_restore_a_code_that_was_popped_meanwhile(tmp_path):
    codes = {f"code:{number}": "valid" for number in range(20)}
    async with memory_cluster() as cluster, cluster.client() as cache:
        await cache.add_many(codes, ttl=600)
        assert (await run(cluster, "export", tmp_path / "keys")).code == 0
    async with memory_cluster() as cluster, cluster.client() as cache:
        await cache.set("code:0", "old")

        async def redeem(key):
            while await cache.pop(key) is None:  # noqa: ASYNC110 - virtual time
                await trio.sleep(0.0002)

        async with trio.open_nursery() as nursery:
            for key in [*codes][10:]:
                nursery.start_soon(redeem, key)
            assert (await run(cluster, "import", "--overwrite", tmp_path / "keys")).code == 0
        assert await cache.get_many(codes) == dict.fromkeys([*codes][:10], "valid")
        assert await bodies(cluster, b"code:0", part=is_state) == [True]
