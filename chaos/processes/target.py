"""The world of existing nodes, which the run neither starts nor stops, and may share with others.

The run leaves the cluster as it found it. Its keys and the ids of its faults begin with a random
prefix, by which `clean_up` removes them. Its faults are leases that it renews, so they also end if
this machine fails. If a node has lost one of them, the run ends, because its result would claim
a fault that was not in force. Traces are copied from the nodes' memory.
"""

import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched, cycle
from pathlib import Path
from typing import Any, Final, NoReturn

import attrs
import trio

from actors.calls import ClockCheck
from actors.tracing import TraceLog, write_ring
from chaos.checkers.ordered.queues import PUT_BACK_S
from chaos.clients.ordered.backups import export
from chaos.clients.redis.link import Command, ErrorReply, RedisLink, RedisUse
from chaos.errors import NotPossible
from chaos.processes import watch
from chaos.processes.orders import Arguments, RemoteNode
from chaos.processes.redis_streams import dial_redis
from chaos.processes.remote import ANSWER_TIMEOUT_S, PERIOD_S, NodeAccess, RemoteWorld
from chaos.world.names import Names, Selection, select
from cluster.client import connect
from cluster.core.reserved_keys import DATABASES, database_label
from cluster.environment import RealEnvironment, random_stream
from cluster.errors import ClusterError, Unavailable
from cluster.gateway.topics import NUMBER_MAX
from cluster.management.active_faults import NOT_RESTARTED, NOTE, NOTE_TIMEOUT_S, PART
from cluster.net.websocket.transport import WebSocketTransport
from cluster.services.vocabulary import VOCABULARY

LEASE_S: Final = 30.0
RENEW_S: Final = 5.0
COPY_TRACE_S: Final = 2.0
TRACE_RECORDS_MAX: Final = 500_000
"""The newest records of each node that are kept."""
CLEAN_UP_S: Final = 30.0
POPS_RETURN_S: Final = PUT_BACK_S + 2
"""Seconds within which an unconfirmed pop is undone, which creates its queue again."""
DELETED_AT_ONCE: Final = 100
NODE_FAULTS: Final = {
    "lag": "lag {node} by {ms} ms",
    "skew": "skew {node} by {ms:+} ms",
    "freeze": "freeze {node}/{actor}",
    "squeeze": "full mailbox {node}/{actor}",
}
"""The descriptions of the lasting faults of one node, by their action in the topic `faults`."""
ENDINGS: Final = {"thaw": "freeze", "release": "squeeze"}
CLIENT_NAMES: Final = "c[0-9]*"

_PROCESS: Final = "it needs the node's process; use --processes"
_SIMULATION: Final = "it needs a simulated disk or machine; leave out --target"
_RING: Final = "it would change the members of the cluster for good; use --processes"


@attrs.frozen
class ExistingNode:
    """A member as it was when the run began. `pid` is the id of its boot."""

    id: str
    ws: str
    pid: int
    may_evict: bool
    clock_offset_ms: int
    """How far its wall clock is ahead of this machine's."""
    crashes: Mapping[str, tuple[int, str]]
    running: bool = True


async def find_nodes(targets: Sequence[str], access: NodeAccess) -> list[ExistingNode]:
    """Return the owners and the running other members, as the first target that answers knows them.

    Raises:
        NotPossible: one of them does not answer, or does not accept faults from this caller.
    """
    errors = []
    for target in targets:
        try:
            rows = (await access.ask(target, "members", {}, ANSWER_TIMEOUT_S))["members"]
        except ClusterError as error:
            errors.append(str(error))
        else:
            needed = [x for x in rows if x["role"] == "owner" or x["state"] == "alive"]
            return [await _examined(x["id"], x["address"], access) for x in needed]
    raise NotPossible(f"--target: {'; '.join(errors)}")


async def _examined(name: str, address: str, access: NodeAccess) -> ExistingNode:
    async def ask(topic: str, **arguments: str) -> Any:
        try:
            return await access.ask(address, topic, arguments, ANSWER_TIMEOUT_S, name)
        except ClusterError as error:
            raise NotPossible(f"--target: {name} at {address}: {error}") from None

    if re.fullmatch(r"c\d.*", name):
        raise NotPossible(f"--target: the node id {name} is the name of a scenario's client")
    await ask("faults", action="list")  # fails without --chaos
    crashes, status = watch.crashes(await ask("actors")), await ask("status")
    offset_ms = status["wall_ms"] - round(time.time() * 1000)  # noqa: TID251 - this world is real
    return ExistingNode(name, address, status["boot"], status["memory_max"] > 0, offset_ms, crashes)


