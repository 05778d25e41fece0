"""What simulated nodes and clients record about their clocks, links and failed requests."""

from collections import Counter

import pytest

from actors.tracing import TraceReader
from cluster.errors import Unavailable
from tests.chaos.kit.playing import play
from tests.chaos.traces.truth import view

pytestmark = pytest.mark.slow


def traces_of(scenario, folder):
    play(scenario, seed=1, trace_dir=folder, trace=True)
    (folder / "faults.trace").unlink(missing_ok=True)
    return folder


def clock_of(path):
    """Return a file's anchor, and the state and correction in its last `Clock` note."""
    with TraceReader(path) as reader:
        *_, note = (each for each in reader if each.type == "Clock")
        return reader.header.anchor_s, note.outcome, note.bytes


def test_a_node_that_starts_with_a_wrong_clock_joins_the_time_axis_of_the_others(tmp_path):
    async def scenario(world):
        world.skew("n1", -600_000)
        await world.crash("n1")
        await world.restart("n1")
        await world.sleep(3)

    traces_of(scenario, tmp_path)
    anchor_s, *check = clock_of(tmp_path / "n2-life1.trace")
    assert check == ["agreed", 0]
    corrected = pytest.approx(anchor_s, abs=0.01), "agreed", pytest.approx(600_000, abs=10)
    assert clock_of(tmp_path / "n1-life2.trace") == corrected


@pytest.mark.parametrize(("nodes", "state"), [(["n1"], "agreed"), (["n1", "n2"], "stepped")])
def test_a_later_clock_step_leaves_the_time_axis_alone(tmp_path, nodes, state):
    async def scenario(world):
        await world.sleep(3)
        for node in nodes:
            world.jump(node, 60_000)
        await world.sleep(6)

    traces_of(scenario, tmp_path)
    assert clock_of(tmp_path / "n1-life1.trace")[1:] == (state, 0)


@pytest.mark.parametrize(
    "fault",
    [
        lambda world: world.delay("*", "n3", 40, 42),
        lambda world: world.drop("*", "n3", 0.25),
    ],
    ids=["delay", "drop"],
)
def test_the_slowest_calls_name_the_link(tmp_path, fault):
    async def scenario(world):
        async with world.workload(rate=30, clients=3, keys=500, levels=("ALL",)):
            with fault(world):
                await world.sleep(12)

    rows = [x for x in view(traces_of(scenario, tmp_path), "--slow", 50) if x["slow"] == "call"]
    causes = Counter(row["cause"] for row in rows)
    assert len(rows) == 50
    assert causes["network"] + causes["no_answer"] >= 0.85 * 50, causes
    assert all("n3" in x["cause_at"] for x in rows if x["cause"] in {"network", "no_answer"})


def test_a_failed_request_has_its_key_even_if_the_client_does_not_report_it(tmp_path):
    async def scenario(world):
        async with world.cache() as cache:
            await world.crash("n3")
            await world.sleep(1)
            with pytest.raises(Unavailable):
                await cache.set("cart", 1, consistency="ALL")

    rows = view(*traces_of(scenario, tmp_path).glob("n*.trace"), "--failed")
    assert {(x["type"], x["key"], x["outcome"], x["cause"]) for x in rows} == {
        ("set", "cart", "unavailable", "error")
    }
