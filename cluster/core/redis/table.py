"""The table of commands that clients may use by Redis's protocol.

`plan_of` tells from it the keys of a command, the scopes that it needs, and its kind. The answers
to COMMAND and the table in docs/redis.md come from it, too.

A command on one key has a `function`, which is executed where the key is coordinated. One on
several keys runs that function for each, and joins the answers. Those that only ordered databases
have are executed by `core.ordered.commands`. All others are answered by the node that the client is
connected to.
"""

import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import itemgetter
from typing import Final, TypeAlias

import attrs

from cluster.core.identity.identity import Scope
from cluster.core.redis import expiry, hashes, lists, scans, strings
from cluster.core.redis import sorted_sets as zsets
from cluster.core.redis.answers import Answer
from cluster.core.redis.cell import CommandError, integer
from cluster.core.redis.hyperloglog.commands import pfadd, pfcount
from cluster.core.redis.interface import Value

KeyFunction: TypeAlias = Callable[[Value, Sequence[bytes]], Answer]
"""Executes a command on one key, given its arguments without the key."""
KeyFinder: TypeAlias = Callable[[Sequence[bytes]], Sequence[bytes]]
"""Returns the keys among the words of a call."""


class Join(enum.Enum):
    """How the answers for several keys become one."""

    ONE = "one"
    """There is one key."""
    SUM = "sum"
    LIST = "list"
    OK = "ok"
    """OK if all succeed."""
    UNION = "union"
    INTERSECTION = "intersection"
    DIFFERENCE = "difference"
    """The members of the first set that are in none of the others."""
    SKETCH = "sketch"
    """The union of the HyperLogLogs that are the values of the keys."""
    ESTIMATE = "estimate"
    """The number of elements in that union."""


JOINS_OF_SKETCHES: Final = Join.SKETCH, Join.ESTIMATE


class CommandKind(enum.Enum):
    """What a command does with keys."""

    READ = enum.auto()
    REPLACE = enum.auto()
    """It stores a value whatever the key holds, so a plain write can do it."""
    STEP = enum.auto()
    """It changes a key depending on its value, so it needs a step in the key's order."""
    TAKE = enum.auto()
    """A step that may answer with the value: that may be large, and cannot be made again."""
    SCRIPT = enum.auto()
    OTHER = enum.auto()


READ, REPLACE, STEP, TAKE, SCRIPT, OTHER = CommandKind


@attrs.define
class CommandPlan:
    """The kind of a command, and the scopes that its client needs for its keys and channels."""

    kind: CommandKind
    scopes: frozenset[Scope]
    keys: Sequence[bytes]
    channels: Sequence[bytes] = ()


@attrs.frozen
class RedisCommand:
    """One command.

    Attributes:
        name: in small letters.
        arity: number of words, with the name; negative: at least that many.
        group: its group in the docs of Redis.
        summary: what it does, for the docs.
        flags: as Redis names them; `readonly` and `write` decide which permissions it needs.
        function: executes it on one key; None if it concerns no single key.
        first: position of the first key, 0 if there is none.
        last: position of the last key, negative: from the end.
        step: from one key to the next.
        join: how the answers for several keys become one.
        needs_order: whether only ordered databases have it.
        find_keys: for a command whose keys have no fixed positions.
        word: the name as clients send it.
        is_write: whether it may change keys.
    """

    name: str
    arity: int
    group: str
    summary: str
    flags: frozenset[str] = frozenset()
    function: KeyFunction | None = None
    first: int = 0
    last: int = 0
    step: int = 0
    join: Join = Join.ONE
    needs_order: bool = False
    find_keys: KeyFinder | None = None
    word: bytes = attrs.field(init=False)
    is_write: bool = attrs.field(init=False)

    @word.default
    def _encoded(self) -> bytes:
        return self.name.encode()

    @is_write.default
    def _writes(self) -> bool:
        return "write" in self.flags

    def takes(self, words: int) -> bool:
        """Whether it may have this many words, with its name."""
        if self.step > 1 and words % self.step != self.first % self.step:
            return False  # a key without its value
        return words == self.arity if self.arity >= 0 else words >= -self.arity

    def has_arity(self, words: int) -> bool:
        """Whether this many words fit its arity; Redis finds a key without a value only later."""
        return self.takes(words) or 0 < -self.arity <= words

    def keys_of(self, words: Sequence[bytes]) -> Sequence[bytes]:
        """The keys among the words of a call."""
        if self.find_keys is not None:
            return self.find_keys(words)
        return words[self.first : self.last + 1 or None : self.step] if self.first else ()

    def calls_of(self, words: Sequence[bytes]) -> Iterator[tuple[bytes, list[bytes]]]:
        """Each key of a command that has a `function`, with the call on that key."""
        size = self.step if self.last < 0 else len(words)
        word = b"get" if self.join in JOINS_OF_SKETCHES else self.word
        for at in range(1, len(words), size):
            yield words[at], [word, *words[at + 1 : at + size]]


