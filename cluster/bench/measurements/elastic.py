"""The effect on clients of a cluster that grows and shrinks, on real processes.

`python -m cluster.bench --elastic` lets a private cluster of three nodes grow to five and shrink to
four under a steady load (see `steady`), and compares the figures with their bounds. After every
change all records are read back: none may be missing, and no deleted one may have come back.

The transfer of replicas yields to clients. So its top speed is measured separately, in a second
cluster whose nodes do not yield; the effect on clients there is shown without a bound.

The time to compute the tables of large rings is measured as well, since every node does that at
each change. It is CPU time, which other programs do not affect.
"""

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from cluster.bench.accounting import cpu_seconds, machine
from cluster.bench.findings import CALM_FACTOR_MAX, MS_PER_S, Begin, Figure, Findings
from cluster.bench.load.generator import LoadError
from cluster.bench.load.steady import failures, p95_ms
from cluster.bench.nodes.client_impact import check_calm, factor, longest_step, stale
from cluster.bench.nodes.stage import VALUE_BYTES, Stage, open_stage
from cluster.bench.nodes.statistics import total_of
from cluster.client import Cache
from cluster.core.ring.placement.assign import Member, placing
from cluster.errors import ClusterError, Unavailable

CHANGES: Final = (("join", "r4"), ("join", "r5"), ("leave", "r1"))
EAGER_CHANGES: Final = (("join", "r4"),)
EAGER: Final = ("--rebalance-rate", "max")
"""Node options with which the transfer of replicas does not yield."""
WATCHED: Final = "--watch-steps"
RECORDS: Final = 200_000
DELETED_EVERY: Final = 20
"""One record in this many is deleted before the first change."""
BATCH: Final = 1_000
BATCHES_AT_ONCE: Final = 4
BATCH_TIMEOUT_S: Final = 30.0
CHANGE_S: Final = 300.0
"""Seconds after which a change counts as failed."""
DECIDE_S: Final = 15.0
LOOK_S: Final = 0.05
LOOK_TIMEOUT_S: Final = 2.0
NEVER: Final = 1 << 62
"""An epoch that no ring reaches."""
TAIL_S: Final = 1.0
"""Seconds after a change in which its effects on clients still count."""

MOVED_MAX: Final = 1.1
SHARE_OFF_MAX: Final = 10.0
RATE_MIN: Final = 60_000.0
TABLES: Final = ((100, 1024, 60.0), (256, 4096, 1_000.0))
"""Members, partitions, and the most milliseconds for their table."""
TABLE_STEP_MS_MAX: Final = 5.0
TABLE_RUNS: Final = 5

MOVED_KEYS: Final = "hypercache_dist_transfer_keys_total"
MOVED_BYTES: Final = "hypercache_dist_transfer_bytes_total"


