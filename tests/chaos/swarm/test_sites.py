"""Every buggify site has an effect when it is switched on, and breaks no guarantee."""

import pytest

from chaos._selftest.swarm.draw import SITES
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated
from cluster.environment import BuggifySites

pytestmark = pytest.mark.swarm

SEEDS_MAX = 8
TOGETHER = 8
"""The number of sites that are on in one run, as in an ordinary plan of the swarm."""


async def play(world):
    mix = {"get": 4, "set": 4, "set_ttl": 2, "delete": 1, "get_many": 2, "set_many": 1}
    async with world.workload(clients=8, keys=12, rate=400, mix=mix, ttl_s=(0.2, 1.0)):
        await world.sleep(1)
        await world.crash("n3")  # it misses writes, and comes back with nothing
        await world.sleep(1)
        await world.restart("n3")
        await world.sleep(1)
    await world.settle(timeout=15, idle_s=0)
    world.check_all()


async def play_in_little_room(world):
    mix = {"set_many": 4, "get": 2, "delete": 1}
    async with world.workload(clients=8, keys=450, rate=400, mix=mix, batch=(4, 8)):
        await world.sleep(3)
    await world.settle(timeout=15, idle_s=0)
    world.check_all()


async def play_with_subscribers(world):
    async with world.workload(clients=8, keys=12, rate=400, redis=True, subscribers=2):
        await world.sleep(3)
    await world.settle(timeout=15, idle_s=0)
    world.check_all()


SUBSCRIBERS = {"clients_run_out_of_memory"}
"""Sites that only have an effect if nodes hold bytes for their clients."""

LITTLE_ROOM = {"replicator_evicts_late"}
"""Sites that only have an effect if nodes have a memory limit."""

ORDERED = {"ordered_small_pages"}
"""The site of ordered databases; see `tests.chaos.ordered`."""

ORDINARY = [site for site in SITES if site not in LITTLE_ROOM | SUBSCRIBERS | ORDERED]
GROUPS = [ORDINARY[at : at + TOGETHER] for at in range(0, len(ORDINARY), TOGETHER)]


@pytest.mark.nightly
@pytest.mark.parametrize("sites", [*GROUPS, [*LITTLE_ROOM], [*SUBSCRIBERS]], ids="+".join)
def test_sites_misbehave_and_every_promise_holds(sites):
    for seed in range(SEEDS_MAX):  # some are drawn once in the life of a node or client
        buggify_sites = BuggifySites(seed, sites)
        scenario = play
        options = {"virtual_nodes": 256, "sync_interval_s": 1.0}  # some need a comparison
        if SUBSCRIBERS.issuperset(sites):
            scenario = play_with_subscribers
            options |= {"resp": "0.0.0.0:6379"}
        if LITTLE_ROOM.issuperset(sites):
            scenario = play_in_little_room
            options |= {"memory_max_bytes": 65_536, "value_max_bytes": 4096}
        run = run_simulated(
            Scenario("sites", scenario),
            seed=seed,
            nodes=3,
            options=options,
            flows=False,
            buggify_sites=buggify_sites,
        )
        assert run.verdict is Verdict.HELD, (run.error, run.violations)
        assert run.outcomes["ok"] > 300
        sites = [site for site in sites if not buggify_sites.fired.get(site)]
        if not sites:
            return
    pytest.fail(f"{', '.join(sites)} never misbehaved in {SEEDS_MAX} runs")
