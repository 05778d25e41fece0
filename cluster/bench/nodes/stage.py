"""A private cluster for injected faults, with a load on it."""

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from cluster.bench.load.generator import DataShape, open_generator
from cluster.bench.load.steady import SteadyLoad
from cluster.client import Cache, connect
from cluster.errors import BatchError, InvalidValue
from cluster.launch import LocalCluster, NodeProcess, launch_cluster

NODES: Final = 3
CONNECT_TIMEOUT_S: Final = 10.0
OPERATION_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.02
VALUE_BYTES: Final = 100
BATCH_TIMEOUT_S: Final = 30.0
COMMAND_TIMEOUT_S: Final = 10.0


@attrs.frozen
class Stage:
    """Three nodes, of which the last one gets the faults.

    Attributes:
        cluster: the processes.
        cache: a client that knows all of them.
        load: the load; its keys are written, and it does not run yet.
    """

    cluster: LocalCluster
    cache: Cache
    load: SteadyLoad

    @property
    def victim(self) -> NodeProcess:
        """The node that is killed or stopped."""
        return self.cluster.nodes[-1]

    @property
    def others(self) -> Sequence[NodeProcess]:
        """The nodes except the victim."""
        return self.cluster.nodes[:-1]

    async def fill(self, records: int) -> None:
        """Write this many records of 100 bytes besides those of the load."""
        async with open_generator(self.cluster.addresses, ()) as generator:
            await generator.fill(DataShape(records, VALUE_BYTES, VALUE_BYTES))

    async def ask(self, node: NodeProcess, topic: str, **arguments: Any) -> Any:
        """Ask a node about a control topic."""
        return await self.cache.control(topic, node=node.id, timeout=COMMAND_TIMEOUT_S, **arguments)

    async def option(self, name: str) -> Any:
        """Return the current value of a node option; None if the nodes do not have it."""
        return (await self.ask(self.others[0], "config")).get(name)

    async def fault(self, action: str, **arguments: str | float) -> None:
        """Begin or end a fault at every node."""
        for node in self.cluster.nodes:
            await self.cache.control(
                "faults", node=node.id, timeout=COMMAND_TIMEOUT_S, action=action, **arguments
            )

    async def state_of_victim(self) -> list[str]:
        """Return the victim's state as each other node sees it."""
        states = []
        for node in self.others:
            members = (await self.ask(node, "members"))["members"]
            states += [each["state"] for each in members if each["id"] == self.victim.id]
        return states

    async def wait_states(self, wanted: Iterable[str], timeout_s: float) -> float | None:
        """Wait until all others see the victim in one of these states.

        Returns:
            The seconds that it took; None if it took too long.
        """
        allowed = set(wanted)
        began_s = trio.current_time()
        while trio.current_time() < began_s + timeout_s:
            if set(await self.state_of_victim()) <= allowed:
                return trio.current_time() - began_s
            await trio.sleep(POLL_S)
        return None

    async def hints(self) -> int | None:
        """Return how many hints the others hold for the victim; None if the nodes have no hints."""
        held = 0
        for node in self.others:
            try:
                body = await self.ask(node, "hints")
            except InvalidValue:
                return None
            held += body["targets"].get(self.victim.id, 0)
        return held

    async def wait_drained(self, timeout_s: float) -> bool:
        """Wait until no hint for the victim is left; return False if it takes too long."""
        deadline_s = trio.current_time() + timeout_s
        while await self.hints():
            if trio.current_time() >= deadline_s:
                return False
            await trio.sleep(POLL_S)
        return True

    async def write(self, items: Mapping[str, bytes], batch: int) -> list[str]:
        """Write items in batches, one after the other; return the keys that were written."""
        names = list(items)
        written = list[str]()
        for start in range(0, len(names), batch):
            chunk = {name: items[name] for name in names[start : start + batch]}
            try:
                await self.cache.set_many(chunk, ttl=None, timeout=BATCH_TIMEOUT_S)
                written += chunk
            except BatchError as error:
                written += [name for name in chunk if name not in error.errors]
        return written

    async def missing_at_victim(self, keys: Iterable[str]) -> int:
        """Count the keys of which the victim has no replica."""
        missing = 0
        for key in keys:
            if await self.ask(self.victim, "record", key=key) is None:
                missing += 1
        return missing


@asynccontextmanager
async def open_stage(
    options: Sequence[str], log_dir: Path | None, *, rate: float
) -> AsyncIterator[Stage]:
    """Run a private cluster during the block.

    Args:
        options: further options of its nodes.
        log_dir: folder for their logs; None: they are not kept.
        rate: operations per second of the load.

    Raises:
        LaunchError: a node did not start.
        Unavailable: the cluster does not answer.
    """
    async with (
        launch_cluster(NODES, options=options, log_dir=log_dir, node_prefix="r") as cluster,
        connect(*cluster.addresses, timeout=BATCH_TIMEOUT_S) as cache,
    ):
        load = SteadyLoad(cache, rate=rate, timeout_s=OPERATION_TIMEOUT_S)
        await load.fill()
        yield Stage(cluster, cache, load)
