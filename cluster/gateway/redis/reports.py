"""Answers to COMMAND, CONFIG, INFO and SENTINEL: what programs ask a server about itself.

Monitors show these answers, and programs decide by them. So what is not known is left out.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from typing import Any, Final, TypeAlias

from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.core.ordered.names import DATABASES as ORDERED_DATABASES
from cluster.core.redis.answers import NO_LIST, OK, Answer, Problem
from cluster.core.redis.cell import CommandError
from cluster.core.redis.patterns import glob
from cluster.core.redis.syntax import described, wrong_subcommand
from cluster.core.redis.table import COMMANDS, SCRIPT, RedisCommand, kind_of, plan_of
from cluster.core.storage.record import expiry_of, is_visible
from cluster.core.telemetry.calls import SLOW_S
from cluster.core.telemetry.history import total_of
from cluster.core.values import hash_of
from cluster.errors import ClusterError
from cluster.gateway.control.api import is_cut_off
from cluster.gateway.redis.client import RespClient
from cluster.gateway.redis.command_log import SLOWLOG_MAX, CommandLog
from cluster.gateway.redis.keyspace import DATABASES, Keyspace, database_of
from cluster.gateway.redis.records.store import RecordStore
from cluster.net.addresses import parse_address
from cluster.parsing.option_table import release
from cluster.services.asking import ask
from cluster.services.messages.peers import STATE_ALIVE, GetMembers

SETTINGS: Final[Mapping[str, str]] = {
    "notify-keyspace-events": "",
    "save": "",
    "slowlog-log-slower-than": f"{SLOW_S * 1e6:.0f}",
    "slowlog-max-len": str(SLOWLOG_MAX),
    "timeout": "0",
}
"""Answers to CONFIG GET that hold for every node."""
FEW_KEYS: Final = 1_000
FEW_BYTES: Final = 4 << 20
"""INFO reads all keys if there are no more, and this node stores no more bytes."""
SPREAD_S: Final = 0.3
"""How long a sentinel waits for the status of another node, before it names its own."""

_SENTINEL: Final = {
    "masters": 0,
    **dict.fromkeys(("get-master-addr-by-name", "master", "replicas", "sentinels", "slaves"), 1),
}
"""Subcommands of SENTINEL, and how many arguments they take."""
_Fields: TypeAlias = dict[str, object]


def settings_of(config: Config, clients_max: int) -> dict[str, str]:
    """The options of a node as CONFIG GET names them, as far as Redis has such a setting."""
    settings = {
        "appendonly": "no" if config.data_dir is None else "yes",
        "maxclients": str(clients_max),
        "maxmemory": str(config.memory_max_bytes),
        "maxmemory-policy": "noeviction" if config.eviction == "none" else "allkeys-lfu",
        "proto-max-bulk-len": str(config.value_max_bytes),
    }
    if config.data_dir is not None and config.fsync_interval_s in (0, 1):
        settings["appendfsync"] = "everysec" if config.fsync_interval_s else "always"
    return settings


class Reports:
    """Answers questions about the server.

    Args:
        store: the cluster.
        log: records the commands at this node.
        uptime_s: how long the node has run.
        settings: the options of the node as CONFIG GET names them; see `settings_of`.
        master: the name that SENTINEL knows, and the addresses at which clients reach the ports.
        spreads: see `--resp-spread`.

    Attributes:
        clients: returns how many clients are connected.
        listed: returns these clients.
        kill: closes the connection of one of them.
        ordered_reads: see `OrderedAccess.reads`.
        connections: returns how many have connected so far.
        commands: that clients have sent so far.
    """

    def __init__(
        self,
        store: RecordStore,
        log: CommandLog,
        uptime_s: Callable[[], float],
        settings: Mapping[str, str] | None = None,
        master: tuple[str, Mapping[PortKind, str]] = ("", {}),
        *,
        spreads: bool = False,
    ) -> None:
        self._store: Final = store
        self._node_id: Final = log.node.node_id
        self.log: Final = log
        self._uptime_s: Final = uptime_s
        self._settings: Final = {**SETTINGS, **(settings or {})}
        self._master_name, self._addresses = master
        self._spreads: Final = spreads
        self._masters: Final = set(PortKind if spreads else ())
        """The ports to which a sentinel may have sent clients."""
        self.kill: Callable[[RespClient], None] = lambda _: None
        self.ordered_reads = Counter[bool]()
        self.clients: Callable[[], int] = lambda: 0
        self.listed: Callable[[], Iterable[RespClient]] = tuple
        self.connections: Callable[[], int] = lambda: 0
        self.commands = 0
        self._reset = Counter[str]()
        """The totals at the last CONFIG RESETSTAT."""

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
        return wrong_subcommand("command", arguments[0], ("count", "getkeys"))

    def _settings_for(self, client: RespClient) -> Mapping[str, str]:
        settings = self._settings | {"databases": str(len(client.port.databases))}
        if client.database in ORDERED_DATABASES:
            settings["maxmemory-policy"] = "noeviction"
        return settings

    def config(self, arguments: Sequence[bytes], client: RespClient) -> Answer:
        """CONFIG GET name [name ...] | RESETSTAT."""
        word, *names = arguments
        what = word.lower()
        if what == b"get" and names:
            wanted = [glob(name.lower()) for name in names]
            settings = {
                key.encode(): value.encode() for key, value in self._settings_for(client).items()
            }
            return {key: value for key, value in settings.items() if any(f(key) for f in wanted)}
        if what == b"resetstat" and not names:
            self._reset = Counter(self._totals())
            self.log.reset()
            return OK
        if what in (b"set", b"rewrite"):
            return Problem("ERR options of a node are set where it is started: see hypercache node")
        return wrong_subcommand("config", word, ("get", "resetstat"))

    async def _status_if_up(self, node: str, timeout_s: float | None = None) -> Any:
        """A node's status, if it is ready and reaches a quorum for half of the keys; else None."""
        try:
            status = await self._store.ask("status", node, timeout_s=timeout_s)
        except ClusterError:  # it does not take part now
            return None
        lacks_quorum = is_cut_off(status["partitions_without_quorum"], status["partitions"])
        return status if status["ready"] and not lacks_quorum else None

    def serves_as_master(self, kind: PortKind) -> bool:
        """Whether clients of sentinels may be connected here."""
        return kind in self._masters

    async def is_master_no_longer(self, kind: PortKind) -> bool:
        """Whether clients of sentinels may be connected here, and would be sent elsewhere now."""
        return kind in self._masters and not await self._status_if_up(self._node_id)

    async def _spread(self, remote: str, kind: PortKind) -> str:
        """The Redis port of the node that a client's host belongs to; empty: that is not up."""
        members = await ask(self.log.node, "peers", GetMembers(), self._store.timeout_s)
        alive, host = [x.id for x in members if x.state == STATE_ALIVE], parse_address(remote)[0]
        node = max(alive or [self._node_id], key=lambda each: hash_of(f"{each} {host}".encode()))
        return str((await self._status_if_up(node, SPREAD_S) or {}).get(kind, ""))

    async def sentinel(self, arguments: Sequence[bytes], remote: str, kind: PortKind) -> Answer:
        """Answer a client as a sentinel. While this node is down, the client asks the next one."""
        word, *names = arguments
        what = word.lower().decode("latin-1")
        if _SENTINEL.get(what) != len(names):
            return wrong_subcommand("sentinel", word, _SENTINEL)
        name = self._master_name.encode()
        if names and names != [name]:
            is_asked_where = what == "get-master-addr-by-name"
            return NO_LIST if is_asked_where else Problem("ERR No such master with that name")
        if what in ("replicas", "sentinels", "slaves"):
            return []
        status = await self._status_if_up(self._node_id)
        self._masters.add(kind)
        is_up = status is not None
        other = await self._spread(remote, kind) if is_up and self._spreads else ""
        host, port = parse_address(other or self._addresses[kind])
        if what == "get-master-addr-by-name":
            return [host.encode(), b"%d" % port] if is_up else NO_LIST
        master: Answer = {
            b"name": name,
            b"ip": host.encode(),
            b"port": b"%d" % port,
            b"flags": b"master" if is_up else b"s_down,master",
            b"role-reported": b"master",
            b"num-slaves": b"0",
            b"num-other-sentinels": b"%d" % (status["members"] - 1 if is_up else 0),
            b"quorum": b"1",
        }
        return master if names else [master]

    async def info(
        self,
        arguments: Sequence[bytes],
        version: bytes,
        keyspace: Keyspace | None,
        wall_ms: int,
        client: RespClient,
    ) -> Answer:
        """Answer INFO [section ...].

        Args:
            arguments: the sections.
            version: of Redis.
            keyspace: None if the client may not read all keys: it gets no sizes then.
            wall_ms: the wall clock.
            client: that asks.
        """
        named = {word.lower() for word in arguments}
        wants_all = not named or not named.isdisjoint((b"default", b"all", b"everything"))
        blocked = total_of(self.log.node.registry, "ordered_blocked")
        sections: dict[str, _Fields | Callable[[], Awaitable[_Fields | None]]] = {
            "Server": lambda: self._server(version),
            "Clients": {"connected_clients": self.clients(), "blocked_clients": blocked},
            "Memory": {} if keyspace is None else lambda: self._memory(client),
            "Persistence": {"loading": 0},
            "Stats": {name: total - self._reset[name] for name, total in self._totals().items()},
            "Replication": {"role": "master", "connected_slaves": 0},
            "Commandstats": self.log.commandstats,
            "Cluster": {"cluster_enabled": 0},
            "Keyspace": {}
            if keyspace is None
            else lambda: self._keyspace(
                keyspace, wall_ms, client.port, is_named=b"keyspace" in named
            ),
        }
        if named.isdisjoint((b"commandstats", b"all", b"everything")):
            del sections["Commandstats"]
        lines: list[str] = []
        for name, section in sections.items():
            if not (wants_all or name.lower().encode() in named):
                continue
            if (fields := await section() if callable(section) else section) is not None:
                lines += [f"# {name}", *(f"{key}:{value}" for key, value in fields.items()), ""]
        return "\r\n".join(lines).encode()

    async def _server(self, version: bytes) -> _Fields:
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

    async def _memory(self, client: RespClient) -> _Fields:
        """The memory that the records of this node need."""
        try:
            status = await self._store.ask("status", self._node_id)
        except ClusterError:
            return {}
        used, policy = status["memory_bytes"], self._settings_for(client).get("maxmemory-policy")
        return {
            "used_memory": used,
            "used_memory_human": f"{used / 2**20:.2f}M",
            "maxmemory": status["memory_max"],
            **({"maxmemory_policy": policy} if policy else {}),
        }

    def _totals(self) -> dict[str, int]:
        registry = self.log.node.registry
        return {
            "total_connections_received": self.connections(),
            "total_commands_processed": self.commands,
            "evicted_keys": total_of(registry, "evicted_total"),
            "keyspace_hits": total_of(registry, "keys_read_total", "hit")
            + self.ordered_reads[True],
            "keyspace_misses": total_of(registry, "keys_read_total", "miss")
            + self.ordered_reads[False],
        }

    async def _keyspace(
        self, keyspace: Keyspace, wall_ms: int, kind: PortKind, *, is_named: bool
    ) -> _Fields | None:
        """The keys of each database; None if they are not counted.

        Many keys are counted only for a client that names this section, and their expiry is not.
        """
        try:
            if kind is PortKind.ORDERED:
                return await self._ordered(kind)
            status = await self._store.ask("status", self._node_id)
            are_few = status["keys"] <= FEW_KEYS and status["bytes"] <= FEW_BYTES
            if not (are_few or is_named):
                return None
            counts, few = Counter[int | None](), list[bytes]()
            async with aclosing(keyspace.stored()) as pages:
                async for keys in pages:
                    counts.update(map(database_of, keys))
                    are_few = are_few and counts.total() <= FEW_KEYS
                    if are_few:
                        few += keys
                    elif not is_named:
                        return None
            ordered = await self._ordered(kind)
            if are_few:
                return await self._with_expiry(few, wall_ms) | ordered
        except ClusterError:
            if is_named:
                raise
            return None
        return {f"db{at}": f"keys={counts[at]}" for at in range(DATABASES) if counts[at]} | ordered

    async def _ordered(self, kind: PortKind) -> _Fields:
        """The lines of the ordered databases; one that cannot be read has none."""
        fields: _Fields = {}
        for row in (await self._store.ask("databases", self._node_id))["databases"]:
            if row.get("keys"):
                more = (
                    f",expires={row['expires']},avg_ttl={row['avg_ttl_ms']}"
                    if "expires" in row
                    else ""
                )
                fields[f"db{kind.databases.index(row['database'])}"] = f"keys={row['keys']}{more}"
        return fields

    async def _with_expiry(self, keys: Sequence[bytes], wall_ms: int) -> _Fields:
        """The lines of the databases that have these keys."""
        expiries = defaultdict[int | None, list[int]](list)
        for key, record in zip(keys, await self._store.read(keys), strict=True):
            if isinstance(record, ClusterError):
                raise record
            if record is not None and is_visible(record, wall_ms):
                expiries[database_of(key)].append(expiry_of(record))
        fields: _Fields = {}
        for at in filter(expiries.get, range(DATABASES)):
            left_ms = [each - wall_ms for each in expiries[at] if each]
            mean_ms = sum(left_ms) // max(1, len(left_ms))
            fields[f"db{at}"] = f"keys={len(expiries[at])},expires={len(left_ms)},avg_ttl={mean_ms}"
        return fields


def _described(command: RedisCommand) -> Answer:
    """A command as COMMAND INFO shows it."""
    places, groups = (command.first, command.last, command.step), [f"@{command.group}"]
    return [command.word, command.arity, sorted(command.flags), *places, groups, [], [], []]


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
    is_script = kind_of(command.word) is SCRIPT
    if not (command.first or command.find_keys or is_script or command.name == "watch"):
        raise CommandError("ERR The command has no key arguments")
    if not command.has_arity(len(words)):
        raise CommandError("ERR Invalid number of arguments specified for command")
    return list[Answer](plan_of(command, words).keys)
