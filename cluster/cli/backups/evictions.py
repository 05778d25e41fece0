"""Finds out whether nodes have evicted keys during an import.

A full node takes every cache key, and evicts others for it. So the number of written keys does not
tell whether a backup has fit. The owners are asked for their counts before and after the import.
"""

from functools import partial
from typing import Final

import attrs

from cluster.client.control.answers import ask_any_release, partitions_of, replicas_per_key
from cluster.client.control.key_listing import Control
from cluster.client.control.owner_poll import OwnerPoll
from cluster.core.values import quorum
from cluster.errors import Unavailable

_EVICTED: Final = "hypercache_dist_evicted_total", "hypercache_dist_ordered_evicted_total"


@attrs.frozen
class _OwnerCounts:
    """The answers of one owner.

    Attributes:
        boot: its boot id; `evicted` begins at 0 with each boot.
        evicted: keys whose eviction it has decided. Two owners rarely choose the same key.
        keys: those that it holds, without the keys of ordered databases.
        share: the part of all keys that it owns.
        has_ordered: whether it holds parts of ordered databases.
        resp_evict: the value of its `--resp-evict`.
    """

    boot: int
    evicted: int
    keys: int
    share: float
    has_ordered: bool
    resp_evict: str


class EvictionWatch:
    """Compares the counts of the owners before and after an import.

    Its methods raise `ClusterError` if too few owners answer.

    Args:
        control: asks any node.

    Attributes:
        evicted: keys that were evicted between `begin` and `end`.
    """

    def __init__(self, control: Control) -> None:
        self._control: Final = control
        self._poll: Final = OwnerPoll()
        self._before: dict[str, _OwnerCounts] = {}
        self._after: dict[str, _OwnerCounts] = {}
        self.evicted = 0

    async def begin(self) -> None:
        """Note the counts before the first write."""
        self._before = await self._counts()

    def is_declared(self, database: int) -> bool:
        """Whether all owners that answered `begin` evict the keys of a Redis database."""
        return all(str(database) in each.resp_evict.split(",") for each in self._before.values())

    async def end(self) -> None:
        """Count the evictions since `begin`."""
        self._after = await self._counts()
        for owner in self._before.keys() & self._after.keys():
            before = self._before[owner]
            after = self._after[owner]
            baseline = before.evicted if before.boot == after.boot else 0  # a restart resets it
            self.evicted += after.evicted - baseline

    def loss(self, written: int) -> str:
        """Describe the evictions during an import that has written so many keys."""
        owners = self._after.values()
        keys = round(sum(each.keys for each in owners) / sum(each.share for each in owners))
        ordered = " outside ordered databases" if any(x.has_ordered for x in owners) else ""
        return (
            f"memory is full: {written} keys were written, but about {self.evicted} were evicted "
            f"meanwhile, and the cluster now has about {keys}{ordered}: raise --memory-max and "
            "run it again with --skip-existing, or select keys with --prefix"
        )

    async def _counts(self) -> dict[str, _OwnerCounts]:
        counts = dict[str, _OwnerCounts]()

        async def ask(owner: str) -> None:
            status = await ask_any_release(partial(self._control, "status", node=owner), local=1)
            metrics = (await self._control("stats", node=owner))["metrics"]
            series = [
                each for name in _EVICTED if name in metrics for each in metrics[name]["series"]
            ]
            counts[owner] = _OwnerCounts(
                boot=status["boot"],
                evicted=int(sum(each["value"] for each in series)),
                keys=status["keys"],
                share=owned[owner] / partitions_of(ring),
                has_ordered=bool(status["ordered_records"]),
                resp_evict=status["options"].get("--resp-evict", ""),
            )

        ring = await self._control("ring")
        owned = {each["id"]: each["copies"] for each in ring["nodes"] if each["copies"]}
        replicas = replicas_per_key(ring)
        spared = max(replicas - quorum(replicas), 0)
        _, errors = await self._poll([*owned], spared, ask)
        if not counts or len(errors.keys() & self._before.keys()) > spared:
            why = "; ".join(f"{owner}: {error}" for owner, error in errors.items())
            raise Unavailable(f"cannot check for evicted keys: {why or 'the cluster has no ring'}")
        return counts
