"""Answers to COMMAND, CONFIG and INFO: what programs ask a server about itself."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from cluster.client.ring_answer import copies_per_key
from cluster.core.commands.answers import Answer, Problem
from cluster.core.commands.cell import CommandError
from cluster.core.commands.patterns import glob
from cluster.core.commands.syntax import described
from cluster.core.commands.table import COMMANDS, RedisCommand
from cluster.errors import ClusterError
from cluster.gateway.resp.client import RespClient
from cluster.gateway.resp.store import RecordStore
from cluster.options import release

SETTINGS: Final[dict[bytes, bytes]] = {
    b"appendonly": b"no",
    b"databases": b"16",
    b"maxmemory": b"0",
    b"maxmemory-policy": b"allkeys-lru",
    b"notify-keyspace-events": b"",
    b"save": b"",
    b"timeout": b"0",
}
"""Answers to CONFIG GET: only what benchmarks and libraries ask for."""


class Reports:
    """Answers questions about the server.

    Args:
        store: the cluster.
        node_id: of this node.
        uptime_s: how long the node has run.

    Attributes:
        clients: returns how many clients are connected.
        connections: returns how many have connected so far.
        commands: that clients have sent so far.
    """

    def __init__(
        self,
        store: RecordStore,
        node_id: str,
        uptime_s: Callable[[], float],
    ) -> None:
        self._store: Final = store
        self._node_id: Final = node_id
        self._uptime_s: Final = uptime_s
        self.clients: Callable[[], int] = lambda: 0
        self.listed: Callable[[], Iterable[RespClient]] = tuple
        self.connections: Callable[[], int] = lambda: 0
        self.commands = 0

    def command(self, arguments: Sequence[bytes]) -> Answer:
        """COMMAND [COUNT | LIST | INFO [name ...] | DOCS [name ...] | GETKEYS command]."""
        what, rest = (arguments[0].lower(), arguments[1:]) if arguments else (b"info", ())
        if what == b"count" and not rest:
            return len(COMMANDS)
        if what == b"list":
            return [name.encode() for name in COMMANDS]
        names = [word.lower().decode("latin-1") for word in rest] or list(COMMANDS)
        if what == b"info":
            return [_described(COMMANDS[name]) if name in COMMANDS else None for name in names]
        if what == b"docs":
            return {
                name.encode(): _documented(COMMANDS[name]) for name in names if name in COMMANDS
            }
        if what == b"getkeys" and rest:
            return _keys_of(rest)
        text = arguments[0].decode(errors="replace")
        return Problem(f"ERR unknown subcommand '{text:.128}'. Try COMMAND HELP.")

    def config(self, arguments: Sequence[bytes]) -> Answer:
        """CONFIG GET name [name ...]."""
        what, *names = arguments
        if what.lower() == b"get" and names:
            wanted = [glob(name.lower()) for name in names]
            return {key: value for key, value in SETTINGS.items() if any(f(key) for f in wanted)}
        if what.lower() == b"resetstat":
            return "OK"
        return Problem("ERR options of a node are set where it is started: see hypercache node")

    async def info(self, arguments: Sequence[bytes], version: bytes, *, sees_all: bool) -> Answer:
        """Answer INFO [section ...]; only clients that may read all keys get sizes."""
        wanted = {word.lower() for word in arguments} - {b"default", b"all", b"everything"}
        sections: dict[str, Callable[[], Awaitable[dict[str, object]]]] = {
            "Server": lambda: self._server(version),
            "Clients": self._of_clients,
            "Memory": self._memory if sees_all else _nothing,
            "Persistence": self._persistence,
            "Stats": self._statistics,
            "Replication": self._replication,
            "Cluster": self._cluster,
            "Keyspace": self._keyspace if sees_all else _nothing,
        }
        lines: list[str] = []
        for name, section in sections.items():
            if not wanted or name.lower().encode() in wanted:
                fields = await section()
                lines += [f"# {name}", *(f"{key}:{value}" for key, value in fields.items()), ""]
        return "\r\n".join(lines).encode()

    async def _server(self, version: bytes) -> dict[str, object]:
        uptime_s = int(self._uptime_s())
        return {
            "redis_version": version.decode(),
            "redis_mode": "standalone",
            "hypercache_version": release(),
            "hypercache_node": self._node_id,
            "arch_bits": 64,
            "uptime_in_seconds": uptime_s,
            "uptime_in_days": uptime_s // 86_400,
        }

    async def _of_clients(self) -> dict[str, object]:
        return {"connected_clients": self.clients(), "blocked_clients": 0}

    async def _memory(self) -> dict[str, object]:
        """The memory that the records of this node need."""
        try:
            status = await self._store.ask("status", self._node_id)
        except ClusterError:
            return {}
        used = status["memory_bytes"]
        return {
            "used_memory": used,
            "used_memory_human": f"{used / 2**20:.2f}M",
            "maxmemory": status["memory_max"],
        }

    async def _statistics(self) -> dict[str, object]:
        return {
            "total_connections_received": self.connections(),
            "total_commands_processed": self.commands,
        }

    async def _persistence(self) -> dict[str, object]:
        return {"loading": 0}

    async def _replication(self) -> dict[str, object]:
        return {"role": "master", "connected_slaves": 0}

    async def _cluster(self) -> dict[str, object]:
        return {"cluster_enabled": 0}

    async def _keyspace(self) -> dict[str, object]:
        """Estimate the number of keys from the records at the nodes.

        DBSIZE has the exact number.
        """
        try:
            ring = await self._store.ask("ring")
            stored = 0
            for node in ring["nodes"]:
                stored += (await self._store.ask("status", node["id"]))["keys"]
        except ClusterError:
            return {}
        keys = round(stored / max(1, copies_per_key(ring)))
        return {"db0": f"keys={keys},expires=0,avg_ttl=0"} if keys else {}


async def _nothing() -> dict[str, object]:
    return {}


def _described(command: RedisCommand) -> Answer:
    """A command as COMMAND INFO shows it."""
    places = (command.first, command.last, command.step)
    groups = [f"@{command.group}"]
    return [
        command.name.encode(),
        command.arity,
        sorted(command.flags),
        *places,
        groups,
        [],
        [],
        [],
    ]


def _documented(command: RedisCommand) -> Answer:
    """A command as COMMAND DOCS shows it."""
    return {
        b"summary": command.summary.encode(),
        b"group": command.group.encode(),
        b"arguments": described(command.name),
    }


def _keys_of(words: Sequence[bytes]) -> Answer:
    command = COMMANDS.get(words[0].lower().decode("latin-1"))
    if command is None:
        raise CommandError("ERR Invalid command specified")
    if not command.takes(len(words)):
        raise CommandError("ERR Invalid number of arguments specified for command")
    if not command.first:
        raise CommandError("ERR The command has no key arguments")
    return list[Answer](command.keys_of(words))