def _key(
    name: str, arity: int, group: str, function: KeyFunction, summary: str, flags: str
) -> RedisCommand:
    return RedisCommand(name, arity, group, summary, frozenset(flags.split()), function, 1, 1, 1)


def _keys(
    name: str,
    arity: int,
    function: KeyFunction,
    join: Join,
    summary: str,
    flags: str,
    step: int = 1,
) -> RedisCommand:
    group = {"m": "string", "p": "hyperloglog", "s": "set"}.get(name[0], "generic")
    flags_of = frozenset(flags.split())
    return RedisCommand(name, arity, group, summary, flags_of, function, 1, -1, step, join)


def _other(name: str, arity: int, group: str, summary: str, flags: str = "fast") -> RedisCommand:
    return RedisCommand(name, arity, group, summary, frozenset(flags.split()))


def _ordered(
    name: str, arity: int, group: str, keys: int | KeyFinder, summary: str, flags: str
) -> RedisCommand:
    """A command of ordered databases; `keys` finds its keys, or is the position of the last one."""
    command = attrs.evolve(_other(name, arity, group, summary, flags), needs_order=True)
    if isinstance(keys, int):
        return attrs.evolve(command, first=1, last=keys, step=2 if name == "msetnx" else 1)
    return attrs.evolve(command, find_keys=keys)


def _counted(at: int, words: Sequence[bytes]) -> Sequence[bytes]:
    """The keys after their number at this position; none if it is wrong, since the call fails."""
    try:
        count = integer(words[at])
    except CommandError:
        return ()
    return words[at + 1 : at + 1 + count] if 0 < count < len(words) - at else ()


def _stored(words: Sequence[bytes]) -> Sequence[bytes]:
    return [words[1], *_counted(2, words)]


