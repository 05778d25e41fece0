"""Observes a simulated world: gauges and reachability of its nodes, and whether the run is stuck.

The samples are for the checker of bounds. They are read from outside, without asking the node,
because queues fill up just when a node does not answer: when it is paused or lags, or when one of
its actors is frozen.

The nodes have timers of their own, so a scenario that waits for ever is no deadlock for trio. It is
`Stuck` if nothing has happened for long, and none of its tasks waits for time to pass.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from typing import Final

import trio

from actors import AskError, NoSuchActor, introspection
from actors.testing import describe_tasks
from chaos.checkers.nodes.bounds import GaugeSample
from chaos.history.memory_samples import MemorySample
from chaos.simulated.cluster import Life, SimulatedCluster
from chaos.simulated.workers.process import has_timeout
from chaos.world.base import DifferingLeaf
from chaos.world.gauges import gauges_of
from cluster.core.ring.ring_spec import RingMember
from cluster.core.ring.waiting import is_in_pause
from cluster.core.storage.merkle import LEAVES
from cluster.core.storage.record import expiry_of, has_value
from cluster.services.messages.peers import GetMembers
from cluster.services.messages.replicator import GetReplicatorStatistics
from cluster.services.replicator.replicator import Replicator

PERIOD_S: Final = 1.0
ANSWER_S: Final = 0.25
STUCK_S: Final = 600.0
"""Virtual seconds without an operation or an event until a run is stuck."""
SLEEP: Final = "sleep_until"
"""The trio function in which a task waits for time to pass; `trio.sleep` calls it, too."""

OUR_PACKAGES: Final = ("actors.", "chaos.", "cluster.")
WORLD_MODULE: Final = "chaos.world"
"""The module of `World.sleep`."""

MEMORY_METRICS: Final = {
    "hypercache_dist_memory_bytes": "held_bytes",
    "hypercache_dist_tombstone_bytes": "marker_bytes",
    "hypercache_dist_evicted_total": "evicted",
    "hypercache_dist_full_refusals_total": "refused",
    "hypercache_dist_ordered_refused_full_total": "refused",
}
"""The field of `MemorySample` to which each metric is added."""


class Stuck(AssertionError):
    """The scenario waits for something that never happens."""


class StuckWatch:
    """Detects that a scenario waits for ever."""

    def __init__(self, scenario: trio.lowlevel.Task) -> None:
        """Watch the task that plays a scenario."""
        self._scenario = scenario
        self._signs: tuple[int, ...] = ()
        self._since_s = 0.0

    def look(self, now_s: float, *signs: int) -> None:
        """Compare counters that change as long as something happens.

        Raises:
            Stuck: none has changed for long, and the scenario does not just sleep.
        """
        quiet_s = now_s - self._since_s
        if signs != self._signs or _sleeper_in(self._scenario) is not None:
            self._signs, self._since_s = signs, now_s
        elif quiet_s > STUCK_S / 2 and _has_sleeping_task(self._scenario):
            # Searching all tasks is slow, so it begins only after half of the time.
            self._since_s = now_s
        elif quiet_s > STUCK_S:
            raise Stuck(f"nothing happened for {STUCK_S:g} virtual seconds:\n{describe_tasks()}")


def _sleeper_in(task: trio.lowlevel.Task) -> str | None:
    """Return the module whose code lets this task sleep; None if it does not sleep."""
    module = ""
    for frame, _ in task.iter_await_frames():
        if frame.f_code.co_name == SLEEP:
            return module
        if not (name := frame.f_globals.get("__name__", "")).startswith("trio."):
            module = name
    return None


def _has_sleeping_task(parent: trio.lowlevel.Task) -> bool:
    """Whether the scenario's own code or a worker waits for time to pass, below this task."""
    for nursery in parent.child_nurseries:
        for task in nursery.child_tasks:
            if (module := _sleeper_in(task)) is None and has_timeout(task):
                return True
            sleeps_in_user_code = module is not None and not module.startswith(OUR_PACKAGES)
            if module == WORLD_MODULE or sleeps_in_user_code or _has_sleeping_task(task):
                return True
    return False


