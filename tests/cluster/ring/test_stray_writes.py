"""Founders that restart empty behind a cut take writes alone, and pass them on afterwards."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

from actors.testing import virtual
from chaos.runner.scenario import Scenario, run_simulated
from cluster.core.journal.saved_state import SavedState
from cluster.core.replicator.recovery import stray_writes
from cluster.core.storage.memory import sizing
from cluster.core.telemetry.prometheus_text import render_prometheus
from cluster.errors import Unavailable
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import empty_cluster

pytestmark = pytest.mark.slow

OTHERS = ("m1", "m2", "m3")
NOTICED_S = 8
STRAY = {f"stray:{number}": "paid" for number in range(40)}


class Split:
    """A cluster that has grown from its founders. Only the other members have disks."""

    def __init__(self, cluster, count, options):
        self.options = options
        self.cluster = cluster
        self.founders = tuple(f"n{number}" for number in range(1, count + 1))
        self.cuts = {}

    async def start(self, name, **options):
        is_founder = name in self.founders
        own = {"bootstrap_expect": len(self.founders)} if is_founder else {"data_dir": "disk"}
        own |= self.options | options
        await self.cluster.start(name, seeds=self.founders, virtual_nodes=256, **own)

    async def grow(self):
        for name in self.founders + OTHERS:
            # A lone founder accepts joins only with a disk. It loses that when it restarts.
            await self.start(name, **({"data_dir": "disk"} if self.founders == (name,) else {}))
            if name == self.founders[-1]:
                await self.cluster.serving()
        await trio.sleep(2)
        joined = await SimulatedShell(self.cluster).run("plan", "join", *OTHERS, "--commit")
        assert joined.code == 0
        await trio.sleep(2)

    async def restart(self, *names):
        for name in names:
            self.cluster.kill(name)
        for name in names:
            await self.start(name)
        await trio.sleep(NOTICED_S)

    def cut(self):
        """Cut each of the other members off from the founders, in both directions."""
        faults = self.cluster.network.faults
        for name in OTHERS:
            self.cuts[name] = faults.cut(name, self.founders), faults.cut(self.founders, name)

    async def mend(self, *names):
        """End the cuts of these members, and give the nodes time to notice."""
        for name in names:
            for fault in self.cuts.pop(name):
                fault.stop()
        await trio.sleep(2 * NOTICED_S)

    async def write(self, name, items):
        async with self.cluster.only(name, direct=False) as cache:
            await cache.set_many(items)

    async def read(self):
        async with self.cluster.only("m1", direct=False) as cache:
            return await cache.get_many(STRAY)


def aside_bytes(registry):
    name = "hypercache_dist_stray_write_bytes "
    (line,) = (each for each in render_prometheus(registry).splitlines() if each.startswith(name))
    return float(line.removeprefix(name))


def save_no_founding(monkeypatch):
    """Save the state as releases up to 0.4.0 do: without the row about the founding."""
    as_rows = SavedState.as_rows
    monkeypatch.setattr(SavedState, "as_rows", lambda state: as_rows(state)[:3])


@asynccontextmanager
async def with_stray_writes(seed, founders, *, have_others_restarted=False, **options):
    """Yield a `Split` whose founders have restarted empty behind the cut and taken `STRAY`."""
    async with empty_cluster(seed, boots_max=3) as cluster:
        split = Split(cluster, founders, options)
        await split.grow()
        if have_others_restarted:
            await split.restart(*OTHERS)
        split.cut()
        await split.restart(*split.founders)
        await split.write("n1", STRAY)
        yield split


@pytest.mark.parametrize("founders", [1, 2])
@pytest.mark.parametrize("have_others_restarted", [False, True])
@virtual()
async def test_all_writes_reach_their_owners(any_seed, founders, have_others_restarted):
    case = with_stray_writes(any_seed, founders, have_others_restarted=have_others_restarted)
    async with case as split:
        await split.mend(*OTHERS)
        assert await split.read() == STRAY


@pytest.mark.parametrize("founders", [1, 2, 3, 5])
@virtual()
async def test_they_reach_owners_whose_disks_lack_the_founding(any_seed, founders, monkeypatch):
    save_no_founding(monkeypatch)
    async with with_stray_writes(any_seed, founders, have_others_restarted=True) as split:
        await split.mend(*OTHERS)
        assert await split.read() == STRAY


@virtual()
async def test_they_are_set_aside_until_another_founder_gives_the_proof(any_seed, monkeypatch):
    save_no_founding(monkeypatch)
    async with with_stray_writes(any_seed, 3, have_others_restarted=True) as split:
        cuts = split.cluster.network.faults.partition(("n2", "n3"), ("n1", *OTHERS))
        await split.mend(*OTHERS)
        assert split.cluster.logged("40 records are quarantined")
        assert not split.cluster.logged("forwarding 40 records")
        for cut in cuts:
            cut.stop()
        await trio.sleep(3 * NOTICED_S)
        assert split.cluster.logged("forwarding 40 records")
        assert await split.read() == STRAY


@pytest.mark.swarm
def test_a_founder_that_was_only_away_brings_no_deleted_key_back(monkeypatch):
    save_no_founding(monkeypatch)

    async def scenario(world):
        async with world.cache(timeout=5) as cache:
            await cache.set_many(STRAY, consistency="ALL")
        for node in ("n1", "n2"):
            await world.stop_node(node)
        for node in ("n1", "n2"):
            await world.restart(node)
        await world.sleep(NOTICED_S)
        cut = world.isolate("n3")
        await world.sleep(NOTICED_S)
        async with world.cache(timeout=5, direct=False) as cache:
            await cache.delete_many(STRAY)
        await world.sleep(240)
        assert (await world.status("n1"))["tombstone_bytes"] == 0
        cut.stop()
        await world.sleep(20)
        async with world.cache(timeout=5) as cache:
            assert await cache.get_many(STRAY, consistency="ALL") == {}
        assert (await world.status("n3"))["disk"]["set_aside_bytes"] > 0

    options = {"data_dir": "disk", "memory_max": "16MiB", "tombstone_bytes_max": "4kB"}
    run = run_simulated(Scenario("away", scenario, nodes=3, options=options), seed=1, flows=False)
    assert not run.error
    assert not run.violations


@virtual()
async def test_the_log_says_how_many_were_never_proven(any_seed, monkeypatch):
    save_no_founding(monkeypatch)
    monkeypatch.setattr(stray_writes, "GIVE_UP_S", 3.0)
    async with with_stray_writes(any_seed, 3, have_others_restarted=True) as split:
        split.cluster.kill("n2")
        split.cluster.kill("n3")
        await split.mend(*OTHERS)
        assert split.cluster.logged("40 quarantined records are not forwarded")


@pytest.mark.parametrize("is_full", [False, True])
@virtual()
async def test_unproven_ones_yield_only_to_a_full_cache(any_seed, is_full, monkeypatch):
    save_no_founding(monkeypatch)
    monkeypatch.setattr(sizing, "ASIDE_BYTES_MIN", 0)
    limit = 128 << 10
    options = {"memory_max_bytes": limit, "value_max_bytes": 4096}
    async with with_stray_writes(any_seed, 3, have_others_restarted=True, **options) as split:
        await split.write("n1", {f"own:{number}": "p" * 2000 for number in range(30)})
        split.cluster.network.faults.partition(("n2", "n3"), ("n1", *OTHERS))
        await split.mend(*OTHERS)
        registry = split.cluster["n1"].node.registry
        assert aside_bytes(registry) > 30 * 2000
        async with split.cluster.only("m1", direct=False) as cache:
            for number in range(200 if is_full else 10):
                with suppress(Unavailable):  # two of its owners may be cut off
                    await cache.set(f"page:{number}", "p" * 2000)
        await trio.sleep(1)
        assert split.cluster.logged("n1", "records are not forwarded") is is_full
        assert (0 < aside_bytes(registry) <= limit // sizing.ASIDE_SHARE) is is_full


@virtual()
async def test_they_take_no_memory_once_they_are_passed_on(any_seed):
    async with with_stray_writes(any_seed, 1) as split:
        registry = split.cluster["n1"].node.registry
        await split.mend("m1")
        assert aside_bytes(registry) > 0
        await split.mend("m2", "m3")
        assert aside_bytes(registry) == 0


@virtual()
async def test_they_wait_for_owners_that_are_out_of_reach(any_seed, monkeypatch):
    monkeypatch.setattr(stray_writes, "BATCH_KEYS_MAX", 7)
    async with with_stray_writes(any_seed, 1) as split:
        await split.mend("m1")
        assert await split.read() != STRAY
        await split.mend("m2", "m3")
        assert await split.read() == STRAY


@virtual()
async def test_later_writes_and_deletes_of_the_cluster_win(any_seed):
    async with with_stray_writes(any_seed, 1) as split:
        await trio.sleep(1)
        await split.write("m1", {"stray:0": "refunded"})
        async with split.cluster.only("m1", direct=False) as cache:
            await cache.delete("stray:1")
        await split.mend(*OTHERS)
        expected = STRAY | {"stray:0": "refunded"}
        del expected["stray:1"]
        assert await split.read() == expected


@virtual()
async def test_the_log_says_how_many_were_given_up(any_seed, monkeypatch):
    monkeypatch.setattr(stray_writes, "GIVE_UP_S", 3.0)
    async with with_stray_writes(any_seed, 1) as split:
        await split.mend("m1")
        assert split.cluster.logged("writes may be lost", "unreachable")


@virtual()
async def test_the_log_says_how_many_are_left_at_a_stop(any_seed):
    async with with_stray_writes(any_seed, 1) as split:
        await split.mend("m1")
        await split.cluster.stop("n1")
        assert split.cluster.logged("writes may be lost", "it is stopping")


@virtual()
async def test_the_owners_within_reach_keep_them_without_a_majority(any_seed):
    async with with_stray_writes(any_seed, 1) as split:
        split.cluster.kill("m3")
        await split.mend(*OTHERS)
        await split.restart("n1")
        await split.start("m3")
        await trio.sleep(3 * NOTICED_S)
        assert await split.read() == STRAY
