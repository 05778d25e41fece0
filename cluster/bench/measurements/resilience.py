"""The effect of faults on clients, on real processes.

`python -m cluster.bench --resilience` injects faults into private clusters of three nodes under a
steady load (see `steady`), and compares the figures with their bounds:

* loss: a share of all frames between nodes is lost;
* kill: one of the three nodes is killed;
* busy: frames are lost, and one node gets hardly any processor time: is it taken for dead?
* pause: one node is suspended and misses writes, which it gets after it has resumed;
* restart: one node comes back empty and has to recover all its replicas;
* idle: a full cluster gets no requests.

In all parts except the last, the nodes also measure the longest steps of their event loops, in CPU
time: on a busy machine, wall time would include the work of others.
"""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from cluster.bench.accounting import machine
from cluster.bench.findings import (
    DEAD_S_MAX,
    DETECTION_S,
    DRAIN_S_MAX,
    IDLE_SHARE_MAX,
    Begin,
    Figure,
    Findings,
    failed_writes,
    left_out,
)
from cluster.bench.load.steady import Done, p95_ms
from cluster.bench.measurements.memory import cpu_share
from cluster.bench.nodes.client_impact import check_calm, factor, failure_rate, longest_step, stale
from cluster.bench.nodes.crowd import NEIGHBOURS, crowded
from cluster.bench.nodes.stage import NODES, Stage, open_stage, wait_ready
from cluster.bench.nodes.statistics import repair_counters, transitions

DEAD: Final = ("dead",)
DETECTOR: Final = "swim"
WATCHED: Final = "--watch-steps"
SLOW_S: Final = 0.5
"""Seconds after which an operation counts as not routed around a node that does not answer."""
WATCH_S: Final = 20.0
BUSY_LOSS: Final = 0.2
READY_S: Final = 300.0
DRAIN_PATIENCE_S: Final = 120.0
DRAIN_TAIL_S: Final = 1.0
"""Seconds after the last hint in which its effects on clients still count."""
HINT_BATCH: Final = 500
SAMPLE: Final = 200
IDLE_SETTLE_S: Final = 15.0
NO_HINTS: Final = "no hints were stored; see --no-hints"
NO_DETECTOR: Final = "no failure detector: --membership static"