@attrs.frozen(kw_only=True)
class ElasticPlan:
    """The settings of the measurement.

    Attributes:
        records: number of records of 100 bytes, besides those of the load.
        rate: operations per second of the load.
        calm_s: seconds measured before each change.
        node_options: further options of all nodes.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    records: int = RECORDS
    rate: float = 200.0
    calm_s: float = 10.0
    node_options: Sequence[str] = ()
    log_dir: Path | None = None

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return 3 + len(CHANGES) + len(EAGER_CHANGES)  # 3: the tables, and filling two clusters


async def run_elastic(plan: ElasticPlan, begin: Begin) -> Findings:
    """Change the ring and measure.

    Raises:
        LaunchError: a node did not start.
        LoadError: an operation failed before the first change, or a change took too long.
        ClusterError: the records could not be written, or a change was refused.
    """
    setup = {"records": plan.records, "rate": plan.rate, "node_options": [*plan.node_options]}
    found = Findings("Ring changes", setup | machine(), [])
    begin("placement for large rings")
    for members, partitions, bound_ms in TABLES:
        found.figures.extend(measure_table(members, partitions, bound_ms))
    found.figures.extend(await _change(plan, CHANGES, begin))
    eager = attrs.evolve(plan, node_options=(*plan.node_options, *EAGER))
    found.figures.extend(await _change(eager, EAGER_CHANGES, begin))
    return found


async def _change(
    plan: ElasticPlan, changes: Sequence[tuple[str, str]], begin: Begin
) -> list[Figure]:
    """Measure these changes in a new cluster."""
    figures: list[Figure] = []
    begin(f"writing {plan.records:,} records")
    async with open_stage((*plan.node_options, WATCHED), plan.log_dir, rate=plan.rate) as stage:
        records = Records(stage, plan.records)
        await records.write()
        for kind, node in changes:
            begin(f"{node} {kind}s")
            if kind == "join":
                await stage.cluster.add(node)
            figures.extend(await measure_change(plan, stage, records, kind, node))
    return figures


def measure_table(members: int, partitions: int, bound_ms: float) -> list[Figure]:
    """Measure the time to compute the table of a ring, and the longest slice of it.

    The best of several runs counts, since other programs use the processor's caches, too.
    """
    runs = [_steps_s(f"run{number}", members, partitions) for number in range(TABLE_RUNS)]
    name = f"table of {members} nodes and {partitions:,} partitions"
    return [
        Figure(name=name, value=min(map(sum, runs)) * MS_PER_S, unit="ms", bound=bound_ms),
        Figure(
            name=f"longest step of the {name}",
            value=min(map(max, runs)) * MS_PER_S,
            unit="ms",
            bound=TABLE_STEP_MS_MAX,
        ),
    ]


def _steps_s(name: str, members: int, partitions: int) -> list[float]:
    """Return the CPU time of each slice of computing a table, in seconds."""
    steps = placing([Member(f"{name}-{number}") for number in range(members)], partitions)
    took_s: list[float] = []
    is_over = False
    while not is_over:
        began_s = time.process_time()
        is_over = next(steps, "over") is not None  # each slice yields None
        took_s.append(time.process_time() - began_s)
    return took_s


class Records:
    """The records besides the keys of the load, some of which are deleted.

    Attributes:
        kept: names of the records that exist.
        deleted: names of the deleted ones.
    """

    def __init__(self, stage: Stage, count: int) -> None:
        """Prepare the names; `write` stores the records."""
        names = [f"elastic-{number}" for number in range(count)]
        self.deleted: Final = names[::DELETED_EVERY]
        self.kept: Final = sorted({*names}.difference(self.deleted))
        self._cache: Final = stage.cache

    async def write(self) -> None:
        """Write all records, and delete some of them again.

        Raises:
            BatchError: an operation failed.
        """

        async def write(names: Sequence[str]) -> None:
            items = {name: _value_of(name) for name in names}
            await self._cache.set_many(items, ttl=None, timeout=BATCH_TIMEOUT_S)

        async def delete(names: Sequence[str]) -> None:
            await self._cache.delete_many(names, timeout=BATCH_TIMEOUT_S)

        await _in_batches([*self.kept, *self.deleted], write)
        await _in_batches(self.deleted, delete)

    async def read(self) -> tuple[int, int]:
        """Count the records that are lost or wrong, and the deleted ones that came back."""
        right = back = 0

        async def read(names: Sequence[str]) -> None:
            nonlocal right
            found = await self._cache.get_many(names, timeout=BATCH_TIMEOUT_S)
            right += sum(value == _value_of(name) for name, value in found.items())

        async def look(names: Sequence[str]) -> None:
            nonlocal back
            found = await self._cache.get_many(names, timeout=BATCH_TIMEOUT_S)
            back += len(found)

        await _in_batches(self.kept, read)
        await _in_batches(self.deleted, look)
        return len(self.kept) - right, back


async def measure_change(
    plan: ElasticPlan, stage: Stage, records: Records, kind: str, node: str
) -> list[Figure]:
    """Measure a node that joins or leaves under load."""
    load, cache = stage.load, stage.cache
    async with load.running():
        members = await until_stable(stage, epoch=0)
        remaining = [each for each in stage.cluster.nodes if each.id in members and each.id != node]
        calm_start_s = trio.current_time()
        with trio.move_on_after(plan.calm_s):
            await until_stable(stage, NEVER)  # poll the nodes as often as during the change
        calm_end_s = trio.current_time()
        before = await stage.metrics(remaining)
        began_cpu_s = cpu_seconds(stage.cluster.pids)
        asked_s = trio.current_time()
        change = await begin_change(stage, kind, node)
        members = await until_stable(stage, change["epoch"])
        took_s = trio.current_time() - asked_s
        cpu_s = cpu_seconds(stage.cluster.pids) - began_cpu_s
        await trio.sleep(TAIL_S)
        end_s = trio.current_time()
        after = await stage.metrics(each for each in stage.cluster.nodes if each.id in members)
        step = await longest_step(stage, before)
    check_calm(stage, calm_start_s, calm_end_s)
    lost, resurrected = await records.read()
    calm_ms = p95_ms(load.between(calm_start_s, calm_end_s))
    requests = load.between(asked_s, end_s)
    failed = failures(requests)
    title = f"{node} {kind}s"
    is_throttled = EAGER[-1] not in plan.node_options
    if not is_throttled:
        title += " at full speed"
        step = attrs.evolve(step, bound=None)
    moved_keys = _grown(before, after, MOVED_KEYS)
    moved_bytes = _grown(before, after, MOVED_BYTES)
    least_bytes = change["bytes"] * change["moves_least"] / change["moves"]
    figures = [
        Figure(
            name="requests at QUORUM that failed",
            value=len(failed),
            bound=0,
            note=f"of {len(requests):,}" + (f"; the first: {failed[0].failure}" if failed else ""),
        ),
        attrs.evolve(
            factor("client p95, against before", requests, calm_ms),
            bound=CALM_FACTOR_MAX if is_throttled else None,
        ),
        Figure(name="records lost", value=lost, bound=0, note=f"of {len(records.kept):,}"),
        Figure(name="deleted records that are back", value=resurrected, bound=0),
        Figure(
            name="bytes moved, of the least possible",
            value=moved_bytes / least_bytes,
            bound=MOVED_MAX,
            note=f"{moved_bytes:,.0f} of {least_bytes:,.0f}",
        ),
        await farthest_share(cache, members),
        Figure(
            name="records moved a second",
            value=moved_keys / took_s,
            bound=None if is_throttled else RATE_MIN,
            is_least=True,
            note=f"{moved_keys:,.0f} in {took_s:.2f} s, from the request to the end of the "
            f"change, during which the nodes used {cpu_s:.2f} s of CPU time",
        ),
        step,
        stale(stage),
    ]
    return [attrs.evolve(each, name=f"{title}: {each.name}") for each in figures]


async def farthest_share(cache: Cache, members: Sequence[str]) -> Figure:
    """Return the largest distance between a node's records and its fair share.

    A member drops the replicas that it lost when it hears that the ring has changed.
    """
    await _until_one_ring(cache, members)
    counts = [(await cache.control("status", node=each))["records"] for each in members]
    fair = sum(counts) / len(counts)
    return Figure(
        name="farthest from a fair share of the records",
        value=max(abs(count / fair - 1) for count in counts) * 100,
        unit="%",
        bound=SHARE_OFF_MAX,
    )


async def _until_one_ring(cache: Cache, members: Sequence[str]) -> None:
    """Wait until all members have the same ring.

    Raises:
        LoadError: it took too long.
    """
    deadline_s = trio.current_time() + CHANGE_S
    while trio.current_time() < deadline_s:
        rings = [await cache.control("ring", node=each) for each in members]
        if len({ring["epoch"] for ring in rings}) == 1:
            return
        await trio.sleep(LOOK_S)
    raise LoadError(f"the members still have different rings after {CHANGE_S:g} s")


async def begin_change(stage: Stage, kind: str, node: str) -> Any:
    """Request the change again and again until it can begin: a new node is not known at once."""
    deadline_s = trio.current_time() + DECIDE_S
    while True:
        try:
            return await stage.cache.control("change", timeout=DECIDE_S, **{kind: node})
        except Unavailable:
            if trio.current_time() > deadline_s:
                raise
        await trio.sleep(LOOK_S)


async def until_stable(stage: Stage, epoch: int) -> list[str]:
    """Wait until the ring is stable, at a later epoch than this; return its members.

    Raises:
        LoadError: it took too long.
    """
    deadline_s = trio.current_time() + CHANGE_S
    while trio.current_time() < deadline_s:
        try:
            ring = await stage.cache.control("ring", timeout=LOOK_TIMEOUT_S)
        except ClusterError:
            continue  # the nodes may be busy: that is what the load notices
        if ring["change"] is None and ring["epoch"] > epoch:
            return [each["id"] for each in ring["nodes"]]
        await trio.sleep(LOOK_S)
    raise LoadError(f"the ring was still changing after {CHANGE_S:g} s")


async def _in_batches(names: Sequence[str], do: Callable[[Sequence[str]], Awaitable[None]]) -> None:
    """Call a function with all names, several batches at a time."""
    room = trio.CapacityLimiter(BATCHES_AT_ONCE)

    async def one(batch: Sequence[str]) -> None:
        async with room:
            await do(batch)

    async with trio.open_nursery() as nursery:
        for start in range(0, len(names), BATCH):
            nursery.start_soon(one, names[start : start + BATCH])


def _grown(before: Mapping[str, Any], after: Mapping[str, Any], name: str) -> float:
    """Return how much a counter has grown, over all nodes; it was 0 at nodes that are new."""
    return sum(total_of(each, name) for each in after.values()) - sum(
        total_of(each, name) for each in before.values()
    )


def _value_of(name: str) -> bytes:
    return name.encode().ljust(VALUE_BYTES, b".")