async def unreachable(cluster: SimulatedCluster, names: list[str]) -> set[str]:
    """Return the nodes that none of the other answering nodes can reach."""
    seen: set[str] = set()
    answered = []
    for name in names:
        try:
            peers = None if name not in cluster.lives else cluster[name].node.system.ref("peers")
            members = () if peers is None else await peers.ask(GetMembers(), timeout_s=ANSWER_S)
        except AskError, NoSuchActor:  # a node that was fenced has no actors between two boots
            continue
        answered.append(name)
        seen.update(each.id for each in members if each.state == "alive" and each.id != name)
    unseen = (name for name in names if name not in seen)
    return {name for name in unseen if any(other != name for other in answered)}


def latest_members(cluster: SimulatedCluster) -> tuple[RingMember, ...]:
    """Return the current and target members of the latest ring that a node has."""
    replicators = (behaviour_of(life, "replicator", Replicator) for life in cluster.lives.values())
    views = [each._coordinator.view for each in replicators if each]  # noqa: SLF001 - see the module
    latest = max(filter(None, views), key=lambda view: view.epoch, default=None)
    return () if latest is None else (*latest.members, *latest.target)


def void_members(cluster: SimulatedCluster) -> set[str]:
    """Return the members that are void, or about to be."""
    return {each.id for each in latest_members(cluster) if each.is_void}


def members_in_backoff(cluster: SimulatedCluster) -> set[str]:
    """Return the void members that return only if they are needed, by their own clocks."""
    void = (each for each in latest_members(cluster) if each.is_void and each.id in cluster.lives)
    return {each.id for each in void if is_in_pause(each, cluster[each.id].node.wall_ms())}


def differing_leaves(cluster: SimulatedCluster, names: list[str]) -> set[DifferingLeaf]:
    """Return the leaves in which the digests of two of these nodes differ, if both own them."""
    found: set[DifferingLeaf] = set()
    for pair in combinations(names, 2):
        one, other = (behaviour_of(cluster[name], "replicator", Replicator) for name in pair)
        view = one._coordinator.view if one else None  # noqa: SLF001 - see the module
        if one is None or other is None or view is None:
            continue
        own_leaves, own_roots, _ = one._table.digests.open  # noqa: SLF001 - as above
        their_leaves, their_roots, _ = other._table.digests.open  # noqa: SLF001 - as above
        for partition, owners in enumerate(view.rows):
            if own_roots[partition] == their_roots[partition] or not set(pair) <= set(owners):
                continue
            for leaf in range(partition * LEAVES, (partition + 1) * LEAVES):
                if difference := own_leaves[leaf] ^ their_leaves[leaf]:
                    found.add(DifferingLeaf(pair, leaf, difference))
    return found


def holds_any(life: Life, keys: Sequence[str]) -> bool:
    """Whether a node has a record of one of these keys, or the ballot of a retired register."""
    replicator = behaviour_of(life, "replicator", Replicator)
    if replicator is None:
        return False
    table = replicator._table  # noqa: SLF001 - see the module
    return any(table.get(key) or table.retired_registers.of(key) for key in map(str.encode, keys))


def expiries_s(cluster: SimulatedCluster) -> Iterator[tuple[bytes, float]]:
    """Yield the key of each replica of a value with a TTL, and the virtual time of its expiry."""
    for life in cluster.lives.values():
        if replicator := behaviour_of(life, "replicator", Replicator):
            table = replicator._table  # noqa: SLF001 - see the module
            start_s = life.node.wall_ms() / 1000 - cluster.clock.current_time()
            for partition in range(table.partitions):
                for key, record in table.partition(partition).items():
                    if has_value(record) and (ms := expiry_of(record)):
                        yield key, ms / 1000 - start_s


