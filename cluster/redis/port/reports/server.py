"""Answers to COMMAND, CONFIG and SENTINEL: what programs ask a server about itself.

Monitors show these answers, and programs decide by them. So what is not known is left out.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final

from cluster.client.control.answers import ask_any_release
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.core.owners.availability import is_cut_off
from cluster.core.reserved_keys import DATABASES as ORDERED_DATABASES
from cluster.core.telemetry.calls import SLOW_S
from cluster.core.telemetry.history import total_of
from cluster.core.types import hash_of
from cluster.errors import ClusterError
from cluster.net.addresses import parse_address
from cluster.redis.core.commands.answers import NO_LIST, OK, Answer, Problem
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.patterns import glob
from cluster.redis.core.commands.syntax import described, wrong_subcommand
from cluster.redis.core.commands.table import COMMANDS, SCRIPT, RedisCommand, kind_of, plan_of
from cluster.redis.port.client import RespClient
from cluster.redis.port.cluster_queries import ClusterQueries
from cluster.redis.port.command_log import SLOWLOG_MAX, CommandLog
from cluster.redis.port.port import RespStream
from cluster.redis.port.reports.activity import Activity
from cluster.redis.port.reports.refusals import RefusalLog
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
SPREAD_S: Final = 0.3
"""How long a sentinel waits for the status of another node, before it names its own."""

_CACHE_COMMANDS: Final = {name: each for name, each in COMMANDS.items() if not each.needs_order}
_SENTINEL: Final = {
    "masters": 0,
    **dict.fromkeys(("get-master-addr-by-name", "master", "replicas", "sentinels", "slaves"), 1),
}
"""Subcommands of SENTINEL, and how many arguments they take."""


def settings_of(config: Config, clients_max: int) -> dict[str, str]:
    """The options of a node as CONFIG GET names them, as far as Redis has such a setting."""
    settings = {
        "appendonly": "no" if config.data_dir is None else "yes",
        "maxclients": str(clients_max),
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
        evicted: the databases of `--resp-evict` and `--resp-ordered-evict`.

    Attributes:
        connections: the open ones, by number; None while one has a command to execute.
        clients: by number, the clients and their connections. The port enters them in both.
        activity: counts their traffic.
        refusals: counts their refused commands.
    """

    def __init__(
        self,
        store: ClusterQueries,
        log: CommandLog,
        uptime_s: Callable[[], float],
        settings: Mapping[str, str] | None = None,
        master: tuple[str, Mapping[PortKind, str]] = ("", {}),
        *,
        spreads: bool = False,
        evicted: Collection[int] = (),
        refusals: RefusalLog | None = None,
    ) -> None:
        self._store: Final = store
        self._node_id: Final = log.node.node_id
        self.log: Final = log
        self.uptime_s: Final = uptime_s
        self._settings: Final = {**SETTINGS, **(settings or {})}
        self._master_name, self.addresses = master
        self._spreads: Final = spreads
        self._evicted: Final = evicted
        self._masters: Final = set(PortKind if spreads else ())
        """The ports to which a sentinel may have sent clients."""
        self.connections: Final[dict[int, RespStream | None]] = {}
        self.clients: Final[dict[int, tuple[RespClient, RespStream]]] = {}
        self.activity: Final = Activity(log.node)
        self.refusals: Final = refusals or RefusalLog(log.node)

    def command(self, arguments: Sequence[bytes], client: RespClient) -> Answer:
        """COMMAND and its subcommands. They know only what the client's database executes."""
        known = COMMANDS if client.database in ORDERED_DATABASES else _CACHE_COMMANDS
        subcommand, rest = (arguments[0].lower(), arguments[1:]) if arguments else (b"info", ())
        if subcommand == b"count" and not rest:
            return len(known)
        if subcommand == b"list":
            return [name.encode() for name in known]
        names = [word.lower().decode("latin-1") for word in rest] or list(known)
        if subcommand == b"info":
            return [_described(known[name]) if name in known else None for name in names]
        if subcommand == b"docs":
            return {name.encode(): _documented(known[name]) for name in names if name in known}
        if subcommand == b"getkeys" and rest:
            return _keys_of(known.get(names[0]), rest)
        return wrong_subcommand("command", arguments[0], ("count", "getkeys"))

    def settings_for(self, client: RespClient) -> Mapping[str, str]:
        """The settings that hold at the port and in the database of a client.

        Redis has no policy that evicts only plain values. `volatile-lfu` would promise to keep keys
        without an expiry, so a cache database says `allkeys-lfu` even if it keeps its state.
        """
        settings = self._settings | {"databases": str(len(client.port.databases))}
        settings["maxmemory"] = str(total_of(self.log.node.registry, "memory_limit_bytes"))
        is_declared = client.database in self._evicted
        if client.database in ORDERED_DATABASES:
            settings["maxmemory-policy"] = "allkeys-lfu" if is_declared else "noeviction"
        evicts_state = is_declared and settings.get("maxmemory-policy") != "noeviction"
        settings["hypercache-evicts-state"] = "yes" if evicts_state else "no"
        return settings

    def config(self, arguments: Sequence[bytes], client: RespClient) -> Answer:
        """CONFIG GET name [name ...] | RESETSTAT."""
        word, *names = arguments
        what = word.lower()
        if what == b"get" and names:
            wanted = [glob(name.lower()) for name in names]
            settings = {
                key.encode(): value.encode() for key, value in self.settings_for(client).items()
            }
            return {key: value for key, value in settings.items() if any(f(key) for f in wanted)}
        if what == b"resetstat" and not names:
            self.activity.reset()
            self.log.reset()
            return OK
        if what in (b"set", b"rewrite"):
            return Problem("ERR node options are set at startup: see hypercache node")
        return wrong_subcommand("config", word, ("get", "resetstat"))

    async def _status_if_up(self, node: str, timeout_s: float | None = None) -> Any:
        """A node's status, if it is ready and reaches a quorum for half of the keys; else None."""
        try:
            ask = partial(self._store.ask, "status", node, timeout_s=timeout_s)
            status = await ask_any_release(ask, local=1)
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
        members = await ask(self.log.node.refs.peers, GetMembers(), self._store.timeout_s)
        alive = [member.id for member in members if member.state == STATE_ALIVE]
        host, _ = parse_address(remote)
        node = max(alive or [self._node_id], key=lambda each: hash_of(f"{each} {host}".encode()))
        status = await self._status_if_up(node, SPREAD_S) or {}
        return str(status.get(kind, ""))

    async def sentinel(self, arguments: Sequence[bytes], remote: str, kind: PortKind) -> Answer:
        """Answer a client as a sentinel. While this node is down, the client asks the next one."""
        word, *names = arguments
        subcommand = word.lower().decode("latin-1")
        if _SENTINEL.get(subcommand) != len(names):
            return wrong_subcommand("sentinel", word, _SENTINEL)
        name = self._master_name.encode()
        if names and names != [name]:
            is_asked_where = subcommand == "get-master-addr-by-name"
            return NO_LIST if is_asked_where else Problem("ERR No such master with that name")
        if subcommand in ("replicas", "sentinels", "slaves"):
            return []
        status = await self._status_if_up(self._node_id)
        self._masters.add(kind)
        is_up = status is not None
        other = await self._spread(remote, kind) if is_up and self._spreads else ""
        host, port = parse_address(other or self.addresses[kind])
        if subcommand == "get-master-addr-by-name":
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


def _keys_of(command: RedisCommand | None, words: Sequence[bytes]) -> Answer:
    if command is None:
        raise CommandError("ERR Invalid command specified")
    is_script = kind_of(command.word) is SCRIPT
    if not (command.first or command.find_keys or is_script or command.name == "watch"):
        raise CommandError("ERR The command has no key arguments")
    if not command.has_arity(len(words)):
        raise CommandError("ERR Invalid number of arguments specified for command")
    return list[Answer](plan_of(command, words).keys)