@attrs.frozen(kw_only=True)
class ResiliencePlan:
    """The settings of the measurement.

    Attributes:
        parts: names of `PARTS`.
        rate: operations per second of the load.
        calm_s: seconds measured before a fault.
        loss: share of the frames between nodes that is lost.
        loss_s: seconds for which they are.
        down_s: seconds measured after a kill.
        paused_s: seconds measured while a node is suspended.
        busy_s: seconds for which one node gets hardly any processor time.
        hinted_writes: number of writes that a suspended node misses.
        restart_records: records of the cluster in which a node restarts.
        idle_records: records of the idle cluster.
        idle_s: seconds for which it is idle.
        node_options: further options of all nodes.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    parts: Sequence[str]
    rate: float = 200.0
    calm_s: float = 10.0
    loss: float = 0.1
    loss_s: float = 60.0
    down_s: float = 30.0
    paused_s: float = 10.0
    busy_s: float = 60.0
    hinted_writes: int = 30_000
    restart_records: int = 100_000
    idle_records: int = 1_000_000
    idle_s: float = 30.0
    node_options: Sequence[str] = ()
    log_dir: Path | None = None

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return sum(STEPS[part] for part in self.parts)


async def run_resilience(plan: ResiliencePlan, begin: Begin) -> Findings:
    """Inject faults and measure, part by part.

    Raises:
        LaunchError: a node did not start.
        LoadError: an operation failed before the first fault.
        ClusterError: a cluster could not be filled or asked.
    """
    results = Findings("Injected faults", _setup(plan), [])
    for part in plan.parts:
        results.figures.extend(await PARTS[part](plan, begin))
    return results


# ---------------------------------------------------------------------- the parts


async def measure_loss(plan: ResiliencePlan, begin: Begin) -> list[Figure]:
    """Measure operations while frames between nodes are lost."""
    begin(f"loss of {plan.loss:.0%} of all frames between nodes")
    options = (*plan.node_options, WATCHED, "--chaos")
    async with open_stage(options, plan.log_dir, rate=plan.rate) as stage:
        before = await stage.metrics(stage.cluster.nodes)
        await stage.lose(plan.loss)
        done = await _loaded_for(stage, plan.loss_s)
        await stage.fault("clear")
        steps = await longest_step(stage, before)
    name = f"QUORUM failures with {plan.loss:.0%} of the frames between nodes lost"
    return [failure_rate(name, done), steps, stale(stage)]


async def measure_kill(plan: ResiliencePlan, begin: Begin) -> list[Figure]:
    """Measure operations after one of three nodes was killed."""
    begin("one of three nodes is killed")
    async with open_stage((*plan.node_options, WATCHED), plan.log_dir, rate=plan.rate) as stage:
        before = await stage.metrics(stage.others)
        has_detector = await stage.option("membership") == DETECTOR
        async with stage.load.running():
            await trio.sleep(plan.calm_s)
            killed_s = trio.current_time()
            await stage.victim.kill()
            dead_s = await stage.wait_states(DEAD, WATCH_S) if has_detector else None
            await trio.sleep_until(killed_s + plan.down_s)
            end_s = trio.current_time()
        steps = await longest_step(stage, before)
    check_calm(stage, killed_s - plan.calm_s, killed_s)
    after = stage.load.between(killed_s, end_s)
    trouble = [each.began_s - killed_s for each in after if each.failure or each.took_s > SLOW_S]
    late = stage.load.between(killed_s + DETECTION_S, end_s)
    routed = Figure(
        name="a killed node is routed around after",
        value=max(trouble, default=0.0),
        unit="s",
        bound=DETECTION_S,
        note=f"start of the last of {len(trouble)} operations that failed or took over {SLOW_S} s",
    )
    name = f"QUORUM failures with 1 of 3 down, from {DETECTION_S} s on"
    return [routed, *_dead(dead_s, has_detector), failure_rate(name, late), steps, stale(stage)]


async def measure_pause(plan: ResiliencePlan, begin: Begin) -> list[Figure]:
    """Measure a node that is suspended, misses writes, and gets them afterwards."""
    begin("one of three nodes is paused")
    async with open_stage((*plan.node_options, WATCHED), plan.log_dir, rate=plan.rate) as stage:
        before = await stage.metrics(stage.cluster.nodes)
        missed = {f"missed-{number}": b"%0100d" % number for number in range(plan.hinted_writes)}
        async with stage.load.running():
            await trio.sleep(plan.calm_s)
            paused_s = trio.current_time()
            stage.victim.pause()
            await trio.sleep(DETECTION_S + plan.paused_s)
            writes_began_s = trio.current_time()
            begin(f"the node misses {plan.hinted_writes:,} writes")
            written = await stage.write(missed, HINT_BATCH)
            hints = await stage.hints()
            begin("the node resumes")
            resumed_s = trio.current_time()
            stage.victim.resume()
            drained = bool(hints) and await stage.wait_drained(DRAIN_PATIENCE_S)
            drained_s = trio.current_time()
            await trio.sleep(DRAIN_TAIL_S)
            end_s = trio.current_time()
        check_calm(stage, paused_s - plan.calm_s, paused_s)
        calm_ms = p95_ms(stage.load.between(paused_s - plan.calm_s, paused_s))
        during_pause = stage.load.between(paused_s + DETECTION_S, writes_began_s)
        figures = [
            factor("client p95 while a node stands still, against before", during_pause, calm_ms),
            failure_rate("QUORUM failures while a node stands still", during_pause),
        ]
        replay_name = "client p95 while hints are replayed, against before"
        drain_name = f"hints of {plan.hinted_writes:,} writes are drained after"
        missing_name = "copies that the node still lacks"
        if not hints:
            skipped = left_out(NO_HINTS, replay_name, drain_name, missing_name)
            return [*figures, *skipped, stale(stage)]
        during_replay = stage.load.between(resumed_s, end_s)
        steps = await longest_step(stage, before)
        stride = max(1, len(written) // SAMPLE)
        missing = await stage.missing_at_victim(written[::stride])
        note = "" if drained else f"{await stage.hints()} were left"
    took_s = drained_s - resumed_s
    note = (note + failed_writes(missed, written)).removeprefix("; ")
    return [
        *figures,
        factor(replay_name, during_replay, calm_ms),
        Figure(name=drain_name, value=took_s, unit="s", bound=DRAIN_S_MAX, note=note),
        Figure(name=missing_name, value=missing, bound=0, note=f"of {SAMPLE} sampled records"),
        steps,
        stale(stage),
    ]


async def measure_busy(plan: ResiliencePlan, begin: Begin) -> list[Figure]:
    """Measure whether a node with hardly any processor time is taken for dead.

    Frames between the nodes are lost meanwhile.
    """
    begin(f"{BUSY_LOSS:.0%} of all frames lost, one node starved of CPU")
    name = f"members called dead in {plan.busy_s:g} s of it"
    async with open_stage((*plan.node_options, "--chaos"), plan.log_dir, rate=plan.rate) as stage:
        if await stage.option("membership") != DETECTOR:
            return left_out(NO_DETECTOR, name)
        before = await stage.metrics(stage.cluster.nodes)
        await stage.lose(BUSY_LOSS)
        with crowded(stage.victim.pid):
            async with stage.load.running():
                await trio.sleep(plan.busy_s)
        await stage.fault("clear")
        after = await stage.metrics(stage.cluster.nodes)

    def transitions_to(state: str) -> float:
        return sum(
            transitions(after[node], state) - transitions(before[node], state) for node in after
        )

    dead = transitions_to("dead")
    suspect = transitions_to("suspect")
    note = f"suspected {suspect} times; {NEIGHBOURS} busy processes shared its core"
    return [Figure(name=name, value=dead, bound=0, note=note), stale(stage)]


async def measure_restart(plan: ResiliencePlan, begin: Begin) -> list[Figure]:
    """Measure a node that comes back empty and recovers its replicas."""
    begin(f"writing {plan.restart_records:,} records")
    name = f"a node with {plan.restart_records:,} records is ready again after"
    async with open_stage((*plan.node_options, WATCHED), plan.log_dir, rate=plan.rate) as stage:
        await stage.fill(plan.restart_records)
        before = await stage.metrics(stage.others)
        begin("one of three nodes restarts, empty")
        async with stage.load.running():
            await stage.victim.kill()
            began_s = trio.current_time()
            await stage.victim.restart(READY_S)
            status = await wait_ready(stage.victim.ws, READY_S)
            took_s = trio.current_time() - began_s
        steps = await longest_step(stage, before)
    if status is None:
        return left_out(f"it was not ready within {READY_S:g} s", name)
    if status["records"] < plan.restart_records:
        held = f"{status['records']:,} of {plan.restart_records:,}"
        return left_out(f"no recovery: the node reported ready with {held} records", name)
    return [Figure(name=name, value=took_s, unit="s"), steps, stale(stage)]


async def measure_idle(plan: ResiliencePlan, begin: Begin) -> list[Figure]:
    """Measure a full cluster without requests."""
    begin(f"writing {plan.idle_records:,} records")
    async with open_stage(plan.node_options, plan.log_dir, rate=plan.rate) as stage:
        await stage.fill(plan.idle_records)
        begin("a full cluster is idle")
        await trio.sleep(IDLE_SETTLE_S)
        before = await _repairs(stage)
        share = await cpu_share(stage.cluster.pids, plan.idle_s)
        after = await _repairs(stage)
    grown = {name: after[name] - before.get(name, 0) for name in after}
    moved = [f"{name} by {by:g}" for name, by in grown.items() if by]
    return [
        Figure(
            name=f"CPU of an idle cluster with {plan.idle_records:,} records",
            value=share * 100,
            unit="% of a core",
            bound=IDLE_SHARE_MAX * 100,
            note="all three nodes together",
        ),
        Figure(
            name=f"repair counters that moved in {plan.idle_s:g} s",
            value=len(moved),
            bound=0,
            note="; ".join(moved) or f"of {len(after)}",
        ),
    ]


PARTS: Final[dict[str, Callable[[ResiliencePlan, Begin], Awaitable[list[Figure]]]]] = {
    "loss": measure_loss,
    "kill": measure_kill,
    "pause": measure_pause,
    "busy": measure_busy,
    "restart": measure_restart,
    "idle": measure_idle,
}
STEPS: Final = {"loss": 1, "kill": 1, "pause": 3, "busy": 1, "restart": 2, "idle": 2}


# ---------------------------------------------------------------------- helpers


async def _loaded_for(stage: Stage, seconds: float) -> list[Done]:
    async with stage.load.running():
        begin_s = trio.current_time()
        await trio.sleep(seconds)
        end_s = trio.current_time()
    return stage.load.between(begin_s, end_s)


def _dead(dead_s: float | None, has_detector: bool) -> list[Figure]:
    """Return the time until a node was called dead; `dead_s` is None if it was not."""
    name = "a killed node is called dead after"
    if not has_detector:
        return left_out(NO_DETECTOR, name)
    late = "" if dead_s is not None else "not declared dead before the measurement ended"
    value = WATCH_S if dead_s is None else dead_s
    return [Figure(name=name, value=value, unit="s", bound=DEAD_S_MAX, note=late)]


async def _repairs(stage: Stage) -> dict[str, float]:
    found: dict[str, float] = {}
    for node in stage.cluster.nodes:
        body = await stage.ask(node, "stats")
        found |= {f"{node.id} {name}": count for name, count in repair_counters(body).items()}
    return found


def _setup(plan: ResiliencePlan) -> dict[str, Any]:
    return {
        "nodes": NODES,
        "rate": plan.rate,
        "node_options": list(plan.node_options),
        **machine(),
    }
