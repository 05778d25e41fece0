"""The load of the trial, what is recorded about it, and the steps that episodes share."""

import enum
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from chaos._selftest.availability import catching_up, full_disk
from chaos._selftest.availability.allowances import NodeUsage
from chaos._selftest.availability.full_disk import CallKind, QueueCall
from chaos._selftest.finite_queue.sizes import QueueSizes
from chaos.clients.ordered import at_rest
from chaos.clients.ordered.client import OrderedClient, Sending
from chaos.clients.ordered.keys import TASKS, Piece
from chaos.clients.redis.client import PLAIN
from chaos.clients.redis.link import Command
from chaos.history.violation import FULL_DISK, LIVENESS
from chaos.simulated.rows import held_bytes, is_owner, rows_bytes, stored_log
from chaos.simulated.world import SimulatedWorld
from cluster.core.reserved_keys import DATABASES
from cluster.environment import random_stream
from cluster.errors import ClusterError

DATABASE: Final = DATABASES[0]
CACHE: Final = DATABASES[1]
_USED: Final = DATABASE, CACHE
QUEUE: Final = f"{TASKS}-1"
BULK: Final = "bulk"
"""A list of large elements that no checker follows. It makes up the rest of the backlog."""
BULK_BYTES: Final = 200_000
TASKS_PER_S: Final = 2.0
"""The rate of the steady load, through all nodes together."""
TIMEOUT_S: Final = 8.0
ROOMY_SHARE: Final = 0.6
"""Below this part of the capacity, no write may be refused."""
NOTICED_S: Final = 5.0
"""Seconds in which nodes have to notice that they have more or less room, and act on it."""
SAMPLE_S: Final = 0.05


class QueueRole(enum.StrEnum):
    """What an owner does for the database."""

    LEADER = "leader"
    IN_SYNC = "in_sync"
    NEITHER = "neither"


@attrs.frozen
class QueueEpisode:
    """Something that happens to the queue. It ends its own faults, but may leave nodes down.

    Attributes:
        name: for plans and the command line.
        text: what happens.
        play: gets the trial and the sick node.
        needs_peers: whether it is pointless on a single node.
        is_long: whether it lasts minutes, so that only the failure matrix plays it.
        options: further options that all nodes need for it.
    """

    name: str
    text: str
    play: Callable[["QueueTrial", str], Awaitable[None]]
    needs_peers: bool = False
    is_long: bool = False
    options: Mapping[str, Any] = attrs.field(factory=dict)


