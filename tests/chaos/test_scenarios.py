"""Every scenario of chaos/scenarios keeps all promises in simulation."""

import re
from pathlib import Path

import pytest

from chaos.history import violation
from chaos.history.result import Verdict
from chaos.runner.catalogue import built_in
from chaos.runner.scenario import Scenario, load, run_simulated

pytestmark = pytest.mark.swarm

SEED = 1
NAMES = list(built_in())
LOOKED_AT_CLOSELY = {"near_clients", "one_in_a_session", "slow_replica"}
"""Scenarios that `planted/test_near_clients` and `test_promises` play with the same seed."""
WANTED = {
    "ten_percent_loss",
    "latency_spikes",
    "partition_and_heal",
    "one_way_partition",
    "bridge",
    "crash_and_restart_empty",
    "rolling_restart",
    "slow_node",
    "clock_skew",
    "duplicate_and_reorder_storm",
    "client_failover",
    "mailbox_overload",
}
OPERATIONS_MIN = 400
"""The fewest successful operations for a run to prove anything."""
DOCS = Path(__file__).parent.parent.parent / "docs"
PAGES = [
    *sorted((DOCS / "chaos").glob("*.md")),
    DOCS / "internals" / "explorer.md",
    DOCS / "reference" / "testing.md",
]
PAGE = "\n".join(page.read_text() for page in PAGES)
EXAMPLES = re.findall(r"^```python\n(NODES = .*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
"""The scenarios without a file name in their first line; the others are part of a walk-through."""


def told(violations):
    return "\n".join(f"{each.property}: {each.text}\n{each.timeline()}" for each in violations)


def test_the_scenarios_that_there_have_to_be_are_there():
    assert set(NAMES) >= WANTED
    assert len(EXAMPLES) >= 3


AT_EACH_CHANGE = {
    "all_owners_replaced", "all_read_at_one", "bursts_on_one_key", "clock_jump", "last_copy_leaves",
    "memory_full", "mixed_levels", "ordered_power_cuts", "proposer_ends", "redis_clients",
}  # fmt: skip


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in AT_EACH_CHANGE else pytest.mark.nightly)
        for name in NAMES
        if name not in LOOKED_AT_CLOSELY
    ],
)
def test_every_scenario_keeps_all_guarantees(name):
    run = run_simulated(load(name), seed=SEED, flows=False)
    assert run.error == ""
    assert not run.violations, told(run.violations)
    # Locks are judged by their holds, and leave no operations in the history.
    outcomes = run.calls if name == "overload_of_locks" else run.outcomes
    assert outcomes["ok"] >= OPERATIONS_MIN
    assert run.faults, "something was done to the cluster"
    assert run.verdict is Verdict.HELD


@pytest.mark.parametrize("number", range(len(EXAMPLES)))
def test_every_other_scenario_of_the_docs_holds(number, tmp_path):
    path = tmp_path / "own.py"
    path.write_text(EXAMPLES[number])
    run = run_simulated(load(path), seed=SEED)
    assert run.verdict is Verdict.HELD, run.error or told(run.violations)


def rows_of(heading):
    """Return the cells of all tables with these headings."""
    tables = [each for each in PAGE.split("\n\n") if each.startswith(heading)]
    rows = [row for table in tables for row in table.splitlines()[2:]]
    return [[cell.strip() for cell in row.strip("|").split("|")] for row in rows]


def names_in(cells):
    return {name for cell in cells for name in re.findall(r"`(?:await )?(\w+)", cell)}


def test_the_docs_name_every_property():
    properties = [row[0] for row in rows_of("| property | what it means |")]
    assert sorted(properties) == sorted(violation.PROPERTIES)


def test_all_that_the_docs_name_of_a_world_and_of_a_client_is_there():
    offered = {}

    async def look(world):
        async with world.client() as client:
            offered.update(world=set(dir(world)), client=set(dir(client)))
            await client.get("k1")

    run = run_simulated(Scenario("look", look), seed=SEED, flows=False)
    assert run.verdict is Verdict.HELD, run.error
    named = set(re.findall(r"\bworld\.(\w+)", PAGE))
    assert {"settle", "cache", "history"} < named <= offered["world"]
    broken = names_in(row[0] for row in rows_of("| fault | what happens |"))
    broken |= names_in(row[0] for row in rows_of("| fault | simulated |"))
    assert {"drop", "isolate", "crash", "fill_mailbox"} < broken <= offered["world"]
    of_client = set(re.findall(r"(?<![\w.])client\.(?!md)(\w+)", PAGE))
    assert {"new_value"} < of_client <= offered["client"]
