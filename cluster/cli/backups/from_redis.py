"""Copies the keys of a running Redis into a cluster, page by page, with commands that only read.

Keys are stored as the Redis port stores them. The size of a value is asked for before the value, so
that Redis is not made to send what the nodes cannot hold. Each value is read by one command, so
that a queue in use neither loses nor doubles a task between two pages.
"""

import re
from itertools import compress
from typing import Any, Final

import attrs

from cluster.cli.backups.importing import Importer, record_of
from cluster.cli.backups.redis_link import TOO_LARGE, Command, RedisSource, SourceRefusal
from cluster.cli.backups.redis_values import (
    body_from,
    has_unowned_entries,
    piece_from,
    with_expiries,
)
from cluster.cli.backups.retrying import Retry
from cluster.cli.terminal.progress import Show
from cluster.cli.terminal.quoting import quoted_key
from cluster.config.redis_ports import PortKind
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.messages.operations import Purpose
from cluster.core.reserved_keys import DATABASES as ORDERED
from cluster.core.reserved_keys import database_of
from cluster.core.types import KEY_BYTES_MAX, WALL_MS_MAX
from cluster.errors import ConfigError, Forbidden, Unauthorized, Unavailable
from cluster.management.exports.export_file import PART_BYTES, ExportPart
from cluster.redis.core.commands.cell import MEMBERS_MAX
from cluster.redis.core.commands.expiry import NEVER
from cluster.redis.core.ordered.commands.layout import LONG_KEY_BYTES_MAX
from cluster.redis.core.ordered.pieces import KeyPiece
from cluster.redis.port.keyspace import prefix_of

_SIZE_COMMANDS: Final = {
    b"string": b"STRLEN",
    b"list": b"LLEN",
    b"hash": b"HLEN",
    b"set": b"SCARD",
    b"zset": b"ZCARD",
    b"stream": b"XLEN",
}
_VALUE_COMMANDS: Final = {
    b"string": b"GET key",
    b"list": b"LRANGE key 0 -1",
    b"hash": b"HGETALL key",
    b"set": b"SMEMBERS key",
    b"zset": b"ZRANGE key 0 -1 WITHSCORES",
    b"stream": b"XINFO STREAM key FULL COUNT 0",
}
"""The command that reads each type; the word `key` stands for the key."""
_TASK_QUEUE_PREFIXES: Final = (
    b"_kombu.binding.",
    b"rq:queue",
    b"dramatiq:",
    b"huey.redis.",
    b"bull:",
)
_DJANGO_KEY: Final = re.compile(rb"[^:]*:\d+:")
"""Django's keys begin with `KEY_PREFIX` and a version."""
_NO_FIELD_EXPIRY: Final = re.compile("unknown command|needs an ordered database", re.IGNORECASE)
"""How Redis before 7.4, and the cache port of a node, refuse HPEXPIRETIME."""
_NEEDS_ORDER: Final = "needs an ordered database: import with --ordered"
MEMBER_BYTES: Final = 1024
"""Guessed size of a member, by which the values are divided that Redis has to hold ready."""
SCORE_BYTES_MAX: Final = 32
PROBED_MAX: Final = 256
"""Most databases that are tried one by one."""
_ABSENT: Final = -2
"""The answer to PTTL for a key that does not exist."""


