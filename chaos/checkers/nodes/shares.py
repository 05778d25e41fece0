"""Planned shares: ring changes move the planned replicas, and no others.

Before a ring change begins, its plan lists how many replicas each node has, receives, and has in
the end. Once the cluster is at rest, the plans are added up. No announced change may be forgotten.
Every node must have the share that the last plan gave it, and this must be as fair as placement
promises. Each node must have dropped exactly the replicas that moved to others. A node that dropped
more has pulled replicas in vain, or lost them.

A cancelled change leaves the shares as they were. Then each node drops the replicas that it had
received, or none if it never heard of the change.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from chaos.checkers.phrases import counted
from chaos.history.violation import PLANNED_MOVES, PLANNED_SHARES, Violation

UNFAIR: Final = 0.05
"""Largest allowed distance of a share from the fair one, relative to it; rounded up to whole
replicas."""
ROUNDING: Final = 1e-6

Replicas = Mapping[str, int]
"""Numbers of replicas, by node."""


@attrs.frozen
class Planned:
    """A ring change that has begun.

    Attributes:
        before: the replicas that each node had.
        after: the replicas that each node is to have.
        receives: the replicas that each node has to pull.
        weights: new weights, of nodes that get one.
        epoch: the epoch of the ring before the change.
    """

    before: Replicas
    after: Replicas
    receives: Replicas
    weights: Mapping[str, float]
    epoch: int = 0

    @classmethod
    def of(cls, body: Mapping[str, Any], weights: Mapping[str, float]) -> "Planned":
        """Read a node's answer to the topic `change`."""
        rows = [(each["id"], each) for each in body["nodes"]]
        before = {node: row["copies"] for node, row in rows if row["copies"]}
        after = {node: row["copies_after"] for node, row in rows if row["copies_after"]}
        receives = {node: row["receives"] for node, row in rows}
        return cls(before, after, receives, weights, body["epoch"])


@attrs.frozen
class AtRest:
    """The ring and the replicas of a cluster at rest.

    Attributes:
        at_s: when it was observed.
        rings: how many rings followed the first one: two for each change.
        replicas: the replicas that the ring assigns to each node.
        partitions: the number of partitions.
        dropped: the replicas that each node has dropped, for nodes that were never restarted.
    """

    at_s: float
    rings: int
    replicas: Replicas
    partitions: int
    dropped: Replicas

    @property
    def copies(self) -> Replicas:
        """The released name of `replicas`."""
        return self.replicas


def check(changes: Sequence[Planned], end: AtRest) -> list[Violation]:
    """Return violations for everything that differs from the plans.

    If there were other changes than the planned ones, nothing is judged: a change may have begun
    although its request failed.
    """
    planned_rings = 2 * len(changes)  # one ring begins a change, and one ends it
    if end.rings < planned_rings:
        begun = counted(len(changes), "change was", "changes were")
        text = f"{begun} begun, and only {counted(end.rings, 'ring')} followed the first."
        return [Violation(PLANNED_SHARES, text, at_s=end.at_s)]
    if end.rings > planned_rings:
        return []
    weights: dict[str, float] = {}
    dropped_min = dict.fromkeys(end.dropped, 0)
    dropped_max = dict.fromkeys(end.dropped, 0)
    for number, change in enumerate(changes, 1):
        found = changes[number].before if number < len(changes) else end.replicas
        if found not in (change.after, change.before):
            planned = _listed(change.after)
            text = f"the planned replicas were {planned}, but the actual ones are {_listed(found)}."
            return [Violation(PLANNED_SHARES, text, at_s=end.at_s)]
        if found == change.after:
            weights.update(change.weights)
            weights = {node: weight for node, weight in weights.items() if node in found}
        for node in end.dropped:
            received = change.receives.get(node, 0)
            given = change.before.get(node, 0) + received - change.after.get(node, 0)
            if found == change.before:  # cancelled: the node drops what it had received by then
                dropped_max[node] += received
            else:
                dropped_min[node] += given
                dropped_max[node] += given
    return [*_unfair(weights, end), *_moved(dropped_min, dropped_max, end)]


def _unfair(weights: Mapping[str, float], end: AtRest) -> list[Violation]:
    """Return a violation for each node whose share is further from the fair one than allowed."""
    found = []
    known = {node: weights.get(node, 1.0) for node in end.replicas}
    for node, fair in _fair(known, sum(end.replicas.values()), end.partitions).items():
        low = math.floor(fair * (1 - UNFAIR) + ROUNDING)
        high = math.ceil(fair * (1 + UNFAIR) - ROUNDING)
        if not low <= end.replicas[node] <= high:
            replicas = counted(end.replicas[node], "replica", "replicas")
            text = f"{node} has {replicas}, not {low} to {high}."
            found.append(Violation(PLANNED_SHARES, text, at_s=end.at_s, nodes=(node,)))
    return found


def _fair(weights: Mapping[str, float], replicas: int, partitions: int) -> dict[str, float]:
    """Distribute replicas by weight. A node that is too heavy gets one of each partition."""
    total = sum(weights.values())
    full = [node for node, weight in weights.items() if weight * replicas > total * partitions]
    if not full:
        return {node: weight * replicas / total for node, weight in weights.items()}
    others = {node: weight for node, weight in weights.items() if node not in full}
    rest = _fair(others, replicas - len(full) * partitions, partitions) if others else {}
    return dict.fromkeys(full, float(partitions)) | rest


def _moved(dropped_min: Replicas, dropped_max: Replicas, end: AtRest) -> list[Violation]:
    """Return a violation for each node that dropped more or fewer replicas than planned."""
    found = []
    for node, count in end.dropped.items():
        if not dropped_min[node] <= count <= dropped_max[node]:
            planned = " to ".join(map(str, sorted({dropped_min[node], dropped_max[node]})))
            replicas = counted(count, "replica", "replicas")
            text = f"{node} released {replicas}, but the plan expected {planned}."
            found.append(Violation(PLANNED_MOVES, text, at_s=end.at_s, nodes=(node,)))
    return found


def _listed(replicas: Replicas) -> str:
    return ", ".join(f"{node} {count}" for node, count in sorted(replicas.items()))
