"""The clients of ordered databases notice each bug that is planted into the product."""

from contextlib import contextmanager, nullcontext
from unittest.mock import patch

import attrs
import pytest

from chaos.history.result import Verdict
from chaos.history.violation import DURABILITY, PAGES_REMOVED, QUEUES, SERIALIZABLE
from chaos.runner.scenario import Scenario, run_simulated
from chaos.world import ordered
from cluster.core.eviction import victims
from cluster.core.ordered.commands import combinations
from cluster.core.ordered.head import Head
from cluster.core.ordered.leading import leader, redelivery, space
from cluster.core.ordered.leading.checkpoints import Checkpoints
from cluster.core.ordered.leading.execution import Executor
from cluster.core.ordered.leading.waiters import Waiters
from cluster.core.ordered.rows import Rows
from cluster.core.ordered.snapshots import Snapshot
from cluster.core.ordered.storing import DatabaseStore
from cluster.environment import BuggifySites
from cluster.services.ordered import actor
from tests.chaos.planted import disk_bugs

pytestmark = pytest.mark.swarm

SEEDS_MAX = 10
SITE = "ordered_small_pages"
LOAD = {"clients": 6, "rate": 60, "timeout_s": 3.0, "sweep_s": 1.0}
OPTIONS = {
    "power_cut": {"data_dir": "disk", "fsync_interval_s": 5.0},
    "pops_in_a_power_cut": {"data_dir": "disk"},
    "backups": {"value_max_bytes": 4096},  # so that one takes several answers
    "full_memory": {"memory_max_bytes": 100_000, "value_max_bytes": 4096},
}


def commits_have_no_condition():
    change = DatabaseStore._change
    return patch.object(DatabaseStore, "_change", lambda self, *given: change(self, *given[:2]))


def reads_need_no_commit():
    commit = leader._Term.commit
    return patch.object(leader._Term, "commit", lambda self, **_: commit(self, has_answers=False))


def batches_run_twice():
    return patch.object(Head, "note", lambda *_: [])


def transactions_are_not_undone():
    """One that misses a page runs again on top of its first half."""
    return patch.object(Rows, "undo", lambda self, _: self.keep())


def watch_sees_no_change():
    return patch.object(Executor, "_is_unchanged", lambda *_: True)


@contextmanager
def pages_are_removed_before_the_commit():
    def forget(self, pages):
        self._space.add_pages(pages)

    with patch.object(Checkpoints, "_forget", forget), patch.object(space, "REMOVE_AFTER_S", 0.01):
        yield


@contextmanager
def nobody_sweeps():
    with (
        patch.object(space.DatabaseSpace, "sweep_soon", lambda *_: None),
        patch.object(ordered, "SWEPT_S", 3.0),
    ):
        yield


@contextmanager
def answers_wait_for_no_disk():
    with disk_bugs.owners_answer_unsaved(), disk_bugs.own_copies_count_unsaved():
        yield


def pages_are_evicted():
    return patch.object(victims, "any_reserved", lambda _: False)


def nobody_is_woken():
    """Pops get their elements only when they ask again by themselves."""
    wake = Waiters.wake
    return patch.object(Waiters, "wake", lambda *arguments: wake(*arguments).clear() or {})


def clients_never_leave():
    pending = actor.PendingTransaction
    return patch.object(
        actor, "PendingTransaction", lambda run, end, _, at: pending(run, end, lambda: True, at)
    )


def stores_leave_out_a_member():
    store = combinations._store
    return patch.object(combinations, "_store", lambda *given: store(*given[:3], given[3][1:]))


def nothing_is_put_back():
    return patch.object(redelivery, "hold", lambda *_: None)


def confirmations_are_ignored():
    return patch.object(redelivery, "confirm", lambda *_: None)


def backups_lack_the_tail():
    """They show the last checkpoint."""
    begin = Snapshot.__init__
    return patch.object(
        Snapshot,
        "__init__",
        lambda self, cache, head, ms: begin(self, cache, attrs.evolve(head, tail=b""), ms),
    )


