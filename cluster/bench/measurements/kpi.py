"""The key figures of the project, each next to its target: `hypercache bench kpi`.

All are measured on private clusters of real node processes, except the in-process baseline of the
latencies (see `in_process`). The note of each figure tells how it was measured.
"""

from pathlib import Path
from typing import Any, Final

import attrs
import trio

from cluster.bench.accounting import machine
from cluster.bench.findings import DETECTION_S, Begin, Figure, Findings, failed_writes, left_out
from cluster.bench.measurements.kpi_latency import measure_latencies, rounds_for
from cluster.bench.nodes.client_impact import check_calm, failure_rate
from cluster.bench.nodes.ring_changes import begin_change, farthest_share, until_stable
from cluster.bench.nodes.stage import BATCH_TIMEOUT_S, NODES, VALUE_BYTES, Stage, open_stage
from cluster.client import connect

DRAIN_S_MAX: Final = 120.0
FAILED_MAX: Final = 2.0
"""Percent."""

OUTAGE_S: Final = 300.0
"""Length in seconds of the outage whose writes a node misses.

They are written as fast as the other nodes accept them, which takes less time than the outage.
"""
OUTAGE_WRITES_PER_S: Final = 1_000
CALM_S: Final = 3.0
DOWN_S: Final = 15.0
PATIENCE_S: Final = 2 * DRAIN_S_MAX
WRITE_BATCH: Final = 500
SAMPLE: Final = 200
"""Number of missed records that are checked."""
RECORDS: Final = 100_000
DIVERGENT: Final = 1_000
STATES_S: Final = 60.0
AWAY: Final = ("suspect", "dead")
"""States of a member that gets no requests, so that its writes become hints."""
DEAD: Final = ("dead",)
DETECTOR: Final = "swim"
NO_HINTS: Final = "no hints were stored; see --no-hints"
JOINING: Final = "r4"
DIVERGENCE_OPTIONS: Final = ("--no-hints", "--no-read-repair", "--chaos")
"""Node options that allow partitions, and leave anti-entropy as the only repair."""