def _refused(name: str, why: str) -> Callable[..., NoReturn]:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise NotPossible(f"{name} is not possible with --target: {why}")

    return refuse


class TargetWorld(RemoteWorld):
    """A cluster that was running before the run, with the run's clients in this process."""

    crash = _crash = _refused("crash", _PROCESS)
    stop_node = _stop_node = _refused("stop_node", _PROCESS)
    restart = _restart = _refused("restart", _PROCESS)
    power_cut = _refused("power_cut", _PROCESS)
    pause = _pause = _refused("pause", _PROCESS)
    resume = _resume = _refused("resume", _PROCESS)
    boot_with_wrong_clock = _refused("boot_with_wrong_clock", _PROCESS)
    outage = _refused("outage", _SIMULATION)
    slow_disk = _refused("slow_disk", _SIMULATION)
    hang_disk = _refused("hang_disk", _SIMULATION)
    full_disk = _refused("full_disk", _SIMULATION)
    lose_disk = _refused("lose_disk", _SIMULATION)
    limit_disk = _refused("limit_disk", _SIMULATION)
    replace_disk = _refused("replace_disk", _SIMULATION)
    copy_disk = _refused("copy_disk", _SIMULATION)
    restore_disk = _refused("restore_disk", _SIMULATION)
    clone = _refused("clone", _SIMULATION)
    limit_cpu = _refused("limit_cpu", _SIMULATION)
    busy_nodes = _refused("busy_nodes", _SIMULATION)
    add_node = _add_node = _refused("add_node", _RING)
    change = _refused("change", _RING)
    cancel_change = _refused("cancel_change", _RING)

    def __init__(
        self, seed: int, nodes: Sequence[ExistingNode], access: NodeAccess, key_prefix: str,
        nursery: trio.Nursery,
    ) -> None:  # fmt: skip
        """Take over nodes that `find_nodes` has returned."""
        self._existing: Final = {each.id: each for each in nodes}
        self._copies: Final[dict[str, TraceLog]] = {}
        self._next_seq: Final[dict[str, int]] = {}
        self._leases: Final[dict[str, dict[str, Arguments]]] = {each.id: {} for each in nodes}
        """The orders of the faults that must be in force, by node and id."""
        self._has_lost_fault = False
        self.key_prefix = key_prefix
        super().__init__(seed, nodes, nursery, access)
        self.may_evict = any(each.may_evict for each in nodes)
        for node in nodes:
            self._all_skews.add(node.clock_offset_ms)
            self._crashes.update({(node.pid, at): n for at, (n, _) in node.crashes.items()})
            self.spawn(self._keep_renewing, node.id)
            self.spawn(self._keep_copying, node.id)

    def _processes(self) -> Sequence[RemoteNode]:
        return [*self._existing.values()]

    def _process(self, node: str) -> RemoteNode:
        return self._existing[node]

    def select(self, names: Names) -> Selection:
        """Validate names; `n*` matches the nodes and `c*` the clients, whatever the node ids."""
        meant = {"n*": self.nodes, "c*": (CLIENT_NAMES,)}
        patterns = select(names, self.everyone()).patterns
        if all(re.fullmatch(r"n\d+", node) for node in self.nodes):
            return Selection(patterns)
        return Selection(tuple(x for each in patterns for x in meant.get(each, (each,))))

    async def _check_idle_silence(self, _: float) -> None:
        self._record_skipped("idle silence: other clients may use these nodes")

    async def _ordered_databases(self) -> list[int]:
        """Return the ordered databases that the run may have written."""
        if not (used := self._redis_use.databases.intersection(DATABASES)):
            return []
        logs = [log for node in self.nodes for log in (await self.local_status(node))["logs"]]
        return sorted(used.intersection(log["database"] for log in logs))

    async def _why_logs_apart(self) -> str:
        """Compare only the run's keys, since other clients keep the logs growing."""
        for database in await self._ordered_databases():
            if differences := (await self._compare_rows(database)).differences:
                return f"in database {database_label(database)}, {differences[0]}"
        return ""

    # ------------------------------------------------------------------ faults

    def _crash_actor(self, node: str, path: str) -> None:
        if path.rpartition("/")[2] in NOT_RESTARTED:
            _refused(f"crash_actor of {path}", _PROCESS)()
        super()._crash_actor(node, path)

    async def _order(self, process: RemoteNode, order: Arguments) -> None:
        """Send an order as a lease, with the run's prefix in its id."""
        node, action = process.id, str(order["action"])
        kind = ENDINGS.get(action, action)
        own_id = f"{self.key_prefix}{self.nodes.index(node)}{kind}-{order.get('actor', '')}"
        fault_id = str(order.get("id", own_id))
        if action in ("stop", *ENDINGS) or order.get("ms") == 0:
            await self._end_lease(node, fault_id)
            if kind in NODE_FAULTS:
                await self._tell_others(node, {"action": "stop", "id": fault_id})
        elif action in ("add", *NODE_FAULTS):
            text = order.get("text") or NODE_FAULTS[kind].format(node=node, **order)
            lease: Arguments = {"id": fault_id, "text": text, "for_s": LEASE_S, "renewed": True}
            if kind in NODE_FAULTS:
                await self._tell_others(node, {"action": NOTE, "node": node, "kind": kind, **lease})
            await super()._order(process, {**order, **lease})
            self._leases[node][fault_id] = lease
        else:
            await super()._order(process, order)

    async def _tell_others(self, node: str, order: Arguments) -> None:
        async def tell(other: str) -> None:
            with suppress(ClusterError):  # the fault does not depend on its notes
                await self._ask(other, "faults", order, NOTE_TIMEOUT_S)

        async with trio.open_nursery() as nursery:
            for other in filter(node.__ne__, self.nodes):
                nursery.start_soon(tell, other)

    async def _end_lease(self, node: str, fault_id: str) -> None:
        leases = self._leases[node]
        ended = [leases.pop(x) for x in [*leases] if fault_id in (x, x.partition(PART)[0])]
        if not (await self.ask(node, "faults", action="stop", id=fault_id))["ended"] and ended:
            self._lost(node, ended[0])

    def _lost(self, node: str, lease: Arguments) -> None:
        if self._has_lost_fault:  # several nodes may notice at once
            return
        self._has_lost_fault = True
        raise NotPossible(
            f"the fault '{lease['text']}' ended early at {node}, as noticed at {self.now_s():.1f} "
            f"s: someone cleared it, or {node} restarted or took no renewal for {LEASE_S:g} s"
        )

    async def count_hits(self, *nodes: str) -> None:
        """Also confirm the faults that last until the end of the run."""
        await super().count_hits(*nodes)
        for node in filter(self._leases.get, nodes):
            await self._renew(node)

    async def _keep_renewing(self, node: str) -> None:
        while True:
            await trio.sleep(RENEW_S)
            await self._renew(node)

    async def _renew(self, node: str) -> None:
        before = dict(self._leases[node])  # orders may be carried out meanwhile
        with suppress(ClusterError):  # the lease outlasts several attempts
            answer = await self.ask(
                node, "faults", action="renew", prefix=self.key_prefix, for_s=LEASE_S
            )
            for fault_id, lease in before.items():
                if fault_id not in answer["renewed"] and self._leases[node].get(fault_id) is lease:
                    self._lost(node, lease)

    # ------------------------------------------------------------------ traces

    async def prepare(self) -> None:
        """Also begin to copy the nodes' traces."""
        await super().prepare()
        for node in self.nodes:
            page = await self.ask(node, "trace", from_seq=NUMBER_MAX)
            self._next_seq[node] = page["next_seq"]
            self._copies[node] = TraceLog(
                node, prefix=0, capacity=TRACE_RECORDS_MAX, boot_id=page["boot"],
                vocabulary=VOCABULARY,
            )  # fmt: skip

    async def _keep_copying(self, node: str) -> None:
        while True:
            await trio.sleep(COPY_TRACE_S)
            with suppress(ClusterError):  # the node keeps its records for the next attempt
                await self._copy_trace(node)

    async def _copy_trace(self, node: str) -> None:
        while (copy := self._copies.get(node)) is not None:
            page = await self.ask(node, "trace", from_seq=self._next_seq[node])
            if page["boot"] != copy.boot_id:
                self.product_failed(node, f"node {node} has restarted during the run")
                return
            copy.anchor_s, copy.clock_check = page["anchor_s"], ClockCheck(*page["clock"])
            for record in page["records"]:
                copy.append(record)
            self._next_seq[node] = page["next_seq"]
            if not page["has_more"]:
                return

    # ------------------------------------------------------------------ the end

    async def clean_up_after_kill(self) -> None:
        """Clean up after a run with the same prefix, of which nothing else is known."""
        self._redis_use.databases.update(DATABASES)
        await self.clean_up(None)
        await trio.sleep(POPS_RETURN_S)
        await super().prepare()
        await self.clean_up(None)

    async def clean_up(self, folder: Path | None) -> list[str]:
        """Remove the run's faults and keys, and save the traces. Return what may be left."""
        left: list[str] = []

        async def release(node: str) -> None:
            try:
                await self.ask(node, "faults", action="clear", prefix=self.key_prefix)
            except ClusterError as error:
                left.append(f"{node} may keep faults for up to {LEASE_S:g} s: {error}")
            with trio.move_on_after(ANSWER_TIMEOUT_S), suppress(ClusterError):
                await self._copy_trace(node)  # else its trace ends a little earlier
            if folder and node in self._copies:
                write_ring(self._copies[node], folder / f"{node}.trace")

        async with trio.open_nursery() as nursery:
            for node in self.nodes:
                nursery.start_soon(release, node)
        if why := await self._remove_keys():
            left.append(
                f"keys may be left ({why}): run hypercache clear --prefix {self.key_prefix}"
            )
        if self.redis_ports and (why := await self._remove_ordered_keys()):
            left.append(f"keys may be left ({why}): delete {self.key_prefix}* at the ordered port")
        return left

    async def _remove_ordered_keys(self) -> str:
        """Like `_remove_keys`, in the ordered databases."""
        if any(each.confirmed_s > 0 for each in self.recorded):
            await trio.sleep(POPS_RETURN_S)
        deadline_s = self.now_s() + CLEAN_UP_S
        for node in cycle(self.nodes):
            try:
                deleted = [await self._delete_in(x, node) for x in await self._ordered_databases()]
                why = "they are still being deleted" if any(deleted) else ""
            except ClusterError as error:
                why = str(error)
            if not why or self.now_s() > deadline_s:
                break
            await trio.sleep(PERIOD_S)
        return why

    async def _delete_in(self, database: int, node: str) -> bool:
        """Delete the run's keys in an ordered database, and return whether it had any."""
        keys = await export(partial(self.ask, node), database, self.key_prefix)
        port = self.redis_ports[-1]
        address, use = self._statuses[node][port], RedisUse(self.key_prefix, self._access.token)
        rng = random_stream(self.seed, "clean-up")
        link = RedisLink(lambda *_: dial_redis(address, self._access.trust), tuple, rng, use=use)
        select: Command = ["SELECT", port.databases.index(database)]
        try:
            for some in batched(keys, DELETED_AT_ONCE, strict=False):
                await link.open(node, [port])
                for answer in await link.ask([select, ["DEL", *some]], ANSWER_TIMEOUT_S):
                    if isinstance(answer, ErrorReply):
                        raise Unavailable(answer.text)
        finally:
            await link.close()
        return bool(keys)

    async def _remove_keys(self) -> str:
        """Delete until no node holds a key of the run. Return why that has failed, if it has."""
        why, front = "they are still being deleted", self.key_prefix.encode()
        network = WebSocketTransport(trust=self._access.trust, streams=self._access.streams)
        connected = connect(
            *(each.ws for each in self._processes()), prefix=front, required=False,
            token=self._access.token, environment=RealEnvironment(None, network),
        )  # fmt: skip
        with trio.move_on_after(CLEAN_UP_S):
            async with connected as cache:
                while True:
                    try:
                        # `clear` would spare held locks, and miss a key that only one owner has.
                        rest = {key for x in self.nodes for key in await self._versions_at(x)}
                        if not rest:
                            return ""
                        await cache.delete_many(key.removeprefix(front) for key in rest)
                    except ClusterError as error:
                        why = str(error)
                    await trio.sleep(PERIOD_S)
        return why