def backups_keep_no_pages():
    return patch.object(leader, "KEEP_MS_MAX", 0)


async def calm(world):
    async with world.transactions(**LOAD):
        await world.sleep(1)


async def moves(world):
    async with world.transactions(**LOAD, keys=1, mix={"transaction": 2, "move": 1}):
        await world.sleep(2)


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


async def rival_leaders(world, **load):
    """Nodes hear no leader, so each takes over."""
    async with world.transactions(**LOAD | load):
        await world.sleep(1)
        deaf = world.drop("n*", "n*", rate=1.0, message="OrderedPart")
        await world.sleep(5)
        deaf.stop()


async def rivals_that_read(world):
    await rival_leaders(world, mix={"read": 10, "transaction": 1}, sweep_s=0.0)


async def lost_answers(world):
    async with world.transactions(**LOAD):
        lossy = world.drop("n*", "n*", rate=0.3, message="OrderedPart")
        await world.sleep(2)
        lossy.stop()


async def failing_commits(world):
    """Pages are written and removed, but commits take long or fail."""
    async with world.transactions(**LOAD):
        for _ in range(2):
            await world.sleep(1)
            stuck = world.drop("n*", "n*", rate=1.0, message="RegisterAccept")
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
        await world.outage()


async def full_memory(world):
    async with world.transactions(**LOAD, ballast=2000):
        await world.sleep(3)


def play(faults, seed, bug=nullcontext):
    async def scenario(world):
        await faults(world)
        world.check_all()
        if not world.violations:
            await world.settle(timeout=20, idle_s=0)

    options = {"resp": "0.0.0.0:6379"} | OPTIONS.get(faults.__name__, {})
    sites = BuggifySites(seed, [SITE])
    with bug():
        run = run_simulated(
            Scenario("test", scenario, nodes=3, options=options),
            seed=seed,
            flows=False,
            buggify_sites=sites,
        )
    assert sites.fired[SITE]
    return run


@pytest.mark.parametrize(
    ("bug", "faults", "violated"),
    [
        (commits_have_no_condition, rival_leaders, SERIALIZABLE),
        (reads_need_no_commit, rivals_that_read, SERIALIZABLE),
        (transactions_are_not_undone, rival_leaders, SERIALIZABLE),
        (nobody_sweeps, failing_commits, PAGES_REMOVED),
        (batches_run_twice, lost_answers, SERIALIZABLE),
        (watch_sees_no_change, lost_answers, SERIALIZABLE),
        (pages_are_removed_before_the_commit, failing_commits, DURABILITY),
        (answers_wait_for_no_disk, power_cut, SERIALIZABLE),
        (pages_are_evicted, full_memory, DURABILITY),
        (nobody_is_woken, calm, QUEUES),
        (clients_never_leave, calm, QUEUES),
        (stores_leave_out_a_member, moves, SERIALIZABLE),
        (nothing_is_put_back, pops_in_a_power_cut, QUEUES),
        (confirmations_are_ignored, late_pops, QUEUES),
        (backups_lack_the_tail, backups, SERIALIZABLE),
        (backups_keep_no_pages, backups, DURABILITY),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_checkers_find(bug, faults, violated):
    for seed in range(1, 1 + SEEDS_MAX):
        if violated in {each.property for each in play(faults, seed, bug).violations}:
            return
    pytest.fail(f"none of {SEEDS_MAX} runs has violated {violated}")


@pytest.mark.parametrize(
    "faults",
    [
        rivals_that_read,
        lost_answers,
        failing_commits,
        power_cut,
        full_memory,
        backups,
        pops_in_a_power_cut,
    ],
)
def test_without_a_bug_the_same_faults_do_no_harm(faults):
    run = play(faults, 0)
    assert run.verdict is Verdict.HELD, (run.error, run.violations)