def is_idle(cluster: SimulatedCluster) -> bool:
    """Whether no frame is under way, and no node is working on a request."""
    network = cluster.network
    if cluster.busy_until_s >= cluster.clock.current_time():
        return False
    return network.frames_sent == network.frames_carried + network.frames_lost and not any(
        replicator._coordinator.pending  # noqa: SLF001 - see the module
        for life in cluster.lives.values()
        if (replicator := behaviour_of(life, "replicator", Replicator))
    )


def sample_of(cluster: SimulatedCluster, name: str, *, quiet: bool = False) -> GaugeSample:
    """Sample the gauges of one node.

    Args:
        cluster: the cluster.
        name: the name of the node.
        quiet: whether the cluster has been left alone for a while.
    """
    life = cluster[name]
    gauges = _gauges(life)
    gauges["connections"] = life.counter("hypercache_dist_connections")
    disk = cluster.disks.get(name)
    gauges["bytes of failed writes"] = 0 if disk is None else disk.wasted_bytes
    return GaugeSample(at_s=cluster.clock.current_time(), node=name, gauges=gauges, quiet=quiet)


def memory_of(cluster: SimulatedCluster, name: str) -> MemorySample:
    """Sample the metrics of one node's memory. Those of actors that have not started count as 0."""
    life, fields = cluster[name], dict[str, float]()
    for metric, field in MEMORY_METRICS.items():
        if life.node.registry.find(metric) is not None:
            fields[field] = fields.get(field, 0.0) + life.counter(metric)
    return MemorySample(at_s=cluster.clock.current_time(), node=name, **fields)


async def replicator_counters(life: Life) -> dict[str, float] | None:
    """Ask the replicator for its counters and keep them; None if it does not answer."""
    try:
        replicator = life.node.system.ref("replicator")
        held = await replicator.ask(GetReplicatorStatistics(), timeout_s=ANSWER_S)
    except AskError, NoSuchActor:
        return None
    life.counters = dict(held)
    return life.counters


def _gauges(life: Life) -> dict[str, float]:
    """Return the gauges of the actors, and those of the replicator if it runs at the moment."""
    tree = list(introspection.actors(life.node.system.introspect()))
    replicator = behaviour_of(life, "replicator", Replicator)
    if replicator is None:
        return gauges_of(tree, getattr, None)
    coordinator = replicator._coordinator  # noqa: SLF001 - an answer would come too late, see above
    sessions = coordinator._reply_cache._sessions.values()  # noqa: SLF001 - as above
    return gauges_of(tree, getattr, coordinator.gauges()) | {
        "rounds to deliver": len(coordinator._parts.stragglers),  # noqa: SLF001 - as above
        "outcomes of a session": max((len(each.outcomes) for each in sessions), default=0),
    }


def behaviour_of[T](life: Life, actor: str, kind: type[T]) -> T | None:
    """Return the code and state of an actor; None if it does not run."""
    try:
        cell = life.node.system.cell(actor)
    except NoSuchActor:
        return None
    behaviour = getattr(cell.current, "_behaviour", None)  # missing until it has started
    return behaviour if isinstance(behaviour, kind) else None


def counters_of(cluster: SimulatedCluster) -> dict[str, float]:
    """Return the sums of the last known counters over all lives, and those of the network."""
    totals: dict[str, float] = {
        "frames_carried": cluster.network.frames_carried,
        "frames_lost": cluster.network.frames_lost,
    }
    if cluster.skipped_s:
        totals["skipped_s"] = cluster.skipped_s
    for name, count in cluster.network.faults.counters.items():
        totals[f"faults_{name}"] = count
    for life in [*cluster.past, *cluster.lives.values()]:
        _add(totals, life.counters)
        _add(totals, counters_in(life))
    return totals


def counters_in(life: Life) -> dict[str, float]:
    """Return the counters of a node's registry."""
    families = life.node.registry.families()
    return {each.name: life.counter(each.name) for each in families if each.kind == "counter"}


def _add(totals: dict[str, float], more: Mapping[str, float]) -> None:
    for name, count in more.items():
        totals[name] = totals.get(name, 0) + count
