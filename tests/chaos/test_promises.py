"""The guarantees of each level in docs/guarantees.md, checked in simulated runs with faults.

For every level there is a load that uses it, the properties that its row stands for, and the same
faults: lost, late and repeated frames, partitions, a paused node, clocks that differ, and a node
that ends for good with all its records. A session that forgets what it has seen shows that the
session check works.
"""

import pytest

from chaos.history.operations import Action, OperationOutcome
from chaos.history.violation import (
    APPLIED_ONCE,
    BOUNDED_QUEUES,
    CONVERGENCE,
    CONVERGENCE_AFTER_READS,
    DURABILITY,
    FAILED_NEVER_HAPPENS,
    LIVENESS,
    NO_CRASH,
    NO_INVENTED_VALUE,
    NO_RESURRECTION,
    READS_NEVER_GO_BACK,
    REGULAR_READS,
    SESSION_GUARANTEES,
)
from chaos.runner.scenario import load, run_simulated
from tests.chaos.kit.playing import play
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import bugs

pytestmark = pytest.mark.swarm

MIX = {
    "get": 8, "set": 6, "delete": 1, "set_ttl": 1, "get_many": 2, "set_many": 1, "delete_many": 1,
}  # fmt: skip
LOAD = {"clients": 4, "keys": 12, "rate": 100, "mix": MIX, "ttl_s": (0.5, 3.0), "timeout_s": 0.8}

ALWAYS = {
    NO_INVENTED_VALUE,
    FAILED_NEVER_HAPPENS,
    APPLIED_ONCE,
    LIVENESS,
    NO_CRASH,
    BOUNDED_QUEUES,
}
FOR_ALL_CLIENTS = {
    DURABILITY,
    NO_RESURRECTION,
    REGULAR_READS,
    READS_NEVER_GO_BACK,
    CONVERGENCE_AFTER_READS,
}
ROWS = {
    "ONE": (("ONE",), {SESSION_GUARANTEES}),
    "ONE beside QUORUM": (("ONE", "QUORUM", "ONE+QUORUM"), {SESSION_GUARANTEES, *FOR_ALL_CLIENTS}),
    "QUORUM": (("QUORUM",), FOR_ALL_CLIENTS),
    "QUORUM and ALL": (("QUORUM", "ALL"), FOR_ALL_CLIENTS),
    "ALL, read at ONE": (("ALL", "ONE+ALL"), {SESSION_GUARANTEES, *FOR_ALL_CLIENTS}),
}
"""The levels of the clients, and their guarantees besides those that always hold."""

OPERATIONS_MIN = 300


def faults(levels):
    async def scenario(world):
        async with world.workload(**LOAD, levels=levels):
            await world.sleep(1)
            world.skew("n2", ms=200)
            world.drop("*", "*", 0.1)
            world.reorder("n*", "n*", 0.2, 80)
            await world.sleep(3)
            world.heal()
            parted = world.partition(("n1", "n2"), ("n3", "n4", "n5"))
            await world.sleep(3)
            parted.stop()
            world.duplicate("n*", "n*", 0.2)
            away = world.isolate("n4")
            await world.sleep(2)
            away.stop()
            world.pause("n3")
            await world.sleep(1.5)
            world.resume("n3")
            await world.crash("n5")
            await world.sleep(2)
            world.isolate("n4")  # to the end: no later write hides what it missed
            await world.sleep(1)
        world.heal()
        await world.settle(timeout=15, idle_s=0)
        world.check_all()

    return scenario


def played(levels, seed=1, **switches):
    options = {"virtual_nodes": 256, **switches}
    return play(faults(levels), seed=seed, nodes=5, options=options, flows=False)


def told(violations):
    return "\n".join(f"{each.property}: {each.text}\n{each.timeline()}" for each in violations)


@pytest.mark.nightly
@pytest.mark.parametrize("row", ROWS)
def test_the_guarantees_of_each_row_hold_and_replicas_converge(row):
    levels, promised = ROWS[row]
    run = played(levels)
    promised = promised | {CONVERGENCE}
    broken = [each for each in run.violations if each.property in ALWAYS | promised]
    assert not broken, told(broken)
    assert run.outcomes["ok"] >= OPERATIONS_MIN
    done = {each.level for each in run.history.operations if each.outcome is OperationOutcome.OK}
    assert done >= {level for mixed in levels for level in mixed.split("+")}


def test_promises_hold_without_hedges_and_repairs_in_the_background():
    run = played(("QUORUM", "ONE+QUORUM"), no_hedging=True, no_read_repair=True)
    promised = (ALWAYS | FOR_ALL_CLIENTS | {SESSION_GUARANTEES}) - {CONVERGENCE_AFTER_READS}
    broken = [each for each in run.violations if each.property in promised]
    assert not broken, told(broken)
    assert run.outcomes["ok"] >= OPERATIONS_MIN
    assert not any(run.counters[name] for name in ("read_hedges", "read_repairs"))


@pytest.mark.nightly
@pytest.mark.parametrize(
    "switches",
    [
        {"no_hints": True},
        {"no_anti_entropy": True},
        {"membership": "static"},
        {"no_hints": True, "no_anti_entropy": True, "no_hedging": True, "no_read_repair": True},
    ],
    ids="+".join,
)
def test_promises_hold_whatever_is_switched_off(switches):
    """Replicas become equal only if they are compared; all other guarantees hold without that."""
    run = played(("QUORUM", "ONE+QUORUM"), **switches)
    promised = (ALWAYS | FOR_ALL_CLIENTS | {SESSION_GUARANTEES}) - {CONVERGENCE_AFTER_READS}
    if "no_anti_entropy" not in switches:
        promised |= {CONVERGENCE, CONVERGENCE_AFTER_READS}
    broken = [each for each in run.violations if each.property in promised]
    assert not broken, told(broken)
    assert run.outcomes["ok"] >= OPERATIONS_MIN


@pytest.mark.nightly
def test_a_session_is_put_to_the_test_by_these_runs(seeds):
    """Without the session's memory, these runs violate its guarantees, so they do test them."""
    runs = (played(("ONE",), seed) for seed in seeds)
    search_runs(bugs.sessions_that_forget, runs, SESSION_GUARANTEES)


def test_a_session_at_one_asks_on_until_it_finds_the_holder_and_never_shows_less():
    run = run_simulated(load("one_in_a_session"), seed=1, flows=False)
    assert run.error == ""
    assert not run.violations, told(run.violations)
    own = [each for each in run.history.operations if each.key.startswith("own")]
    assert {each.outcome for each in own} == {OperationOutcome.OK}


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("hedging", "seed", "limit_s"), [(True, 1, 0.06), (True, 3, 0.06), (False, 1, 0.3)]
)
def test_a_replica_that_lags_by_200_ms_costs_readers_a_hedge_and_no_stall(hedging, seed, limit_s):
    options = {"no_hedging": not hedging}
    run = run_simulated(load("slow_replica"), seed=seed, options=options, flows=False)
    assert not run.violations, told(run.violations)
    (lag,) = [each for each in run.events if each.text.startswith("lag ")]
    took_s = sorted(
        each.complete_s - each.invoke_s
        for each in run.history.operations
        if each.action is Action.GET and lag.at_s <= each.invoke_s < lag.end_s
    )
    assert len(took_s) > 2_000
    assert took_s[len(took_s) * 99 // 100] < limit_s
    assert (run.counters["read_hedges"] > 0) == hedging
