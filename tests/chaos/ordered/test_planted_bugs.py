"""The clients of ordered databases notice each bug that is planted into the product.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

import pytest

from chaos.history.result import Verdict
from chaos.history.violation import CONVERGENCE, QUEUES, ROWS_REMOVED, SERIALIZABLE
from chaos.runner.scenario import Scenario, run_simulated
from cluster.environment import BuggifySites
from tests.chaos.kit.search import search_runs
from tests.chaos.ordered import ordered_bugs as bugs
from tests.chaos.scripted.kit import during, lose

pytestmark = pytest.mark.swarm

SITE = "ordered_small_pages"
LOAD = {"clients": 6, "rate": 60, "timeout_s": 3.0}
OPTIONS = {
    "power_cut": {"data_dir": "disk", "fsync_interval_s": 5.0},
    "pops_in_a_power_cut": {"data_dir": "disk"},
    "backups": {"value_max_bytes": 4096},  # so that one takes several answers
    "full_memory": {"memory_max_bytes": 100_000, "value_max_bytes": 4096},
}


async def calm(world):
    async with world.transactions(**LOAD):
        await world.sleep(1)


async def moves(world):
    async with world.transactions(**LOAD, keys=1, mix={"transaction": 2, "move": 1}):
        await world.sleep(2)


async def long_transactions(world):
    async with world.transactions(**LOAD, keys=1, padding=3000, mix={"transaction": 1}):
        await world.sleep(3)


async def clocks_go_back(world):
    async with world.transactions(**LOAD | {"rate": 150}, mix={"group": 1, "transaction": 3}):
        for _ in range(60):
            with during(*(world.jump(node, 500) for node in world.nodes)):
                await world.sleep(0.05)
            await world.sleep(0.05)


async def backups(world):
    async with world.transactions(**LOAD, backup_s=0.1):
        await world.sleep(4)


async def pops_in_a_power_cut(world):
    """Clients do not get the answers to their last pops, and no node lives to confirm these."""
    async with world.transactions(**LOAD | {"clients": 20}, mix={"push": 2, "pop": 1}):
        await world.sleep(2)
        mute = world.cut("n*", "c*")
        await world.sleep(1)
        await world.outage()
        mute.stop()


async def late_pops(world):
    async with world.transactions(**LOAD, mix={"push": 2, "pop": 1}):
        await world.sleep(1)
    await world.sleep(11)


async def dropped_tasks(world):
    async with world.transactions(**LOAD | {"clients": 1}, workers=8):
        await world.sleep(3)


async def rival_leaders(world, **load):
    """One node after the other hears no peer and is not heard, so a leader is replaced unawares."""
    async with world.transactions(**LOAD | load):
        for node in world.nodes:
            await world.sleep(1)
            ways = (node, "n*"), ("n*", node)
            with during(*(lose(world, "OrderedPart", *way) for way in ways)):
                await world.sleep(4)


async def rivals_that_read(world):
    await rival_leaders(world, mix={"read": 40, "transaction": 1}, sleepers=0)


async def lost_answers(world):
    async with world.transactions(**LOAD):
        lossy = world.drop("n*", "n*", rate=0.1, message="OrderedPart")
        await world.sleep(5)
        lossy.stop()


async def deaf_nodes(world):
    """One node after the other hears nothing for longer than a deadline. Clients are patient."""
    async with world.transactions(**LOAD | {"timeout_s": 20.0}):
        for node in world.nodes:
            await world.sleep(2)
            deaf = world.cut("n*", node)
            await world.sleep(8)
            deaf.stop()


async def frozen_ports(world):
    """One Redis port after the other answers no roll call, and sends its receipts too late."""
    async with world.transactions(**LOAD, workers=2):
        for node in world.nodes:
            await world.sleep(1)
            frozen = world.freeze_actor(node, "resp")
            await world.sleep(6)
            frozen.stop()


async def failing_commits(world):
    """The leader's commits reach nobody, and then it loses its memory."""
    async with world.transactions(**LOAD):
        for _ in range(2):
            await world.sleep(1)
            stuck = lose(world, "OrderedPart")
            await world.sleep(0.3)
            (gone,) = await world.power_cut(await leader_of(world))
            stuck.stop()
            await world.restart(gone)
            await world.sleep(3)


async def leader_of(world):
    lives = world.cluster.lives
    return max(lives, key=lambda node: lives[node].counter("hypercache_dist_ordered_led"))


async def power_cut(world):
    async with world.transactions(**LOAD):
        await world.sleep(2)
        with during(*(world.slow_disk(node, 100) for node in world.nodes)):
            await world.sleep(0.5)
        await world.outage()


async def full_memory(world):
    async with world.transactions(**LOAD, ballast=2000):
        await world.sleep(3)


def play(faults, seed):
    """Run and judge a scenario on three nodes, with small limits and its entry of `OPTIONS`."""

    async def scenario(world):
        await faults(world)
        world.check_all()
        if not world.violations:
            await world.settle(timeout=20, idle_s=0)

    options = {"resp": "0.0.0.0:6379"} | OPTIONS.get(faults.__name__, {})
    sites = BuggifySites(seed, [SITE])
    run = run_simulated(
        Scenario("test", scenario, nodes=3, options=options),
        seed=seed,
        flows=False,
        buggify_sites=sites,
    )
    assert sites.fired[SITE]
    return run


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "faults", "violated"),
    [
        (bugs.commits_wait_for_no_owner, rival_leaders, SERIALIZABLE),
        (bugs.reads_ask_no_owner, rivals_that_read, SERIALIZABLE),
        (bugs.transactions_are_not_undone, long_transactions, SERIALIZABLE),
        (bugs.members_outlive_their_key, moves, ROWS_REMOVED),
        (bugs.followers_delete_nothing, calm, CONVERGENCE),
        (bugs.batches_run_twice, lost_answers, SERIALIZABLE),
        (bugs.loading_hides_a_write, deaf_nodes, SERIALIZABLE),
        (bugs.watch_sees_no_change, lost_answers, SERIALIZABLE),
        (bugs.answers_wait_for_no_disk, power_cut, SERIALIZABLE),
        (bugs.nobody_is_woken, calm, QUEUES),
        (bugs.clients_never_leave, calm, QUEUES),
        (bugs.stores_leave_out_a_member, moves, SERIALIZABLE),
        (bugs.fields_expire_together, clocks_go_back, SERIALIZABLE),
        (bugs.upkeep_revives_expired_fields, clocks_go_back, SERIALIZABLE),
        (bugs.nothing_is_put_back, pops_in_a_power_cut, QUEUES),
        (bugs.confirmations_are_ignored, late_pops, QUEUES),
        (bugs.workers_are_not_remembered, dropped_tasks, QUEUES),
        (bugs.backups_pin_no_copy, backups, SERIALIZABLE),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_checkers_find(bug, faults, violated, seeds):
    search_runs(bug, (play(faults, seed) for seed in seeds), violated)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "faults",
    [
        rival_leaders,
        rivals_that_read,
        lost_answers,
        deaf_nodes,
        frozen_ports,
        failing_commits,
        power_cut,
        full_memory,
        clocks_go_back,
        backups,
        pops_in_a_power_cut,
        dropped_tasks,
    ],
)
def test_without_a_bug_the_same_faults_do_no_harm(faults):
    run = play(faults, 0)
    assert run.verdict is Verdict.HELD, (run.error, run.violations)