@attrs.frozen(kw_only=True)
class KpiPlan:
    """The settings of the measurement.

    Attributes:
        seconds: time for each latency and side.
        outage_s: seconds for which a node is paused while it misses the writes of `OUTAGE_S`.
        rate: operations per second of the load during faults.
        writes: number of writes that the node misses.
        records: records of the cluster that a node joins.
        down_s: seconds for which clients are observed after a node was killed.
        node_options: further options of all nodes.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    seconds: float = 2.0
    outage_s: float = 20.0
    rate: float = 200.0
    writes: int = int(OUTAGE_S * OUTAGE_WRITES_PER_S)
    records: int = RECORDS
    down_s: float = DOWN_S
    node_options: tuple[str, ...] = ()
    log_dir: Path | None = None

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return rounds_for(self.seconds) + 9  # the other calls of `begin`


async def run_kpi(plan: KpiPlan, begin: Begin) -> Findings:
    """Measure all key figures.

    Raises:
        LaunchError: a node did not start.
        LoadError: an operation failed before the first fault, or a change took too long.
        ClusterError: a cluster could not be filled or asked.
    """
    found = Findings("Key figures", _setup(plan), [])
    found.figures.extend(
        await measure_latencies(plan.seconds, plan.node_options, plan.log_dir, begin)
    )
    async with open_stage(plan.node_options, plan.log_dir, rate=plan.rate) as stage:
        found.figures.append(await measure_drain(plan, stage, begin))
        found.figures.append(await measure_down(plan, stage, begin))
    options = (*plan.node_options, *DIVERGENCE_OPTIONS)
    async with open_stage(options, plan.log_dir, rate=plan.rate) as stage:
        begin(f"writing {plan.records:,} records")
        await stage.fill(plan.records)
        found.figures.append(await measure_divergence(stage, begin))
        found.figures.append(await measure_join(stage, begin))
    return found


async def measure_drain(plan: KpiPlan, stage: Stage, begin: Begin) -> Figure:
    """Measure how soon a node that was paused has the writes that it missed."""
    name = f"hints of {OUTAGE_S / 60:g} minutes are drained after"
    begin(f"a node is paused and misses {plan.writes:,} writes")
    async with stage.load.running():
        await trio.sleep(CALM_S)
        away_s = trio.current_time()
        stage.victim.pause()
        await trio.sleep(DETECTION_S)  # until then, requests to it would have an unknown outcome
        if await stage.option("membership") == DETECTOR:
            await stage.wait_states(AWAY, STATES_S)
        items = {f"missed-{number}": b"%0100d" % number for number in range(plan.writes)}
        written = await stage.write(items, WRITE_BATCH)
        await trio.sleep_until(away_s + plan.outage_s)
        hints = await stage.hints()
        begin("the node resumes")
        back_s = trio.current_time()
        stage.victim.resume()
        is_drained = bool(hints) and await stage.wait_drained(PATIENCE_S)
        took_s = trio.current_time() - back_s
    check_calm(stage, away_s - CALM_S, away_s)
    if not hints:
        return left_out(NO_HINTS, name)[0]
    stride = max(1, len(written) // SAMPLE)
    missing = await stage.missing_at_victim(written[::stride])
    note = (
        f"{hints:,} hints for {plan.writes:,} writes ({OUTAGE_S:g} s at {OUTAGE_WRITES_PER_S:,} "
        f"per second); the node was paused for {back_s - away_s:.0f} s"
    )
    note += failed_writes(items, written)
    if missing or not is_drained:
        note += f"; {await stage.hints():,} hints were left, {missing} of {SAMPLE} records missing"
        took_s = max(took_s, PATIENCE_S)
    return Figure(name=name, value=took_s, unit="s", bound=DRAIN_S_MAX, note=note)


async def measure_down(plan: KpiPlan, stage: Stage, begin: Begin) -> Figure:
    """Measure how many operations fail after a node was killed."""
    begin("one of three nodes is killed")
    async with stage.load.running():
        killed_s = trio.current_time()
        await stage.victim.kill()
        await trio.sleep_until(killed_s + plan.down_s)
        end_s = trio.current_time()
    name = f"QUORUM failures with 1 of {NODES} down"
    return failure_rate(name, stage.load.between(killed_s, end_s), FAILED_MAX)


async def measure_divergence(stage: Stage, begin: Begin) -> Figure:
    """Measure how soon comparisons make replicas equal again that nothing else repairs."""
    begin(f"a node is partitioned and misses {DIVERGENT:,} writes")
    interval_s = await stage.option("sync_interval_s")
    name = "diverged copies are equal again after"
    if interval_s is None:
        return left_out("replicas are not compared: --no-anti-entropy", name)[0]
    others = ",".join(node.id for node in stage.others)
    await stage.fault("add", id="there", kind="cut", sources=stage.victim.id, targets=others)
    await stage.fault("add", id="back", kind="cut", sources=others, targets=stage.victim.id)
    await stage.wait_states(DEAD, STATES_S)  # writes are not sent again to a dead node
    items = {f"diverged-{number}": b"d" * VALUE_BYTES for number in range(DIVERGENT)}
    addresses = [node.ws for node in stage.others]
    # A direct client would reach the partitioned node.
    async with connect(*addresses, direct=False, timeout=BATCH_TIMEOUT_S) as coordinated:
        written = await attrs.evolve(stage, cache=coordinated).write(items, WRITE_BATCH)
    sample = written[:: max(1, len(written) // SAMPLE)]
    diverged = await stage.missing_at_victim(sample)
    begin("the partition heals")
    await stage.fault("clear")
    healed_s = trio.current_time()
    await stage.wait_states(("alive",), STATES_S)
    alive_s = trio.current_time()
    while await stage.missing_at_victim(sample) and trio.current_time() < alive_s + STATES_S:
        pass
    end_s = trio.current_time()
    return Figure(
        name=name,
        value=end_s - alive_s,
        unit="s",
        bound=interval_s,
        note=f"the bound is --sync-interval; {diverged} of {len(sample)} sampled records "
        f"had diverged; the node was seen as alive {alive_s - healed_s:.1f} s after the partition "
        f"healed{failed_writes(items, written)}",
    )


async def measure_join(stage: Stage, begin: Begin) -> Figure:
    """Measure how evenly records are spread once a fourth node has joined."""
    begin(f"{JOINING} joins")
    await stage.cluster.add(JOINING)
    made = await begin_change(stage, "join", JOINING)
    members = await until_stable(stage, made["epoch"])
    share = await farthest_share(stage.cache, members)
    name = f"imbalance after a join: {share.name}"
    return attrs.evolve(share, name=name, note=f"{len(members)} nodes")


def _setup(plan: KpiPlan) -> dict[str, Any]:
    return {
        "nodes": NODES,
        "seconds": plan.seconds,
        "rate": plan.rate,
        "outage_s": plan.outage_s,
        "missed_writes": plan.writes,
        "records": plan.records,
        "node_options": [*plan.node_options],
        **machine(),
    }