class QueueTrial:
    """One run of the trial.

    Attributes:
        world: the world. Its `recorded` has each transaction, of which a call may have several.
        sizes: its resources.
        rng: for the choices of episodes.
        calls: those that have ended, in that order.
        usage: samples of all running nodes.
        is_over: set when the steady load and the observers have to end.
    """

    def __init__(self, world: SimulatedWorld, sizes: QueueSizes) -> None:
        self.world: Final = world
        self.sizes: Final = sizes
        self.rng: Final = random_stream(world.seed, "queue/trial")
        self.calls: Final = list[QueueCall]()
        self.usage: Final = list[NodeUsage]()
        self.is_over: Final = trio.Event()

    # ------------------------------------------------------------------ looking at nodes

    @property
    def data_bytes(self) -> int:
        """The size of the rows at the running node that has most."""
        lives = self.world.cluster.lives.values()
        return max((stored_log(life, DATABASE).table.memory_bytes for life in lives), default=0)

    async def roles(self) -> dict[str, QueueRole]:
        """Return the role of each owner; nothing while no running node leads."""
        return await roles_in(self.world)

    def look(self) -> list[NodeUsage]:
        """Return what each running node uses now."""
        cluster = self.world.cluster
        return [
            NodeUsage(
                at_s=self.world.now_s(),
                node=node,
                data_bytes=sum(rows_bytes(life, each) for each in _USED),
                file_bytes=cluster.disks[node].used_bytes,
                disk_bytes=cluster.disks[node].size_bytes,
                held_bytes=sum(held_bytes(life, each) for each in _USED),
            )
            for node, life in cluster.lives.items()
        ]

    async def sample(self) -> None:
        """Add to `usage`, until cancelled."""
        while True:
            self.usage.extend(self.look())
            await trio.sleep(SAMPLE_S)

    # ------------------------------------------------------------------ calls

    @asynccontextmanager
    async def client(self, node: str = "") -> AsyncIterator["QueueCaller"]:
        """Create a client that calls this node, or any that is up."""
        async with self.world.ordered_client(TIMEOUT_S) as client:
            yield QueueCaller(self, client, node)

    async def work(self, node: str) -> None:
        """Push and take tasks through one node until the trial is over."""
        pause_s = self.sizes.nodes / TASKS_PER_S
        lives = self.world.cluster.lives
        async with self.client(node) as caller:
            while not self.is_over.is_set():
                life = lives.get(node)
                await trio.sleep(pause_s * caller.client.rng.uniform(0.5, 1.5))
                if lives.get(node) is not life:  # a connection pool notices that before a call
                    await caller.client.link.close()
                await caller.push()
                await caller.take()

    async def export(self, node: str, pause_s: float = 0.0) -> None:
        """Read all pages of an export, with a pause after the first; raises `ClusterError`."""
        ask = partial(self.world.ask, node, "ordered_export", database=DATABASE)
        page = await ask(export="", cursor="")
        await trio.sleep(pause_s)
        while page["cursor"] is not None:
            page = await ask(export=page["export"], cursor=page["cursor"])

    async def set_backlog(self, share: float) -> None:
        """Resize `BULK` until this part of the capacity is in use, or pushes are refused."""
        missing = int((share * self.sizes.capacity_bytes - self.data_bytes) / BULK_BYTES)
        async with self.client() as caller:
            if missing < 0:
                await caller.send(CallKind.FREE, ["LTRIM", BULK, -missing, -1])
            for _ in range(missing):
                if not await caller.send(CallKind.ADD, ["RPUSH", BULK, "b" * BULK_BYTES]):
                    return

    @asynccontextmanager
    async def churning(self, elements: int, pause_s: float, node: str = "") -> AsyncIterator[None]:
        """Rotate `BULK` during a block, so many elements per commit. A full database allows it."""
        is_done = False

        async def churn() -> None:
            async with self.client(node) as caller:
                while not is_done:
                    await caller.send(CallKind.FREE, *[["RPOPLPUSH", BULK, BULK]] * elements)
                    await trio.sleep(pause_s)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(churn)
            yield
            is_done = True

    # ------------------------------------------------------------------ demands

    @asynccontextmanager
    async def demanding(
        self, situation: str, *, without: str = "", is_squeezed: bool = False
    ) -> AsyncIterator[None]:
        """Demand that the calls of a block succeed, and after it one call of each kind.

        Args:
            situation: for the report.
            without: a node whose calls may fail.
            is_squeezed: whether the disks are smaller than `sizes` says.
        """
        since_s = self.world.now_s()
        yield
        nodes = [node for node in self.world.up() if node != without]
        async with self.client(self.rng.choice(nodes)) as caller:
            await caller.push()
            await caller.take()
            await caller.send(CallKind.READ, ["LLEN", QUEUE])
            await caller.send(CallKind.FREE, ["LTRIM", BULK, 0, -1], ["DEL", "absent"])
        sampled = (each.data_bytes for each in self.usage if each.at_s >= since_s - NOTICED_S)
        has_room = max([self.data_bytes, *sampled]) < ROOMY_SHARE * self.sizes.capacity_bytes
        is_disk_tight = self.sizes.is_disk_tight or is_squeezed
        found = full_disk.check(
            [each for each in self.calls if each.begin_s >= since_s and each.node != without],
            situation,
            has_room=has_room and not is_squeezed,
            has_memory=self.sizes.is_disk_tight or has_room,
        )
        name = FULL_DISK if is_disk_tight or without else LIVENESS
        self.world.found([attrs.evolve(each, property=name) for each in found])

    async def demand_catching_up(
        self, nodes: Sequence[str], spare_bytes_s: float = math.inf
    ) -> None:
        """Wait until these running nodes are ready, and at most a second behind.

        `spare_bytes_s` is the rate of their links, less that of the writes.
        """
        world = self.world
        lives = world.cluster.lives
        data_bytes = self.data_bytes
        since_s = world.now_s()
        behind = list(nodes)
        while behind and world.now_s() - since_s <= catching_up.allowed_s(
            data_bytes, spare_bytes_s
        ):
            committed = max(stored_log(life, DATABASE).committed for life in lives.values())
            await trio.sleep(1.0)
            behind = [node for node in behind if not await self._has_reached(node, committed)]
        world.found(catching_up.check(behind, since_s, world.now_s(), data_bytes, spare_bytes_s))

    async def _has_reached(self, node: str, index: int) -> bool:
        try:
            status = await self.world.local_status(node)
        except ClusterError:
            return False
        life = self.world.cluster[node]
        has_rows = not is_owner(life, DATABASE) or stored_log(life, DATABASE).last.index >= index
        return bool(status["ready"]) and has_rows