class RedisCopy:
    """One copy under way.

    Args:
        link: to the server.
        importer: stores the keys, and counts them.
        show: displays the progress.
        retry: repeats a step while the cluster does not answer.

    Attributes:
        advice: lines for the end.
        is_stale: whether the server is a replica without a link to its master.
        is_shard: whether it is a node of a Redis Cluster.
        targets: the target database of each source database.
    """

    def __init__(self, link: RedisSource, importer: Importer, show: Show, retry: Retry) -> None:
        self._link: Final = link
        self._importer: Final = importer
        self._show: Final = show
        self._retry: Final = retry
        self._database = self._target = 0
        self._has_expiretime = self._has_field_expiry = self.is_stale = self.is_shard = False
        self._total = 0
        self._part, self._part_bytes = ExportPart(), 0
        self.targets: Final = dict[int, int]()
        self.advice: Final = set[str]()

    async def plan(self, only: int | None, target: int | None, port: PortKind) -> None:
        """Choose one database or all, to be copied into a target or under their own numbers.

        The numbers are those that clients of this kind of port will select.

        Raises:
            ClusterError: Redis does not answer, or refuses.
        """
        (answer,) = await self._link.ask([(b"PEXPIRETIME", b"")])
        if isinstance(answer, SourceRefusal) and "LOADING" in answer.text:
            raise Unavailable("Redis is still loading its keys; import them when it is ready")
        self._has_expiretime = isinstance(answer, int)
        sizes = await self._sizes(only)
        if target is not None and len(sizes) > 1:
            used = ", ".join(f"/{each}" for each in sizes)
            raise ConfigError(
                f"import: --database needs one source: end the URL with one of {used}"
            )
        self._total = sum(sizes.values())
        for database, size in sizes.items():
            number = database if target is None else target
            if number >= len(port.databases):
                last = len(port.databases) - 1
                why = f"nodes have databases 0 to {last}; name one with --database"
                self._importer.leave_out(f"database {database} with {size} keys", why, size)
            else:
                self.targets[database] = port.databases[number]

    async def run(self) -> None:
        """Copy the databases that `plan` has chosen.

        Raises:
            ClusterError: Redis or the cluster does not answer, or refuses.
        """
        seen = 0
        for database, target in self.targets.items():
            self._target = target
            _required(await self._select(database), "SELECT")
            (answer,) = await self._link.ask([(b"HPEXPIRETIME", b"", b"FIELDS", b"1", b"")])
            self._has_field_expiry = not (
                isinstance(answer, SourceRefusal) and _NO_FIELD_EXPIRY.search(answer.text)
            )
            cursor = None
            while cursor != b"0":
                scan = (b"SCAN", cursor or b"0", b"COUNT", b"%d" % LISTED_KEYS_MAX)
                (answer,) = await self._link.ask([scan])
                cursor, keys = _required(answer, "SCAN")
                await self._copy([key for key in dict.fromkeys(keys) if self._is_wanted(key)])
                seen += len(keys)
                self._show(self._total, max(0, self._total - seen), "")

    async def _sizes(self, only: int | None) -> dict[int, int]:
        """Return the number of keys in each database that has some."""
        sections = [
            (b"INFO", name) for name in (b"server", b"cluster", b"replication", b"keyspace")
        ]
        answers = await self._link.ask(sections)
        info = b"".join(each for each in answers if isinstance(each, bytes))
        if b"_mode:sentinel" in info:
            raise ConfigError("import: this is a sentinel; name the address of its master")
        if b"cluster_enabled:1" in info:
            self.is_shard = True
            self.advice.add("a node of a Redis Cluster has only its own keys: import each master")
        if b"master_link_status:down" in info:
            self.is_stale = True
            self.advice.add("this replica has no link to its master: keys may be old or missing")
        if b"# Keyspace" in info:
            rows = re.findall(rb"(?m)^db(\d+):keys=(\d+)", info)
            sizes = {int(database): int(keys) for database, keys in rows}
            if only is None:
                return sizes
            if only in sizes:
                return {only: sizes[only]}
        return await self._probe_sizes(only)

    async def _probe_sizes(self, only: int | None) -> dict[int, int]:
        """Ask each database for its number of keys: not all users may ask for INFO."""
        sizes = {}
        for database in range(PROBED_MAX) if only is None else (only,):
            answer = await self._select(database)
            if only is None and isinstance(answer, SourceRefusal):
                if "NOPERM" in answer.text:
                    raise Forbidden(f"{answer.text}; end the URL with /0 for database 0 alone")
                break
            _required(answer, "SELECT")
            (answer,) = await self._link.ask([(b"DBSIZE",)])
            sizes[database] = _required(answer, "DBSIZE")
        return {database: size for database, size in sizes.items() if size}

    async def _select(self, database: int) -> Any:
        """Change the database if that is necessary; returns the answer."""
        if database == self._database:
            return b"OK"
        (answer,) = await self._link.ask([(b"SELECT", b"%d" % database)])
        if not isinstance(answer, SourceRefusal):
            self._database = database
        return answer

    def _is_wanted(self, key: bytes) -> bool:
        """Whether a key is to be copied; one whose name does not fit is reported."""
        name = prefix_of(self._target) + key
        if not name.startswith(self._importer.prefix):
            return False
        is_ordered = self._target in ORDERED
        if not is_ordered and key.startswith(_TASK_QUEUE_PREFIXES):
            self.advice.add(f"the task queue in database {self._database} {_NEEDS_ORDER}")
        if self._target and not is_ordered and _DJANGO_KEY.match(key):
            self.advice.add(
                f"only Redis clients find these keys in database {self._target}: for HyperCache's "
                f"Django backend, end the URL with /{self._database} and add --database 0"
            )
        bytes_max = LONG_KEY_BYTES_MAX if is_ordered else KEY_BYTES_MAX
        size = len(key if is_ordered else name)
        if size > bytes_max or not name:
            self._leave_out(key, f"a key has 1 to {bytes_max} bytes, not {size}")
        elif not is_ordered and database_of(name) != self._target:
            self._leave_out(key, "such names are reserved for other databases and for scripts")
        else:
            return True
        return False

    async def _copy(self, keys: list[bytes]) -> None:
        """Copy those keys that nodes can hold."""
        kinds = dict[bytes, bytes]()
        answers = await self._link.ask([(b"TYPE", key) for key in keys])
        for key, kind in zip(keys, answers, strict=True):
            if isinstance(kind, SourceRefusal):
                self._leave_out(key, kind.text)
            elif kind == b"none":
                self._importer.done.expired += 1
            elif kind in _VALUE_COMMANDS:
                kinds[key] = kind
            else:
                self._leave_out(
                    key, f"nodes do not support the type {kind.decode(errors='replace')}"
                )
        batch = dict[bytes, bytes]()
        batch_bytes = 0
        sizes = await self._link.ask([(_SIZE_COMMANDS[kind], key) for key, kind in kinds.items()])
        for (key, kind), size in zip(kinds.items(), sizes, strict=True):
            if why := self._objection(kind, size):
                self._leave_out(key, why)
                continue
            batch[key] = kind
            batch_bytes += size if kind == b"string" else size * MEMBER_BYTES
            if batch_bytes >= PART_BYTES:
                await self._copy_values(batch)
                batch = {}
                batch_bytes = 0
        await self._copy_values(batch)

    def _objection(self, kind: bytes, size: int | SourceRefusal) -> str:
        """Return why a key cannot be copied; empty if it can."""
        if isinstance(size, SourceRefusal):
            return size.text
        if kind == b"string":
            return TOO_LARGE.text if size > self._importer.value_max else ""
        if self._target not in ORDERED and (size > MEMBERS_MAX or kind == b"stream"):
            return f"a {kind.decode()} of {size} members {_NEEDS_ORDER}"
        return ""

    async def _copy_values(self, kinds: dict[bytes, bytes]) -> None:
        """Read and store the values of keys with these types."""
        importer = self._importer
        commands = list[Command]()
        for key, kind in kinds.items():
            template = _VALUE_COMMANDS[kind].split()
            commands.append([key if word == b"key" else word for word in template])
            if self._has_expiretime:
                commands.append((b"PEXPIRETIME", key))
            else:
                commands += [(b"PTTL", key), [b"TIME"]]
        wall_ms = importer.wall_ms()
        is_ordered = self._target in ORDERED
        record_max = importer.value_max + MEMBERS_MAX * SCORE_BYTES_MAX
        await self._link.send(commands)
        hashes = list[KeyPiece]()
        for key, kind in kinds.items():
            value = await (self._link.answer() if is_ordered else self._link.answer(record_max))
            end_ms = await self._expiry(wall_ms)
            if value is TOO_LARGE and kind != b"string":
                why = "cannot be read at once" if is_ordered else _NEEDS_ORDER
                self._leave_out(key, f"so large a {kind.decode()} {why}")
            elif type(value) is SourceRefusal:
                self._leave_out(key, value.text)
            elif type(end_ms) is SourceRefusal:
                self._leave_out(key, end_ms.text)
            elif value in (None, []) or end_ms == _ABSENT:
                importer.done.expired += 1
            elif kind == b"stream" and has_unowned_entries(value):
                self._leave_out(key, "pending entries have no consumer (XNACK); claim them first")
            elif kind == b"hash" and self._has_field_expiry:
                hashes.append(piece_from(key, kind, value, max(0, end_ms)))
            else:
                await self._add(piece_from(key, kind, value, max(0, end_ms)))
        await self._add_hashes(hashes)
        await self._flush()

    async def _add_hashes(self, hashes: list[KeyPiece]) -> None:
        """Add hashes, after asking when their fields expire."""
        questions = [
            (b"HPEXPIRETIME", x.key, b"FIELDS", b"%d" % x.length, *(name for name, _ in x.members))
            for x in hashes
        ]
        for piece, times in zip(hashes, await self._link.ask(questions), strict=True):
            if isinstance(times, SourceRefusal):
                why = f"HPEXPIRETIME is needed to find out when its fields expire: {times.text}"
                self._leave_out(piece.key, why)
            elif self._target in ORDERED:
                await self._add(with_expiries(piece, times))
            elif max(times) >= 0:
                self._leave_out(piece.key, f"a hash with expiring fields {_NEEDS_ORDER}")
            elif NEVER in times:  # any other fields have expired since they were read
                fields = [*compress(piece.members, (each == NEVER for each in times))]
                await self._add(attrs.evolve(piece, members=fields, length=len(fields)))
            else:
                self._importer.done.expired += 1

    async def _add(self, piece: KeyPiece) -> None:
        """Add a whole key to the current part, and store that once it is large."""
        part = self._part
        if self._target in ORDERED:
            part.pieces.append(piece)
            self._part_bytes += piece.weight
        else:
            body = body_from(piece.type_name, piece.members)
            # Redis does not record which commands wrote a key, so any key may be a lock.
            is_cache = self._importer.evictions.is_declared(self._target)
            purpose = Purpose.CACHE if is_cache else Purpose.REDIS_STATE
            part.keys.append(prefix_of(self._target) + piece.key)
            part.records.append(record_of(body, piece.expiry_ms, purpose))
            self._part_bytes += len(body)
        if self._part_bytes >= PART_BYTES:
            await self._flush()

    async def _flush(self) -> None:
        await self._importer.write(attrs.evolve(self._part, database=self._target), self._retry)
        self._part, self._part_bytes = ExportPart(), 0

    async def _expiry(self, asked_ms: int) -> Any:
        """Read the answers about a key's expiry; returns what PEXPIRETIME of Redis 7 would."""
        answer = await self._link.answer()
        since_ms = 0
        if not self._has_expiretime:  # the answer is that of PTTL, and TIME follows
            since_ms = asked_ms
            server_time = await self._link.answer()
            if type(server_time) is list:
                seconds, microseconds = server_time[:2]
                since_ms = int(seconds) * 1000 + int(microseconds) // 1000
        is_time = isinstance(answer, int) and answer >= 0
        return min(since_ms + answer, WALL_MS_MAX) if is_time else answer

    def _leave_out(self, key: bytes, why: str) -> None:
        self._importer.leave_out(f"{quoted_key(key[:200])} of database {self._database}", why)


def _required(answer: Any, command: str) -> Any:
    """Return an answer without which the copy cannot go on."""
    if not isinstance(answer, SourceRefusal):
        return answer
    if "NOAUTH" in answer.text:
        raise Unauthorized("Redis needs a password: set REDISCLI_AUTH, or write it into the URL")
    raise (Forbidden if "NOPERM" in answer.text else Unavailable)(f"{command}: {answer.text}")
