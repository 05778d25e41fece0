"""The answer to INFO, with the fields that exporters and health checks read.

Monitors show them, and programs decide by them. So what a node does not know is left out.
"""

import os
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Any, Final, TypeAlias

from cluster.config.redis_ports import PortKind
from cluster.core.reserved_keys import database_of
from cluster.core.storage.record import expiry_of, is_visible
from cluster.core.telemetry.history import total_of
from cluster.errors import ClusterError
from cluster.net.addresses import parse_address
from cluster.parsing.option_table import release
from cluster.redis.channels import Channels
from cluster.redis.core.versions import RedisVersion, version_in
from cluster.redis.port.client import RespClient
from cluster.redis.port.cluster_queries import ClusterQueries
from cluster.redis.port.keyspace import DATABASES, Keyspace
from cluster.redis.port.reports.server import Reports

VERSION: Final = RedisVersion.ORDERED.value
"""The version that the simulated Redis server reports."""
FEW_KEYS: Final = 1_000
FEW_BYTES: Final = 4 << 20
"""INFO reads all keys if there are no more, and this node stores no more bytes."""

_Fields: TypeAlias = dict[str, object]


class InfoCommand:
    """One INFO of a client. It gets the sizes of the data only if it may read all keys."""

    def __init__(
        self,
        reports: Reports,
        store: ClusterQueries,
        keyspace: Keyspace | None,
        channels: Channels,
        client: RespClient,
    ) -> None:
        self._reports: Final = reports
        self._store: Final = store
        self._keys: Final = keyspace
        self._channels: Final = channels
        self._client: Final = client
        self._node: Final = reports.log.node
        self._settings: Final = reports.settings_for(client)
        self._status: Mapping[str, Any] = {}
        self._has_process: Final = bool(
            self._node.registry.find("hypercache_dist_cpu_seconds_total")
        )
        """False for a node that is simulated, or runs in a thread of another program."""

    async def answer(self, arguments: Sequence[bytes]) -> bytes:
        """Answer INFO [section ...]."""
        named = {word.lower() for word in arguments}
        wants_all = not named or not named.isdisjoint((b"default", b"all", b"everything"))
        sections: dict[str, _Fields | Callable[[], Awaitable[_Fields | None]]] = {
            "Server": self._server,
            "Clients": self._clients,
            "Memory": self._memory,
            "Persistence": self._persistence,
            "Stats": self._stats,
            "Replication": {"role": "master", "connected_slaves": 0, "master_repl_offset": 0},
            "CPU": self._cpu,
            "Commandstats": self._reports.log.commandstats,
            "Cluster": {"cluster_enabled": 0},
            "Keyspace": lambda: self._keyspace(is_named=b"keyspace" in named),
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

    async def _own_status(self) -> Mapping[str, Any]:
        """The status of this node, which is asked for once; raises `ClusterError`."""
        self._status = self._status or await self._store.ask("status", self._node.node_id, local=1)
        return self._status

    def _setting(self, name: str) -> _Fields:
        return {name.replace("-", "_"): self._settings[name]} if name in self._settings else {}

    async def _server(self) -> _Fields:
        uptime_s = int(self._reports.uptime_s())
        fields: _Fields = {
            "redis_version": version_in(self._client.database).value.decode(),
            "redis_mode": "standalone",
            "hypercache_version": release(),
            "hypercache_node": self._node.node_id,
            "arch_bits": 64,
            "run_id": f"{self._node.boot:040x}",
            "server_time_usec": self._node.environment.wall_ms() * 1000,
            "uptime_in_seconds": uptime_s,
            "uptime_in_days": uptime_s // 86_400,
        }
        if address := self._reports.addresses.get(self._client.port):
            fields["tcp_port"] = parse_address(address)[1]
        if self._has_process:
            system = os.uname()
            fields["os"] = f"{system.sysname} {system.release} {system.machine}"
            fields["process_id"] = os.getpid()
        return fields

    async def _clients(self) -> _Fields:
        return {
            "connected_clients": len(self._reports.connections),
            "blocked_clients": total_of(self._node.registry, "ordered_blocked"),
            **self._setting("maxclients"),
        }

    async def _memory(self) -> _Fields:
        """The memory of this node: `used_memory` is that of its records."""
        fields = self._setting("maxmemory-policy") | self._setting("hypercache-evicts-state")
        if not self._client.may_read_all:
            return fields
        try:
            status = await self._own_status()
        except ClusterError:
            return fields
        sizes = {
            "used_memory": status["memory_bytes"],
            "maxmemory": status["memory_max"],
            "used_memory_peak": self._reports.activity.note_memory(status["memory_bytes"]),
        }
        if resident_bytes := total_of(self._node.registry, "resident_memory_bytes"):
            sizes["used_memory_rss"] = resident_bytes
        if container_bytes := total_of(self._node.registry, "container_memory_bytes"):
            sizes["total_system_memory"] = container_bytes
        for name, size_bytes in sizes.items():
            fields[name] = size_bytes
            fields[f"{name}_human"] = f"{size_bytes / 2**20:.2f}M"
        return fields

    async def _persistence(self) -> _Fields:
        """The journal stands for the append-only file. A node writes no snapshots."""
        has_disk = self._settings.get("appendonly") == "yes"
        fields: _Fields = {
            "loading": 0,
            "async_loading": 0,
            "rdb_bgsave_in_progress": 0,
            "rdb_last_bgsave_status": "ok",
            "aof_enabled": int(has_disk),
        }
        try:
            disk = (await self._own_status())["disk"] if has_disk else None
        except ClusterError:
            return fields
        fields["aof_last_write_status"] = "err" if disk and disk["failure"] else "ok"
        if disk and self._client.may_read_all:
            fields["aof_current_size"] = disk["bytes"]
        return fields

    async def _stats(self) -> _Fields:
        return {
            **self._reports.activity.fields(),
            "pubsub_channels": self._channels.count,
            "pubsub_patterns": len(self._channels.survey(None, ()).patterns),
        }

    async def _cpu(self) -> _Fields | None:
        if not self._has_process:
            return None
        times = os.times()
        return {"used_cpu_sys": f"{times.system:.6f}", "used_cpu_user": f"{times.user:.6f}"}

    async def _keyspace(self, *, is_named: bool) -> _Fields | None:
        """The keys of each database; None if they are not counted.

        Many keys of databases 0 to 15 are counted only for a client that names this section, and
        their expiry is not.
        """
        if not self._client.may_read_all:
            return {}
        try:
            if self._keys is None or self._client.port is PortKind.ORDERED:
                return await self._ordered()
            status = await self._own_status()
            are_few = status["keys"] <= FEW_KEYS and status["bytes"] <= FEW_BYTES
            if not (are_few or is_named):
                return None
            counts, few = Counter[int | None](), list[bytes]()
            async with aclosing(self._keys.stored()) as pages:
                async for keys in pages:
                    counts.update(map(database_of, keys))
                    are_few = are_few and counts.total() <= FEW_KEYS
                    if are_few:
                        few += keys
                    elif not is_named:
                        return None
            ordered = await self._ordered()
            if are_few:
                return await self._with_expiry(few, self._node.environment.wall_ms()) | ordered
        except ClusterError:
            if is_named:
                raise
            return None
        return {f"db{at}": f"keys={counts[at]}" for at in range(DATABASES) if counts[at]} | ordered

    async def _ordered(self) -> _Fields:
        """The lines of the ordered databases, and one that names those that cannot be read."""
        fields: _Fields = {}
        uncounted = list[str]()
        for row in (await self._store.ask("databases", self._node.node_id))["databases"]:
            number = self._client.port.databases.index(row["database"])
            if "error" in row:
                uncounted.append(str(number))
            elif row["keys"]:
                line = "keys={keys},expires={expires},avg_ttl={avg_ttl_ms}"
                line += ",subexpiry={subexpiry}" if row.get("subexpiry") else ""
                fields[f"db{number}"] = line.format_map(row)
        if uncounted:
            fields["hypercache_unreadable_databases"] = " ".join(uncounted)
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