async def roles_in(world: SimulatedWorld) -> dict[str, QueueRole]:
    """Return the role of each owner of `DATABASE`; nothing while no running node leads."""
    for node in world.up():
        with suppress(ClusterError):  # it is starting or stuck, so it does not lead
            for log in (await world.local_status(node))["logs"]:
                if log["database"] == DATABASE and log["leader"] == node:
                    return (
                        dict.fromkeys(log["owners"], QueueRole.NEITHER)
                        | dict.fromkeys(log["in_sync"], QueueRole.IN_SYNC)
                        | {node: QueueRole.LEADER}
                    )
    return {}


async def node_with_role(world: SimulatedWorld, role: QueueRole) -> str:
    """Return an owner with this role. If there is none, return the node that matters least."""
    roles = await roles_in(world)
    with_role = [node for node in roles if roles[node] is role]
    followers = [node for node in roles if roles[node] is not QueueRole.LEADER]
    return (with_role or [x for x in world.nodes if x not in roles] or followers or world.nodes)[0]


@attrs.frozen
class QueueCaller:
    """A client whose calls are added to `QueueTrial.calls`. Each returns whether it succeeded."""

    trial: QueueTrial
    client: OrderedClient
    node: str

    async def push(self) -> bool:
        """Push a task."""
        client = self.client
        push = client.keys.push(QUEUE, client.new_element(), self.trial.sizes.task_bytes)
        return await self._call(CallKind.ADD, "LPUSH", partial(client.send, Sending([push], PLAIN)))

    async def take(self) -> bool:
        """Pop, record and acknowledge a task, as a Celery worker does."""
        client = self.client
        return await self._call(
            CallKind.FREE, "BRPOP", lambda: client.consume(QUEUE, 1.0, client.link.node)
        )

    async def send(self, kind: CallKind, *commands: Command) -> bool:
        """Send a pipeline of commands whose answers no checker needs."""
        pipeline = [Sending([Piece([command])], PLAIN) for command in commands]
        return await self._call(kind, str(commands[0][0]), partial(self.client.send, *pipeline))

    async def drain(self) -> bool:
        """Pop all tasks."""
        return await self._call(CallKind.FREE, "RPOP", partial(at_rest.empty_queues, self.client))

    async def export(self) -> bool:
        """Export the database."""
        link = self.client.link
        return await self._call(CallKind.READ, "an export", lambda: self.trial.export(link.node))

    async def _call(self, kind: CallKind, name: str, act: Callable[[], Awaitable[object]]) -> bool:
        world = self.trial.world
        client = self.client
        begin_s = world.now_s()
        error = ""
        try:
            await client.connect(self.node or client.rng.choice(world.up() or world.nodes))
            try:
                await act()
            finally:
                client.raise_error()
        except ClusterError as failure:
            error = str(failure)
        call = QueueCall(kind, name, client.link.node, begin_s, world.now_s(), error)
        self.trial.calls.append(call)
        self.trial.usage.extend(self.trial.look())  # a backlog may come and go between samples
        return not error
