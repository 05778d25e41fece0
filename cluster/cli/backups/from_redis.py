"""Copies the keys of a running Redis into a cluster, page by page, with commands that only read.

Keys are stored as the Redis port stores them. The size of a value is asked for before the value, so
that Redis is not made to send what the nodes cannot hold.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from cluster.cli.backups.importing import Importer, record_of
from cluster.cli.backups.redis_link import TOO_LARGE, Command, RedisSource, SourceRefusal
from cluster.cli.backups.retrying import Retry
from cluster.cli.terminal.progress import Show
from cluster.cli.terminal.quoting import quoted_key
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.redis.cell import MEMBERS_MAX
from cluster.core.redis.packed import Hash, Set, SortedSet, body_of_collection
from cluster.core.storage.record import BYTES
from cluster.core.values import KEY_BYTES_MAX, WALL_MS_MAX
from cluster.errors import ConfigError, Forbidden, Unauthorized, Unavailable
from cluster.gateway.redis.keyspace import DATABASES, database_of, prefix_of
from cluster.services.journal.exports import PART_BYTES, ExportPart

_TYPES: Final[dict[bytes, tuple[bytes, bytes, Command]]] = {
    b"string": (b"STRLEN", b"GET", ()),
    b"list": (b"LLEN", b"LRANGE", (b"0", b"-1")),
    b"hash": (b"HLEN", b"HGETALL", ()),
    b"set": (b"SCARD", b"SMEMBERS", ()),
    b"zset": (b"ZCARD", b"ZRANGE", (b"0", b"-1", b"WITHSCORES")),
}
"""The commands that give the size and the value of each type, and arguments after the key."""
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
        is_shard: whether the server is one node of a Redis Cluster.
    """

    def __init__(self, link: RedisSource, importer: Importer, show: Show, retry: Retry) -> None:
        self._link: Final = link
        self._importer: Final = importer
        self._show: Final = show
        self._retry: Final = retry
        self._database = 0
        self._may_fields_expire = True
        self.is_shard = False

    async def run(self, only: int | None) -> None:
        """Copy one database, or all.

        Raises:
            ClusterError: Redis or the cluster does not answer, or refuses.
        """
        sizes = await self._sizes(only)
        total, seen = sum(sizes.values()), 0
        for database, size in sizes.items():
            if database >= DATABASES:
                why = f"only databases 0 to {DATABASES - 1} are copied"
                self._importer.leave_out(f"database {database} with {size} keys", why, size)
                continue
            _required(await self._select(database), "SELECT")
            cursor = None
            while cursor != b"0":
                scan = (b"SCAN", cursor or b"0", b"COUNT", b"%d" % LISTED_KEYS_MAX)
                cursor, keys = _required((await self._link.ask([scan]))[0], "SCAN")
                await self._copy([key for key in dict.fromkeys(keys) if self._is_wanted(key)])
                seen += len(keys)
                self._show(total, max(0, total - seen), "")

    async def _sizes(self, only: int | None) -> dict[int, int]:
        """Return the number of keys in each database that has some."""
        sections = [(b"INFO", name) for name in (b"server", b"cluster", b"keyspace")]
        answers = await self._link.ask(sections)
        info = b"".join(each for each in answers if isinstance(each, bytes))
        if b"_mode:sentinel" in info:
            raise ConfigError("import: this is a sentinel; name the address of its master")
        self.is_shard = b"cluster_enabled:1" in info
        if b"# Keyspace" in info:
            expiring = re.search(rb"(subexpiry|keys_with_volatile_items)=[1-9]", info)
            self._may_fields_expire = expiring is not None
            sizes = {int(a): int(b) for a, b in re.findall(rb"(?m)^db(\d+):keys=(\d+)", info)}
            if only is None or only in sizes:
                return sizes if only is None else {only: sizes[only]}
        sizes = {}  # not all users may ask for INFO
        for database in range(PROBED_MAX) if only is None else (only,):
            answer = await self._select(database)
            if only is None and isinstance(answer, SourceRefusal):
                if "NOPERM" in answer.text:
                    raise Forbidden(f"{answer.text}; end the URL with /0 for database 0 alone")
                break
            _required(answer, "SELECT")
            sizes[database] = _required((await self._link.ask([(b"DBSIZE",)]))[0], "DBSIZE")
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
        name = prefix_of(self._database) + key
        if not name.startswith(self._importer.prefix):
            return False
        if not 0 < len(name) <= KEY_BYTES_MAX:
            self._leave_out(key, f"a key has 1 to {KEY_BYTES_MAX} bytes, not {len(name)}")
        elif database_of(name) != self._database:
            self._leave_out(key, "nodes keep such names for other databases and for scripts")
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
            elif kind in _TYPES:
                kinds[key] = kind
            else:
                self._leave_out(key, f"nodes have no type {kind.decode(errors='replace')}")
        some, bytes_in_some = dict[bytes, bytes](), 0
        sizes = await self._link.ask([(_TYPES[kind][0], key) for key, kind in kinds.items()])
        for (key, kind), size in zip(kinds.items(), sizes, strict=True):
            if why := await self._objection(key, kind, size):
                self._leave_out(key, why)
                continue
            some[key] = kind
            bytes_in_some += size if kind == b"string" else size * MEMBER_BYTES
            if bytes_in_some >= PART_BYTES:
                await self._copy_values(some)
                some, bytes_in_some = {}, 0
        await self._copy_values(some)

    async def _objection(self, key: bytes, kind: bytes, size: int | SourceRefusal) -> str:
        """Return why a key cannot be copied; empty if it can."""
        if isinstance(size, SourceRefusal):
            return size.text
        if kind == b"string":
            return TOO_LARGE.text if size > self._importer.value_max else ""
        if size > MEMBERS_MAX:
            return f"a {kind.decode()} has at most {MEMBERS_MAX} members here, not {size}"
        if kind == b"hash" and self._may_fields_expire:
            (names,) = await self._link.ask([(b"HKEYS", key)])
            if isinstance(names, list) and names:
                question = (b"HPTTL", key, b"FIELDS", b"%d" % len(names), *names)
                (times,) = await self._link.ask([question])  # refused where no field can expire
                if isinstance(times, list) and max(times, default=-1) >= 0:
                    return "some of its fields expire, and here only whole keys do"
        return ""

    async def _copy_values(self, kinds: dict[bytes, bytes]) -> None:
        """Read and store the values of keys with these types."""
        importer, commands = self._importer, list[Command]()
        for key, kind in kinds.items():
            _, read, arguments = _TYPES[kind]
            commands += ((read, key, *arguments), (b"PTTL", key))
        wall_ms = importer.wall_ms()
        await self._link.send(commands)
        part, size = ExportPart(), 0
        for key, kind in kinds.items():
            value = await self._link.answer(importer.value_max + MEMBERS_MAX * SCORE_BYTES_MAX)
            left_ms = await self._link.answer()
            if refusal := next((x for x in (value, left_ms) if isinstance(x, SourceRefusal)), None):
                self._leave_out(key, refusal.text)
            elif value in (None, []) or left_ms == _ABSENT:
                importer.done.expired += 1
            else:
                expiry_ms = min(wall_ms + left_ms, WALL_MS_MAX) if left_ms >= 0 else 0
                part.keys.append(prefix_of(self._database) + key)
                part.records.append(record_of(_body_of(kind, value), expiry_ms))
                size += len(part.records[-1])
            if size >= PART_BYTES:
                await importer.write(part, self._retry)
                part, size = ExportPart(), 0
        await importer.write(part, self._retry)

    def _leave_out(self, key: bytes, why: str) -> None:
        self._importer.leave_out(f"{quoted_key(key[:200])} of database {self._database}", why)


def _body_of(kind: bytes, value: Any) -> bytes:
    """Return the value that an answer holds, as nodes store it."""
    if kind == b"string":
        return bytes((BYTES,)) + bytes(value)
    if kind == b"list":
        return body_of_collection(value)
    if kind == b"set":
        return body_of_collection(Set(dict.fromkeys(value)))
    seconds: Sequence[bytes] = value[1::2]
    if kind == b"hash":
        return body_of_collection(Hash(zip(value[::2], seconds, strict=True)))
    return body_of_collection(SortedSet(zip(value[::2], map(float, seconds), strict=True)))


def _required(answer: Any, command: str) -> Any:
    """Return an answer without which the copy cannot go on."""
    if not isinstance(answer, SourceRefusal):
        return answer
    if "NOAUTH" in answer.text:
        raise Unauthorized("Redis needs a password: set REDISCLI_AUTH, or write it into the URL")
    raise (Forbidden if "NOPERM" in answer.text else Unavailable)(f"{command}: {answer.text}")