def _streams(words: Sequence[bytes]) -> Sequence[bytes]:
    """The first half of the words after the option STREAMS."""
    at = 1
    while at < len(words) and (option := words[at].upper()) != b"STREAMS":
        at += {b"NOACK": 1, b"GROUP": 3}.get(option, 2)
    rest = words[at + 1 :]
    return rest[: len(rest) // 2]


_AFTER_1: Final = partial(_counted, 1)
_AFTER_2: Final = partial(_counted, 2)
_SECOND: Final[KeyFinder] = itemgetter(slice(2, 3))
_GROWS: Final = "write denyoom"
_WAITS: Final = "write blocking"
_MOVES: Final = "write denyoom blocking"
_READ: Final = "readonly fast"
_WRITE: Final = "write denyoom fast"
_ENDS: Final = "write fast"
_ZSET: Final = "sorted-set"

_ALL: Final = (
    _key("get", 2, "string", strings.get, "the value", _READ),
    _key(
        "set", -3, "string", strings.set_, "stores a value, on conditions, with an expiry", _WRITE
    ),
    _key("setnx", 3, "string", strings.setnx, "stores a value if the key is absent", _WRITE),
    _key("setex", 4, "string", strings.setex, "stores a value that expires", _WRITE),
    _key("psetex", 4, "string", strings.psetex, "the same, in milliseconds", _WRITE),
    _key("getset", 3, "string", strings.getset, "stores a value, returns the old one", _WRITE),
    _key("getdel", 2, "string", strings.getdel, "deletes a key, returns its value", _ENDS),
    _key("getex", -2, "string", strings.getex, "the value; sets or removes its expiry", _ENDS),
    _keys("mget", -2, strings.get, Join.LIST, "the values of several keys", _READ),
    _keys("mset", -3, strings.set_, Join.OK, "stores several values", _WRITE, step=2),
    _key("strlen", 2, "string", strings.strlen, "the length of a value", _READ),
    _key("append", 3, "string", strings.append, "appends to a value", _WRITE),
    _key("getrange", 4, "string", strings.getrange, "a part of a value", _READ),
    _key("substr", 4, "string", strings.getrange, "the old name of `GETRANGE`", _READ),
    _key("setrange", 4, "string", strings.setrange, "overwrites a part of a value", _WRITE),
    _key("incr", 2, "string", strings.incr, "adds 1 to an integer", _WRITE),
    _key("decr", 2, "string", strings.decr, "subtracts 1 from an integer", _WRITE),
    _key("incrby", 3, "string", strings.incrby, "adds to an integer", _WRITE),
    _key("decrby", 3, "string", strings.decrby, "subtracts from an integer", _WRITE),
    _key("incrbyfloat", 3, "string", strings.incrbyfloat, "adds to a number", _WRITE),
    _keys("del", -2, expiry.delete, Join.SUM, "deletes keys, returns how many existed", _ENDS),
    _keys("unlink", -2, expiry.delete, Join.SUM, "the same as `DEL`", _ENDS),
    _keys("exists", -2, expiry.exists, Join.SUM, "how many of the keys exist", _READ),
    _keys("touch", -2, expiry.exists, Join.SUM, "the same as `EXISTS`", _READ),
    _key("type", 2, "generic", expiry.type_, "the type of a value", _READ),
    _key("expire", -3, "generic", expiry.expire, "sets the time to live", _ENDS),
    _key("pexpire", -3, "generic", expiry.pexpire, "the same, in milliseconds", _ENDS),
    _key("expireat", -3, "generic", expiry.expireat, "sets when a key expires", _ENDS),
    _key("pexpireat", -3, "generic", expiry.pexpireat, "the same, in milliseconds", _ENDS),
    _key("persist", 2, "generic", expiry.persist, "removes the expiry", _ENDS),
    _key("ttl", 2, "generic", expiry.ttl, "the time to live in seconds", _READ),
    _key("pttl", 2, "generic", expiry.pttl, "the same, in milliseconds", _READ),
    _key("expiretime", 2, "generic", expiry.expiretime, "when a key expires", _READ),
    _key("pexpiretime", 2, "generic", expiry.pexpiretime, "the same, in milliseconds", _READ),
    _key("lpush", -3, "list", lists.lpush, "adds elements in front", _WRITE),
    _key("rpush", -3, "list", lists.rpush, "adds elements at the end", _WRITE),
    _key("lpushx", -3, "list", lists.lpushx, "the same as `LPUSH`, if the list exists", _WRITE),
    _key("rpushx", -3, "list", lists.rpushx, "the same as `RPUSH`, if the list exists", _WRITE),
    _key("lpop", -2, "list", lists.lpop, "takes the first elements", _ENDS),
    _key("rpop", -2, "list", lists.rpop, "takes the last elements", _ENDS),
    _key("llen", 2, "list", lists.llen, "how many elements there are", _READ),
    _key("lrange", 4, "list", lists.lrange, "a part of the elements", "readonly"),
    _key("lindex", 3, "list", lists.lindex, "one element", "readonly"),
    _key("lpos", -3, "list", lists.lpos, "where an element is", "readonly"),
    _key("lset", 4, "list", lists.lset, "replaces one element", _WRITE),
    _key("linsert", 5, "list", lists.linsert, "adds an element next to another one", _WRITE),
    _key("lrem", 4, "list", lists.lrem, "removes equal elements", _ENDS),
    _key("ltrim", 4, "list", lists.ltrim, "keeps a part of the elements", _ENDS),
    _key("hset", -4, "hash", hashes.hset, "sets fields", _WRITE),
    _key("hmset", -4, "hash", hashes.hmset, "the old name of `HSET`", _WRITE),
    _key("hsetnx", 4, "hash", hashes.hsetnx, "sets a field if it is absent", _WRITE),
    _key("hget", 3, "hash", hashes.hget, "the value of a field", _READ),
    _key("hmget", -3, "hash", hashes.hmget, "the values of several fields", _READ),
    _key("hgetall", 2, "hash", hashes.hgetall, "all fields with their values", "readonly"),
    _key("hdel", -3, "hash", hashes.hdel, "removes fields", _ENDS),
    _key("hexists", 3, "hash", hashes.hexists, "whether a field exists", _READ),
    _key("hkeys", 2, "hash", hashes.hkeys, "the names of all fields", "readonly"),
    _key("hvals", 2, "hash", hashes.hvals, "the values of all fields", "readonly"),
    _key("hlen", 2, "hash", hashes.hlen, "how many fields there are", _READ),
    _key("hstrlen", 3, "hash", hashes.hstrlen, "the length of a value", _READ),
    _key("hincrby", 4, "hash", hashes.hincrby, "adds to the integer in a field", _WRITE),
    _key("hincrbyfloat", 4, "hash", hashes.hincrbyfloat, "adds to the number in a field", _WRITE),
    _key("hrandfield", -2, "hash", hashes.hrandfield, "fields picked by chance", "readonly"),
    _key("hscan", -3, "hash", scans.hscan, "fields that match a pattern", "readonly"),
    _key("sadd", -3, "set", hashes.sadd, "adds members", _WRITE),
    _key("srem", -3, "set", hashes.srem, "removes members", _ENDS),
    _key("smembers", 2, "set", hashes.smembers, "all members", "readonly"),
    _key("sismember", 3, "set", hashes.sismember, "whether it has a member", _READ),
    _key("smismember", -3, "set", hashes.smismember, "the same for several members", _READ),
    _key("scard", 2, "set", hashes.scard, "how many members there are", _READ),
    _key("spop", -2, "set", hashes.spop, "takes members by chance", _ENDS),
    _key("srandmember", -2, "set", hashes.srandmember, "members picked by chance", "readonly"),
    _key("sscan", -3, "set", scans.sscan, "members that match a pattern", "readonly"),
    _keys("sunion", -2, hashes.smembers, Join.UNION, "the members of any of the sets", "readonly"),
    _keys("sinter", -2, hashes.smembers, Join.INTERSECTION, "those of all sets", "readonly"),
    _keys("sdiff", -2, hashes.smembers, Join.DIFFERENCE, "those of the first set only", "readonly"),
    _key("zadd", -4, _ZSET, zsets.zadd, "adds members, or changes their scores", _WRITE),
    _key("zincrby", 4, _ZSET, zsets.zincrby, "adds to a score", _WRITE),
    _key("zrem", -3, _ZSET, zsets.zrem, "removes members", _ENDS),
    _key("zscore", 3, _ZSET, zsets.zscore, "the score of a member", _READ),
    _key("zmscore", -3, _ZSET, zsets.zmscore, "the scores of several members", _READ),
    _key("zcard", 2, _ZSET, zsets.zcard, "how many members there are", _READ),
    _key("zcount", 4, _ZSET, zsets.zcount, "how many have a score in a range", _READ),
    _key("zlexcount", 4, _ZSET, zsets.zlexcount, "how many have a name in a range", _READ),
    _key("zrank", -3, _ZSET, zsets.zrank, "the place of a member", _READ),
    _key("zrevrank", -3, _ZSET, zsets.zrevrank, "the same, from the highest score", _READ),
    _key("zrange", -4, _ZSET, zsets.zrange, "members by place, score or name", "readonly"),
    _key("zrevrange", -4, _ZSET, zsets.zrevrange, "`ZRANGE` with `REV`", "readonly"),
    _key("zrangebyscore", -4, _ZSET, zsets.zrangebyscore, "`ZRANGE` with `BYSCORE`", "readonly"),
    _key("zrevrangebyscore", -4, _ZSET, zsets.zrevrangebyscore, "with `REV`, too", "readonly"),
    _key("zrangebylex", -4, _ZSET, zsets.zrangebylex, "`ZRANGE` with `BYLEX`", "readonly"),
    _key("zpopmin", -2, _ZSET, zsets.zpopmin, "takes the members with the lowest scores", _ENDS),
    _key("zpopmax", -2, _ZSET, zsets.zpopmax, "takes those with the highest scores", _ENDS),
    _key("zremrangebyrank", 4, _ZSET, zsets.zremrangebyrank, "removes members by place", _ENDS),
    _key("zremrangebyscore", 4, _ZSET, zsets.zremrangebyscore, "by score", _ENDS),
    _key("zremrangebylex", 4, _ZSET, zsets.zremrangebylex, "by name", _ENDS),
    _key("zrandmember", -2, _ZSET, zsets.zrandmember, "members picked by chance", "readonly"),
    _key("zscan", -3, _ZSET, scans.zscan, "members that match a pattern", "readonly"),
    _key("pfadd", -2, "hyperloglog", pfadd, "adds elements to a HyperLogLog", _WRITE),
    _keys("pfcount", -2, pfcount, Join.ESTIMATE, "about how many are distinct", "readonly"),
    _ordered("pfmerge", -2, "hyperloglog", -1, "adds the elements of other keys", _GROWS),
    _ordered("rename", 3, "generic", 2, "gives a key another name", "write"),
    _ordered("renamenx", 3, "generic", 2, "the same, if no key has that name", _ENDS),
    _ordered("copy", -3, "generic", 2, "copies a key within its database", _GROWS),
    _ordered("msetnx", -3, "string", -1, "stores several values if all keys are absent", _GROWS),
    _ordered("lmove", 5, "list", 2, "moves an element to another list", _GROWS),
    _ordered("rpoplpush", 3, "list", 2, "`LMOVE` with `RIGHT LEFT`", _GROWS),
    _ordered("lmpop", -4, "list", _AFTER_1, "takes from the first list that exists", "write"),
    _ordered("blpop", -3, "list", -2, "takes a first element, or waits for one", _WAITS),
    _ordered("brpop", -3, "list", -2, "takes a last element, or waits for one", _WAITS),
    _ordered("blmove", 6, "list", 2, "`LMOVE` that waits", _MOVES),
    _ordered("brpoplpush", 4, "list", 2, "`RPOPLPUSH` that waits", _MOVES),
    _ordered("blmpop", -5, "list", _AFTER_2, "`LMPOP` that waits", _WAITS),
    _ordered("smove", 4, "set", 2, "moves a member to another set", _ENDS),
    _ordered("sintercard", -3, "set", _AFTER_1, "counts the members of `SINTER`", "readonly"),
    _ordered("sunionstore", -3, "set", -1, "stores the result of `SUNION`", _GROWS),
    _ordered("sinterstore", -3, "set", -1, "stores the result of `SINTER`", _GROWS),
    _ordered("sdiffstore", -3, "set", -1, "stores the result of `SDIFF`", _GROWS),
    _ordered("zunion", -3, _ZSET, _AFTER_1, "the members of any of the sorted sets", "readonly"),
    _ordered("zinter", -3, _ZSET, _AFTER_1, "those of all sorted sets", "readonly"),
    _ordered("zdiff", -3, _ZSET, _AFTER_1, "those of the first sorted set only", "readonly"),
    _ordered("zintercard", -3, _ZSET, _AFTER_1, "counts the members of `ZINTER`", "readonly"),
    _ordered("zunionstore", -4, _ZSET, _stored, "stores the result of `ZUNION`", _GROWS),
    _ordered("zinterstore", -4, _ZSET, _stored, "stores the result of `ZINTER`", _GROWS),
    _ordered("zdiffstore", -4, _ZSET, _stored, "stores the result of `ZDIFF`", _GROWS),
    _ordered("zrangestore", -5, _ZSET, 2, "stores the result of `ZRANGE`", _GROWS),
    _ordered("zmpop", -4, _ZSET, _AFTER_1, "takes from the first sorted set that exists", "write"),
    _ordered("bzpopmin", -3, _ZSET, -2, "`ZPOPMIN` that waits", _WAITS),
    _ordered("bzpopmax", -3, _ZSET, -2, "`ZPOPMAX` that waits", _WAITS),
    _ordered("bzmpop", -5, _ZSET, _AFTER_2, "`ZMPOP` that waits", _WAITS),
    _ordered("xadd", -5, "stream", 1, "adds an entry to a stream", _WRITE),
    _ordered("xlen", 2, "stream", 1, "how many entries there are", _READ),
    _ordered("xrange", -4, "stream", 1, "the entries between two ids", "readonly"),
    _ordered("xrevrange", -4, "stream", 1, "the same, the newest first", "readonly"),
    _ordered("xdel", -3, "stream", 1, "removes entries", _ENDS),
    _ordered("xtrim", -4, "stream", 1, "removes the oldest entries", "write"),
    _ordered("xread", -4, "stream", _streams, "newer entries; may wait", "readonly blocking"),
    _ordered("xgroup", -2, "stream", _SECOND, "manages consumer groups", "write"),
    _ordered("xreadgroup", -7, "stream", _streams, "entries for a consumer; may wait", _WAITS),
    _ordered("xack", -4, "stream", 1, "acknowledges delivered entries", _ENDS),
    _ordered("xpending", -3, "stream", 1, "those that are not acknowledged", "readonly"),
    _ordered("xclaim", -6, "stream", 1, "gives these to another consumer", _ENDS),
    _ordered("xautoclaim", -6, "stream", 1, "the same for all that have waited long", _ENDS),
    _ordered("xinfo", -2, "stream", _SECOND, "describes a stream and its groups", "readonly"),
    _other("scan", -2, "generic", "some keys, page by page", "readonly"),
    _other("keys", 2, "generic", "all keys that match a pattern", "readonly"),
    _other("randomkey", 1, "generic", "one of the keys", "readonly"),
    _other("dbsize", 1, "server", "how many keys the database has", "readonly"),
    _other("flushdb", -1, "server", "deletes all keys of the database", "write"),
    _other("flushall", -1, "server", "deletes all keys of all databases", "write"),
    _other("multi", 1, "transactions", "begins a transaction"),
    _other("exec", 1, "transactions", "executes it"),
    _other("discard", 1, "transactions", "ends it without executing it"),
    _other("watch", -2, "transactions", "lets the next one run only if these keys stay unchanged"),
    _other("unwatch", 1, "transactions", "forgets the watched keys"),
    _other("eval", -3, "scripting", "runs a script that uses one key", "write movablekeys"),
    _other("evalsha", -3, "scripting", "the same, by the name of the script", "write movablekeys"),
    _other("eval_ro", -3, "scripting", "runs a script that only reads", "readonly movablekeys"),
    _other("evalsha_ro", -3, "scripting", "the same, by its name", "readonly movablekeys"),
    _other("script", -2, "scripting", "`LOAD`, `EXISTS` and `FLUSH`: the scripts of the cluster"),
    _other("publish", 3, "pubsub", "sends a message to all clients that listen to a channel"),
    _other("subscribe", -2, "pubsub", "listens to channels"),
    _other("unsubscribe", -1, "pubsub", "ends that"),
    _other("psubscribe", -2, "pubsub", "listens to all channels that match a pattern"),
    _other("punsubscribe", -1, "pubsub", "ends that"),
    _other("pubsub", -2, "pubsub", "the channels that clients of all nodes listen to"),
    _other("ping", -1, "connection", "answers"),
    _other("echo", 2, "connection", "answers with its argument"),
    _other("hello", -1, "connection", "chooses the version of the protocol; may authenticate"),
    _other("auth", -2, "connection", "authenticates"),
    _other("select", 2, "connection", "chooses one of 16 databases"),
    _other("client", -2, "connection", "names this connection, and tells about it"),
    _other("readonly", 1, "connection", "lets the node answer reads from its own copy"),
    _other("readwrite", 1, "connection", "ends that"),
    _other("reset", 1, "connection", "makes the connection as new"),
    _other("quit", -1, "connection", "closes the connection"),
    _other("command", -1, "server", "the commands of this table"),
    _other("config", -2, "server", "`GET` answers what benchmarks and libraries ask for"),
    _other("info", -1, "server", "version, role, number of keys, memory and load"),
    attrs.evolve(
        _other("memory", -2, "server", "`USAGE`: the bytes of a key", "readonly"),
        first=2,
        last=2,
        step=1,
    ),
    _other("slowlog", -2, "server", "the latest slow commands at this node"),
    _other("sentinel", -2, "server", "names this node as the master"),
    _other("role", 1, "server", "always `master`"),
    _other("time", 1, "server", "the wall clock of the node"),
)

COMMANDS: Final[Mapping[str, RedisCommand]] = {each.name: each for each in _ALL}

FUNCTIONS: Final[Mapping[bytes, KeyFunction]] = {
    each.word: each.function for each in _ALL if each.function is not None
}
"""The functions that execute commands on a key, by the `word` of the command."""

_ORDERED: Final = (
    "an ordered database, 16 to 31: use redis://HOST:PORT/16, or the port of --resp-ordered"
)
SEVERAL_KEYS: Final = f"one step over several keys needs {_ORDERED}"
NEEDS_ORDER: Final = f"ERR '{{}}' needs {_ORDERED}"
"""The answer to a command with `needs_order` in another database, given its name."""

READS: Final = frozenset((Scope.READ,))
WRITES: Final = frozenset((Scope.WRITE,))
_BOTH: Final = READS | WRITES
_RESETS: Final = {"config": b"resetstat", "script": b"flush", "slowlog": b"reset"}
_KINDS: Final[Mapping[bytes, CommandKind]] = {
    **{each.word: STEP for each in _ALL if each.is_write},
    **{each.word: READ for each in _ALL if "readonly" in each.flags},
    **{each.word: SCRIPT for each in _ALL if "movablekeys" in each.flags},
    **dict.fromkeys(b"mset psetex set setex".split(), REPLACE),
    **dict.fromkeys(b"getdel getex getset lpop rpop spop zpopmax zpopmin".split(), TAKE),
}


def plan_of(command: RedisCommand, words: Sequence[bytes]) -> CommandPlan:
    """The plan of a command that has enough words. Its keys lack the prefix of their database."""
    kind, name = kind_of(command.word, words, 3), command.name
    if kind is SCRIPT:
        return CommandPlan(kind, _BOTH if command.is_write else READS, _counted(2, words))
    if kind is not OTHER:
        keys = command.keys_of(words)
        is_blind = kind is REPLACE or not keys
        return CommandPlan(kind, READS if kind is READ else WRITES if is_blind else _BOTH, keys)
    if name == "watch":  # the answer to EXEC reveals whether the keys have changed
        return CommandPlan(kind, READS, words[1:])
    if name == "publish":
        return CommandPlan(kind, WRITES, (), words[1:2])
    if name in ("psubscribe", "subscribe"):
        return CommandPlan(kind, READS, (), words[1:])
    if name == "pubsub":
        return CommandPlan(kind, READS, (), words[2:] if words[1].upper() == b"NUMSUB" else ())
    if name in _RESETS and words[1].lower() == _RESETS[name]:
        return CommandPlan(kind, WRITES, ())
    return CommandPlan(kind, READS if name == "slowlog" else frozenset(), ())


def kind_of(word: bytes, words: Sequence[bytes] = (), options_at: int = 2) -> CommandKind:
    """The kind in a plan, given a command's `word`; by default, `words` is a call without a key."""
    if word != b"set" or len(words) <= options_at:
        return _KINDS.get(word, OTHER)
    options = {*map(bytes.upper, words[options_at:])}
    return TAKE if b"GET" in options else STEP if options & {b"NX", b"XX", b"KEEPTTL"} else REPLACE
