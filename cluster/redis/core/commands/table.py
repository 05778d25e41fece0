"""The table of commands that clients may use by Redis's protocol.

`plan_of` tells from it the keys of a command, the scopes that it needs, and its kind. The answers
to COMMAND and the reference of commands come from it, too.

A command on one key has a `function`, which is executed where the key is coordinated. One on
several keys runs that function for each, and joins the answers. The functions of other commands lie
in higher layers, and name their row (`CommandFunctions`): those of ordered databases in
`redis.core.ordered.commands`, and those that the client's own node answers in
`redis.port.handlers`.
"""

import enum
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import itemgetter
from typing import Final, TypeAlias

import attrs

from cluster.core.identity.identity import Scope
from cluster.redis.core.commands import expiry, hashes, lists, scans, strings
from cluster.redis.core.commands import sorted_sets as zsets
from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.bits import bitmaps, fields
from cluster.redis.core.commands.cell import CommandError, integer
from cluster.redis.core.commands.hyperloglog.commands import pfadd, pfcount
from cluster.redis.core.commands.interface import Value
from cluster.redis.core.commands.patterns import EVENT_CHANNELS

KeyFunction: TypeAlias = Callable[[Value, Sequence[bytes]], Answer]
"""Executes a command on one key, given its arguments without the key."""
KeyFinder: TypeAlias = Callable[[Sequence[bytes]], Sequence[bytes]]
"""Returns the keys among the words of a call."""

READS: Final = frozenset((Scope.READ,))
WRITES: Final = frozenset((Scope.WRITE,))
_BOTH: Final = READS | WRITES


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


class Trait(enum.Enum):
    """What nodes have to know of a command beside the flags of Redis."""

    REPLACES = enum.auto()
    """Without options, its kind is `REPLACE`."""
    ANSWERS_VALUE = enum.auto()
    """Its kind is `TAKE`."""
    SHOWS_MISS = enum.auto()
    """Its answer tells whether its key exists, so it counts as a hit or a miss."""
    PICKS = enum.auto()
    """It may pick a member many times, and so make much work out of a small value."""
    PUSHES = enum.auto()
    """Producers add tasks by it. A full ordered database refuses these first."""
    CONSUMES = enum.auto()
    """Workers take tasks by it. A full ordered database lets them go on, and push afterwards."""
    SUBCOMMANDS = enum.auto()
    """Its first argument chooses what it does."""
    CHECKED_EARLY = enum.auto()
    """Its subcommand is checked against its syntax before it is queued or executed."""
    IDEMPOTENT = enum.auto()
    """A second execution stores the same, so it may wait beyond the timeout of its client."""
    DELETES = enum.auto()
    """It deletes its keys whatever they hold."""
    EXPIRES = enum.auto()
    """It changes only the expiry of its key. Its optional arguments are conditions."""
    LISTS_KEYS = enum.auto()
    """Its answer depends on which keys its database has."""
    FLUSHES = enum.auto()
    """It deletes all keys of its database."""
    HAS_SOURCE = enum.auto()
    """Its first argument is the text of a script."""
    PREPARES = enum.auto()
    """Later commands depend on it, so a transaction executes it while its plan is made."""
    GREETS = enum.auto()
    """Libraries send it when they connect, before the commands of their program."""
    NO_AUTH = enum.auto()
    """A client may send it without a valid identity."""
    UNQUEUED = enum.auto()
    """After MULTI it is executed at once, not queued."""
    SUBSCRIBES = enum.auto()
    """It begins or ends subscriptions, and its answers travel among their messages."""
    PUBLISHES = enum.auto()
    """It sends a message to a channel. Like a write, it must not be repeated."""
    SHARDED = enum.auto()
    """Its channels are shard channels."""
    WHILE_SUBSCRIBED = enum.auto()
    """A client that listens to channels by RESP2 may send it, beside those that subscribe."""


@attrs.define
class CommandPlan:
    """The kind of a command, and the scopes that its client needs for its keys and channels."""

    kind: CommandKind
    scopes: frozenset[Scope]
    keys: Sequence[bytes]
    channels: Sequence[bytes] = ()


Planner: TypeAlias = Callable[[Sequence[bytes]], CommandPlan]
"""Returns the plan for the words of a call."""


@attrs.frozen
class RedisCommand:
    """One command.

    Attributes:
        name: in small letters.
        syntax: its arguments, as `HELP` shows them. Those in brackets may be left out. Of those in
            parentheses one has to be chosen.
        arity: number of words, with the name; negative: at least that many.
        summary: what it does, for the docs.
        flags: as Redis names them; `readonly` and `write` decide which permissions it needs.
        traits: see `Trait`.
        group: its group in the docs of Redis.
        function: executes it on one key; None if it concerns no single key.
        first: position of the first key, 0 if there is none.
        last: position of the last key, negative: from the end.
        step: from one key to the next.
        join: how the answers for several keys become one.
        needs_order: whether only ordered databases have it.
        find_keys: for a command whose keys have no fixed positions.
        plan: for a command that needs rights although it is neither `readonly` nor `write`.
        undone_by: for a pop whose element may be redelivered, the command that puts it back.
        word: the name as clients send it.
        is_write: whether it may change keys.
    """

    name: str
    syntax: tuple[str, ...]
    arity: int
    summary: str
    flags: frozenset[str]
    traits: tuple[Trait, ...]
    group: str = ""
    function: KeyFunction | None = None
    first: int = 0
    last: int = 0
    step: int = 0
    join: Join = Join.ONE
    needs_order: bool = False
    find_keys: KeyFinder | None = None
    plan: Planner | None = None
    undone_by: bytes = b""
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

    @property
    def uses_all_keys(self) -> bool:
        """Whether it lists, counts or deletes all keys of a database."""
        return Trait.LISTS_KEYS in self.traits or Trait.FLUSHES in self.traits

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


class CommandFunctions[Function](dict[str, Function]):
    """Functions that the table cannot import, by the names of their commands."""

    def executes(self, name: str) -> Callable[[Function], Function]:
        """Return a decorator that makes a function the one of a command."""

        def add(function: Function) -> Function:
            assert name not in self, f"{name} has two functions"
            self[name] = function
            return function

        return add


def _other(
    usage: str,
    arity: int,
    summary: str,
    flags: str = "fast",
    *traits: Trait,
    plan: Planner | None = None,
) -> RedisCommand:
    """A command without a function; `usage` is its name and its `syntax`."""
    name, *syntax = _ARGUMENT.findall(usage)
    return RedisCommand(
        name, tuple(syntax), arity, summary, frozenset(flags.split()), traits, plan=plan
    )


def _key(
    usage: str,
    arity: int,
    function: KeyFunction,
    summary: str,
    flags: str,
    *traits: Trait,
    undone_by: bytes = b"",
) -> RedisCommand:
    """A command on one key."""
    command = _other(usage, arity, summary, flags, *traits)
    return attrs.evolve(command, function=function, first=1, last=1, step=1, undone_by=undone_by)


def _keys(
    usage: str,
    arity: int,
    function: KeyFunction,
    join: Join,
    summary: str,
    flags: str,
    *traits: Trait,
    step: int = 1,
) -> RedisCommand:
    """A command on each of several keys."""
    command = _key(usage, arity, function, summary, flags, *traits)
    return attrs.evolve(command, last=-1, step=step, join=join)


def _ordered(
    usage: str,
    arity: int,
    keys: int | KeyFinder,
    summary: str,
    flags: str,
    *traits: Trait,
    step: int = 1,
    undone_by: bytes = b"",
) -> RedisCommand:
    """A command of ordered databases; `keys` finds its keys, or is the position of the last one."""
    command = _other(usage, arity, summary, flags, *traits)
    command = attrs.evolve(command, needs_order=True, undone_by=undone_by)
    if isinstance(keys, int):
        return attrs.evolve(command, first=1, last=keys, step=step)
    return attrs.evolve(command, find_keys=keys)


def _counted(at: int, words: Sequence[bytes]) -> Sequence[bytes]:
    """The keys after their number at this position; none if it is wrong, since the call fails."""
    try:
        count = integer(words[at])
    except CommandError:
        return ()
    return words[at + 1 : at + 1 + count] if 0 < count < len(words) - at else ()


def _stored(words: Sequence[bytes]) -> Sequence[bytes]:
    """The keys of `command destination numkeys key [key ...]`."""
    return [words[1], *_counted(2, words)]


def _streams(words: Sequence[bytes]) -> Sequence[bytes]:
    """The first half of the words after the option STREAMS."""
    at = 1
    while at < len(words) and (option := words[at].upper()) != b"STREAMS":
        at += {b"NOACK": 1, b"GROUP": 3}.get(option, 2)  # the option and its arguments
    rest = words[at + 1 :]
    return rest[: len(rest) // 2]


def _watching(words: Sequence[bytes]) -> CommandPlan:
    """Plan WATCH as a read, since the answer to EXEC reveals whether the keys have changed."""
    return CommandPlan(OTHER, READS, words[1:])


def _publishing(words: Sequence[bytes]) -> CommandPlan:
    return CommandPlan(OTHER, WRITES, (), channels=words[1:2])


def _listening(words: Sequence[bytes]) -> CommandPlan:
    channels = [name for name in words[1:] if not name.startswith(EVENT_CHANNELS)]
    return CommandPlan(OTHER, READS, (), channels)


def _counting_listeners(words: Sequence[bytes]) -> CommandPlan:
    channels = words[2:] if words[1].upper() in (b"NUMSUB", b"SHARDNUMSUB") else ()
    return CommandPlan(OTHER, READS, (), channels)


def _writing_by(subcommand: bytes, otherwise: frozenset[Scope] = frozenset()) -> Planner:
    """Return the planner of a command of which one subcommand needs the right to write."""

    def plan(words: Sequence[bytes]) -> CommandPlan:
        return CommandPlan(OTHER, WRITES if words[1].lower() == subcommand else otherwise, ())

    return plan


_ARGUMENT: Final = re.compile(r"\[(?:[^][]|\[[^][]*\])*\]|\([^()]*\)|\S+")
_AFTER_1: Final = partial(_counted, 1)
_AFTER_2: Final = partial(_counted, 2)
_SECOND: Final[KeyFinder] = itemgetter(slice(2, 3))
_GROWS: Final = "write denyoom"
_WAITS: Final = "write blocking"
_MOVES: Final = "write denyoom blocking"
_READ: Final = "readonly fast"
_WRITE: Final = "write denyoom fast"
_ENDS: Final = "write fast"
_FIELDS: Final = "FIELDS numfields field [field ...]"
_TIMES: Final = "EX seconds | PX ms | EXAT time | PXAT time-ms"

_ROWS: Final[Mapping[str, Sequence[RedisCommand]]] = {
    "string": (
        _key("get key", 2, strings.get, "returns a value", _READ, Trait.SHOWS_MISS),
        _key("set key value [NX | XX] [GET] [EX seconds | PX ms | EXAT time | PXAT time-ms | "
             "KEEPTTL]",
             -3, strings.set_, "stores a value, with optional conditions and expiry", _WRITE,
             Trait.REPLACES),
        _key("setnx key value", 3, strings.setnx, "stores a value if the key is absent", _WRITE),
        _key("setex key seconds value",
             4, strings.setex, "stores a value that expires", _WRITE, Trait.REPLACES),
        _key("psetex key milliseconds value",
             4, strings.psetex, "`SETEX` in milliseconds", _WRITE, Trait.REPLACES),
        _key("getset key value",
             3, strings.getset, "stores a value, returns the old one", _WRITE, Trait.ANSWERS_VALUE),
        _key("getdel key",
             2, strings.getdel, "deletes a key, returns its value", _ENDS, Trait.ANSWERS_VALUE,
             Trait.SHOWS_MISS),
        _key("getex key [EX seconds | PX ms | EXAT time | PXAT time-ms | PERSIST]",
             -2, strings.getex, "returns a value and changes its expiry", _ENDS,
             Trait.ANSWERS_VALUE, Trait.SHOWS_MISS),
        _keys("mget key [key ...]",
              -2, strings.get, Join.LIST, "returns several values", _READ),
        _keys("mset key value [key value ...]",
              -3, strings.set_, Join.OK, "stores several values", _WRITE, Trait.REPLACES, step=2),
        _key("strlen key", 2, strings.strlen, "returns a value's length", _READ),
        _key("append key value", 3, strings.append, "appends to a value", _WRITE),
        _key("getrange key start end", 4, strings.getrange, "returns a substring", _READ),
        _key("substr key start end", 4, strings.getrange, "the old name of `GETRANGE`", _READ),
        _key("setrange key offset value",
             4, strings.setrange, "overwrites a part of a value", _WRITE),
        _key("incr key", 2, strings.incr, "adds 1 to an integer", _WRITE),
        _key("decr key", 2, strings.decr, "subtracts 1 from an integer", _WRITE),
        _key("incrby key increment", 3, strings.incrby, "adds to an integer", _WRITE),
        _key("decrby key decrement", 3, strings.decrby, "subtracts from an integer", _WRITE),
        _key("incrbyfloat key increment", 3, strings.incrbyfloat, "adds to a number", _WRITE),
        _ordered("msetnx key value [key value ...]",
                 -3, -1, "stores several values if all keys are absent", _GROWS, step=2),
    ),
    "bitmap": (
        _key("setbit key offset bit", 4, bitmaps.setbit, "sets a bit, returns the old one", _GROWS),
        _key("getbit key offset", 3, bitmaps.getbit, "returns one bit", _READ),
        _key("bitcount key [start end [BYTE | BIT]]",
             -2, bitmaps.bitcount, "counts set bits", "readonly"),
        _key("bitpos key bit [start | start end [BYTE | BIT]]",
             -3, bitmaps.bitpos, "finds the first 0 or 1", "readonly"),
        _key("bitfield key [(GET encoding offset | SET encoding offset number | INCRBY encoding "
             "offset number | OVERFLOW (WRAP | SAT | FAIL)) ...]",
             -2, fields.bitfield, "reads and changes integers within a value", _GROWS),
        _key("bitfield_ro key [GET encoding offset ...]",
             -2, fields.bitfield_ro, "read-only `BITFIELD`", _READ),
        attrs.evolve(_ordered("bitop (AND | OR | XOR | NOT) destination key [key ...]",
                              -4, -1, "stores the result of a bitwise operation", _GROWS),
                     first=2),
    ),
    "generic": (
        _keys("del key [key ...]",
              -2, expiry.delete, Join.SUM, "deletes keys, returns how many existed", _ENDS,
              Trait.IDEMPOTENT, Trait.DELETES),
        _keys("unlink key [key ...]", -2, expiry.delete, Join.SUM, "the same as `DEL`", _ENDS,
              Trait.DELETES),
        _keys("exists key [key ...]",
              -2, expiry.exists, Join.SUM, "counts existing keys", _READ),
        _keys("touch key [key ...]", -2, expiry.exists, Join.SUM, "the same as `EXISTS`", _READ),
        _key("type key", 2, expiry.type_, "returns a value's type", _READ),
        _key("expire key seconds [NX | XX | GT | LT]",
             -3, expiry.expire, "sets the time to live", _ENDS, Trait.IDEMPOTENT, Trait.EXPIRES),
        _key("pexpire key milliseconds [NX | XX | GT | LT]",
             -3, expiry.pexpire, "`EXPIRE` in milliseconds", _ENDS, Trait.EXPIRES),
        _key("expireat key time [NX | XX | GT | LT]",
             -3, expiry.expireat, "sets when a key expires", _ENDS, Trait.EXPIRES),
        _key("pexpireat key time-ms [NX | XX | GT | LT]",
             -3, expiry.pexpireat, "`EXPIREAT` in milliseconds", _ENDS, Trait.EXPIRES),
        _key("persist key", 2, expiry.persist, "removes the expiry", _ENDS, Trait.EXPIRES),
        _key("ttl key", 2, expiry.ttl, "returns the TTL in seconds", _READ),
        _key("pttl key", 2, expiry.pttl, "`TTL` in milliseconds", _READ),
        _key("expiretime key", 2, expiry.expiretime, "returns the expiry time", _READ),
        _key("pexpiretime key", 2, expiry.pexpiretime, "`EXPIRETIME` in milliseconds", _READ),
        _ordered("rename key newkey", 3, 2, "renames a key", "write"),
        _ordered("renamenx key newkey", 3, 2, "renames a key if the new name is unused", _ENDS),
        _ordered("copy source destination [REPLACE]",
                 -3, 2, "copies a key within its database", _GROWS),
        attrs.evolve(_other("object (ENCODING key | REFCOUNT key | IDLETIME key | FREQ key)",
                            -2, "`ENCODING` and `REFCOUNT` of a value", "readonly",
                            Trait.SUBCOMMANDS, Trait.CHECKED_EARLY),
                     find_keys=_SECOND),
        _other("wait numreplicas timeout",
               3, "counts replicas known to have this connection's writes"),
        _other("waitaof numlocal numreplicas timeout",
               4, "waits until this connection's writes are on disk"),
        _other("scan cursor [MATCH pattern] [COUNT count] [TYPE type]",
               -2, "iterates over keys", "readonly", Trait.LISTS_KEYS),
        _other("keys pattern", 2, "lists matching keys", "readonly", Trait.LISTS_KEYS),
        _other("randomkey", 1, "returns a random key", "readonly", Trait.LISTS_KEYS),
    ),
    "list": (
        _key("lpush key element [element ...]",
             -3, lists.lpush, "prepends elements", _WRITE, Trait.PUSHES),
        _key("rpush key element [element ...]",
             -3, lists.rpush, "appends elements", _WRITE, Trait.PUSHES),
        _key("lpushx key element [element ...]",
             -3, lists.lpushx, "the same as `LPUSH`, if the list exists", _WRITE, Trait.PUSHES),
        _key("rpushx key element [element ...]",
             -3, lists.rpushx, "the same as `RPUSH`, if the list exists", _WRITE, Trait.PUSHES),
        _key("lpop key [count]",
             -2, lists.lpop, "pops the first elements", _ENDS, Trait.ANSWERS_VALUE,
             Trait.CONSUMES),
        _key("rpop key [count]",
             -2, lists.rpop, "pops the last elements", _ENDS, Trait.ANSWERS_VALUE, Trait.CONSUMES,
             undone_by=b"rpush"),
        _key("llen key", 2, lists.llen, "counts elements", _READ, Trait.SHOWS_MISS),
        _key("lrange key start stop", 4, lists.lrange, "returns a range of elements", "readonly"),
        _key("lindex key index", 3, lists.lindex, "returns one element", "readonly"),
        _key("lpos key element [RANK rank] [COUNT count] [MAXLEN length]",
             -3, lists.lpos, "finds an element's index", "readonly"),
        _key("lset key index element", 4, lists.lset, "replaces one element", _WRITE),
        _key("linsert key (BEFORE | AFTER) pivot element",
             5, lists.linsert, "adds an element next to another one", _WRITE, Trait.PUSHES),
        _key("lrem key count element",
             4, lists.lrem, "removes equal elements", _ENDS, Trait.CONSUMES),
        _key("ltrim key start stop", 4, lists.ltrim, "trims a list to a range", _ENDS),
        _ordered("lmove source destination (LEFT | RIGHT) (LEFT | RIGHT)",
                 5, 2, "moves an element to another list", _GROWS, Trait.CONSUMES),
        _ordered("rpoplpush source destination",
                 3, 2, "`LMOVE` with `RIGHT LEFT`", _GROWS, Trait.CONSUMES),
        _ordered("lmpop numkeys key [key ...] (LEFT | RIGHT) [COUNT count]",
                 -4, _AFTER_1, "pops from the first non-empty list", "write"),
        _ordered("blpop key [key ...] timeout",
                 -3, -2, "blocking `LPOP`", _WAITS, undone_by=b"lpush"),
        _ordered("brpop key [key ...] timeout",
                 -3, -2, "blocking `RPOP`", _WAITS, undone_by=b"rpush"),
        _ordered("blmove source destination (LEFT | RIGHT) (LEFT | RIGHT) timeout",
                 6, 2, "blocking `LMOVE`", _MOVES, Trait.CONSUMES),
        _ordered("brpoplpush source destination timeout",
                 4, 2, "blocking `RPOPLPUSH`", _MOVES, Trait.CONSUMES),
        _ordered("blmpop timeout numkeys key [key ...] (LEFT | RIGHT) [COUNT count]",
                 -5, _AFTER_2, "blocking `LMPOP`", _WAITS),
    ),
    "hash": (
        _key("hset key field value [field value ...]", -4, hashes.hset, "sets fields", _WRITE,
             Trait.IDEMPOTENT),
        _key("hmset key field value [field value ...]",
             -4, hashes.hmset, "the old name of `HSET`", _WRITE),
        _key("hsetnx key field value", 4, hashes.hsetnx, "sets a field if it is absent", _WRITE),
        _key("hget key field", 3, hashes.hget, "returns a field's value", _READ),
        _key("hmget key field [field ...]",
             -3, hashes.hmget, "returns several fields' values", _READ),
        _key("hgetall key",
             2, hashes.hgetall, "returns all fields and values", "readonly", Trait.SHOWS_MISS),
        _key("hdel key field [field ...]", -3, hashes.hdel, "removes fields", _ENDS,
             Trait.IDEMPOTENT),
        _key("hexists key field", 3, hashes.hexists, "tests whether a field exists", _READ),
        _key("hkeys key", 2, hashes.hkeys, "returns all field names", "readonly", Trait.SHOWS_MISS),
        _key("hvals key",
             2, hashes.hvals, "returns all values", "readonly", Trait.SHOWS_MISS),
        _key("hlen key", 2, hashes.hlen, "counts fields", _READ, Trait.SHOWS_MISS),
        _key("hstrlen key field", 3, hashes.hstrlen, "returns a value's length", _READ),
        _key("hincrby key field increment",
             4, hashes.hincrby, "adds to the integer in a field", _WRITE),
        _key("hincrbyfloat key field increment",
             4, hashes.hincrbyfloat, "adds to the number in a field", _WRITE),
        _key("hrandfield key [count [WITHVALUES]]",
             -2, hashes.hrandfield, "returns random fields", "readonly", Trait.PICKS),
        _key("hscan key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
             -3, scans.hscan, "iterates over fields", "readonly"),
        _key(f"hgetdel key {_FIELDS}",
             -5, hashes.hgetdel, "removes fields, returns their values", _ENDS,
             Trait.ANSWERS_VALUE),
        _ordered(f"hgetex key [{_TIMES} | PERSIST] {_FIELDS}",
                 -5, 1, "returns values and changes their expiry", _ENDS),
        _ordered(f"hsetex key [FNX | FXX] [{_TIMES} | KEEPTTL] FIELDS numfields field value "
                 "[field value ...]",
                 -6, 1, "sets fields, with optional conditions and expiry", _WRITE),
        _ordered(f"hexpire key seconds [NX | XX | GT | LT] {_FIELDS}",
                 -6, 1, "sets the time to live of fields", _ENDS),
        _ordered(f"hpexpire key milliseconds [NX | XX | GT | LT] {_FIELDS}",
                 -6, 1, "`HEXPIRE` in milliseconds", _ENDS),
        _ordered(f"hexpireat key time [NX | XX | GT | LT] {_FIELDS}",
                 -6, 1, "sets when fields expire", _ENDS),
        _ordered(f"hpexpireat key time-ms [NX | XX | GT | LT] {_FIELDS}",
                 -6, 1, "`HEXPIREAT` in milliseconds", _ENDS),
        _ordered(f"hpersist key {_FIELDS}", -5, 1, "removes the expiry of fields", _ENDS),
        _ordered(f"httl key {_FIELDS}", -5, 1, "returns the TTL of fields in seconds", _READ),
        _ordered(f"hpttl key {_FIELDS}", -5, 1, "`HTTL` in milliseconds", _READ),
        _ordered(f"hexpiretime key {_FIELDS}", -5, 1, "returns when fields expire", _READ),
        _ordered(f"hpexpiretime key {_FIELDS}", -5, 1, "`HEXPIRETIME` in milliseconds", _READ),
    ),
    "set": (
        _key("sadd key member [member ...]", -3, hashes.sadd, "adds members", _WRITE,
             Trait.IDEMPOTENT),
        _key("srem key member [member ...]",
             -3, hashes.srem, "removes members", _ENDS, Trait.CONSUMES, Trait.IDEMPOTENT),
        _key("smembers key", 2, hashes.smembers,
             "returns all members", "readonly", Trait.SHOWS_MISS),
        _key("sismember key member", 3, hashes.sismember, "tests for a member", _READ),
        _key("smismember key member [member ...]",
             -3, hashes.smismember, "tests for several members", _READ),
        _key("scard key", 2, hashes.scard, "counts members", _READ, Trait.SHOWS_MISS),
        _key("spop key [count]",
             -2, hashes.spop, "pops random members", _ENDS, Trait.ANSWERS_VALUE),
        _key("srandmember key [count]",
             -2, hashes.srandmember, "returns random members", "readonly", Trait.PICKS),
        _key("sscan key cursor [MATCH pattern] [COUNT count]",
             -3, scans.sscan, "iterates over members", "readonly"),
        _keys("sunion key [key ...]",
              -2, hashes.smembers, Join.UNION, "returns the union", "readonly"),
        _keys("sinter key [key ...]",
              -2, hashes.smembers, Join.INTERSECTION, "returns the intersection", "readonly"),
        _keys("sdiff key [key ...]",
              -2, hashes.smembers, Join.DIFFERENCE, "returns the difference", "readonly"),
        _ordered("smove source destination member", 4, 2, "moves a member to another set", _ENDS,
                 Trait.CONSUMES),
        _ordered("sintercard numkeys key [key ...] [LIMIT limit]",
                 -3, _AFTER_1, "counts the members of `SINTER`", "readonly"),
        _ordered("sunionstore destination key [key ...]",
                 -3, -1, "stores the result of `SUNION`", _GROWS),
        _ordered("sinterstore destination key [key ...]",
                 -3, -1, "stores the result of `SINTER`", _GROWS),
        _ordered("sdiffstore destination key [key ...]",
                 -3, -1, "stores the result of `SDIFF`", _GROWS),
    ),
    "sorted-set": (
        _key("zadd key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
             -4, zsets.zadd, "adds members, or changes their scores", _WRITE, Trait.IDEMPOTENT),
        _key("zincrby key increment member", 4, zsets.zincrby, "adds to a score", _WRITE),
        _key("zrem key member [member ...]",
             -3, zsets.zrem, "removes members", _ENDS, Trait.CONSUMES, Trait.IDEMPOTENT),
        _key("zscore key member", 3, zsets.zscore, "returns a member's score", _READ),
        _key("zmscore key member [member ...]",
             -3, zsets.zmscore, "returns several members' scores", _READ),
        _key("zcard key", 2, zsets.zcard, "counts members", _READ, Trait.SHOWS_MISS),
        _key("zcount key min max", 4, zsets.zcount, "counts members in a score range", _READ),
        _key("zlexcount key min max", 4, zsets.zlexcount, "counts members in a name range", _READ),
        _key("zrank key member [WITHSCORE]", -3, zsets.zrank, "returns a member's rank", _READ),
        _key("zrevrank key member [WITHSCORE]",
             -3, zsets.zrevrank, "`ZRANK` in descending order", _READ),
        _key("zrange key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
             -4, zsets.zrange, "returns members by rank, score or name", "readonly"),
        _key("zrevrange key start stop [WITHSCORES]",
             -4, zsets.zrevrange, "`ZRANGE` with `REV`", "readonly"),
        _key("zrangebyscore key min max [WITHSCORES] [LIMIT offset count]",
             -4, zsets.zrangebyscore, "`ZRANGE` with `BYSCORE`", "readonly"),
        _key("zrevrangebyscore key max min [WITHSCORES] [LIMIT offset count]",
             -4, zsets.zrevrangebyscore, "`ZRANGE` with `BYSCORE REV`", "readonly"),
        _key("zrangebylex key min max [LIMIT offset count]",
             -4, zsets.zrangebylex, "`ZRANGE` with `BYLEX`", "readonly"),
        _key("zrevrangebylex key max min [LIMIT offset count]",
             -4, zsets.zrevrangebylex, "`ZRANGE` with `BYLEX REV`", "readonly"),
        _key("zpopmin key [count]",
             -2, zsets.zpopmin, "pops the lowest-scoring members", _ENDS,
             Trait.ANSWERS_VALUE, Trait.CONSUMES),
        _key("zpopmax key [count]",
             -2, zsets.zpopmax, "pops the highest-scoring members", _ENDS, Trait.ANSWERS_VALUE,
             Trait.CONSUMES),
        _key("zremrangebyrank key start stop",
             4, zsets.zremrangebyrank, "removes members by rank", _ENDS),
        _key("zremrangebyscore key min max", 4, zsets.zremrangebyscore,
             "removes members by score", _ENDS),
        _key("zremrangebylex key min max", 4, zsets.zremrangebylex,
             "removes members by name", _ENDS),
        _key("zrandmember key [count [WITHSCORES]]",
             -2, zsets.zrandmember, "returns random members", "readonly", Trait.PICKS),
        _key("zscan key cursor [MATCH pattern] [COUNT count]",
             -3, scans.zscan, "iterates over members", "readonly"),
        _ordered("zunion numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE (SUM | MIN | MAX)]"
                 " [WITHSCORES]",
                 -3, _AFTER_1, "returns the union", "readonly"),
        _ordered("zinter numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE (SUM | MIN | MAX)]"
                 " [WITHSCORES]",
                 -3, _AFTER_1, "returns the intersection", "readonly"),
        _ordered("zdiff numkeys key [key ...] [WITHSCORES]",
                 -3, _AFTER_1, "returns the difference", "readonly"),
        _ordered("zintercard numkeys key [key ...] [LIMIT limit]",
                 -3, _AFTER_1, "counts the members of `ZINTER`", "readonly"),
        _ordered("zunionstore destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE "
                 "(SUM | MIN | MAX)]",
                 -4, _stored, "stores the result of `ZUNION`", _GROWS),
        _ordered("zinterstore destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE "
                 "(SUM | MIN | MAX)]",
                 -4, _stored, "stores the result of `ZINTER`", _GROWS),
        _ordered("zdiffstore destination numkeys key [key ...]",
                 -4, _stored, "stores the result of `ZDIFF`", _GROWS),
        _ordered("zrangestore destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset"
                 " count]",
                 -5, 2, "stores the result of `ZRANGE`", _GROWS),
        _ordered("zmpop numkeys key [key ...] (MIN | MAX) [COUNT count]",
                 -4, _AFTER_1, "pops from the first non-empty sorted set", "write"),
        _ordered("bzpopmin key [key ...] timeout", -3, -2, "blocking `ZPOPMIN`", _WAITS,
                 undone_by=b"zadd"),
        _ordered("bzpopmax key [key ...] timeout", -3, -2, "blocking `ZPOPMAX`", _WAITS,
                 undone_by=b"zadd"),
        _ordered("bzmpop timeout numkeys key [key ...] (MIN | MAX) [COUNT count]",
                 -5, _AFTER_2, "blocking `ZMPOP`", _WAITS),
    ),
    "hyperloglog": (
        _key("pfadd key [element ...]", -2, pfadd, "adds elements to a HyperLogLog", _WRITE),
        _keys("pfcount key [key ...]",
              -2, pfcount, Join.ESTIMATE, "estimates the number of distinct elements", "readonly"),
        _ordered("pfmerge destination [source ...]",
                 -2, -1, "merges HyperLogLogs", _GROWS),
    ),
    "stream": (
        _ordered("xadd key [NOMKSTREAM] [(MAXLEN | MINID) [= | ~] threshold] (* | id) field value"
                 " [field value ...]",
                 -5, 1, "adds an entry to a stream", _WRITE),
        _ordered("xlen key", 2, 1, "counts entries", _READ),
        _ordered("xrange key start end [COUNT count]",
                 -4, 1, "returns entries between two ids", "readonly"),
        _ordered("xrevrange key end start [COUNT count]",
                 -4, 1, "`XRANGE` in reverse order", "readonly"),
        _ordered("xdel key id [id ...]", -3, 1, "removes entries", _ENDS),
        _ordered("xtrim key (MAXLEN | MINID) [= | ~] threshold [LIMIT count]",
                 -4, 1, "removes the oldest entries", "write"),
        _ordered("xread [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
                 -4, _streams, "reads newer entries; may block", "readonly blocking"),
        _ordered("xgroup (CREATE key group id [MKSTREAM] [ENTRIESREAD count] | DESTROY key group "
                 "| SETID key group id [ENTRIESREAD count] | CREATECONSUMER key group consumer | "
                 "DELCONSUMER key group consumer | RESTORE key [note ...])",
                 -2, _SECOND, "manages consumer groups", "write", Trait.SUBCOMMANDS,
                 Trait.CHECKED_EARLY),
        _ordered("xreadgroup GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key "
                 "[key ...] id [id ...]",
                 -7, _streams, "reads entries as a consumer; may block", _WAITS, Trait.CONSUMES),
        _ordered("xack key group id [id ...]", -4, 1, "acknowledges delivered entries", _ENDS,
                 Trait.IDEMPOTENT),
        _ordered("xpending key group [[IDLE idle-ms] start end count [consumer]]",
                 -3, 1, "lists unacknowledged entries", "readonly"),
        _ordered("xclaim key group consumer idle-ms id [id ...] [IDLE idle-ms] [TIME time-ms] "
                 "[RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
                 -6, 1, "reassigns pending entries", _ENDS, Trait.CONSUMES),
        _ordered("xautoclaim key group consumer idle-ms start [COUNT count] [JUSTID]",
                 -6, 1, "reassigns idle pending entries", _ENDS, Trait.CONSUMES),
        _ordered("xinfo (STREAM key [FULL [COUNT count]] | GROUPS key | CONSUMERS key group)",
                 -2, _SECOND, "describes a stream and its groups", "readonly", Trait.SUBCOMMANDS,
                 Trait.CHECKED_EARLY),
    ),
    "server": (
        _other("dbsize", 1, "counts the database's keys", "readonly", Trait.LISTS_KEYS),
        _other("flushdb [ASYNC | SYNC]", -1, "empties the database", "write",
               Trait.FLUSHES),
        _other("flushall [ASYNC | SYNC]", -1, "empties the port's databases", "write",
               Trait.FLUSHES),
        _other("command [COUNT | LIST | INFO [name ...] | DOCS [name ...] | GETKEYS command [arg "
               "...]]",
               -1, "describes the supported commands", "fast", Trait.SUBCOMMANDS),
        _other("config (GET name [name ...] | SET name value | RESETSTAT)",
               -2, "reads settings; sets only `notify-keyspace-events`", "fast",
               Trait.SUBCOMMANDS, plan=_writing_by(b"resetstat")),
        _other("info [section ...]", -1, "reports version, role, key count, memory and load"),
        attrs.evolve(_other("memory (USAGE key [SAMPLES count])",
                            -2, "reports a key's size in bytes", "readonly", Trait.SUBCOMMANDS),
                     first=2, last=2, step=1),
        _other("slowlog (GET [count] | LEN | RESET)",
               -2, "lists this node's recent slow commands", "fast", Trait.SUBCOMMANDS,
               plan=_writing_by(b"reset", otherwise=READS)),
        _other("sentinel (MASTERS | MASTER name | GET-MASTER-ADDR-BY-NAME name | REPLICAS name | "
               "SENTINELS name)",
               -2, "names this node as the master", "fast", Trait.SUBCOMMANDS),
        _other("role", 1, "always `master`"),
        _other("time", 1, "returns the node's clock time"),
    ),
    "transactions": (
        _other("multi", 1, "begins a transaction", "fast", Trait.UNQUEUED),
        _other("exec", 1, "executes a transaction", "fast", Trait.UNQUEUED),
        _other("discard", 1, "aborts a transaction", "fast", Trait.UNQUEUED),
        _other("watch key [key ...]",
               -2, "aborts the next transaction if these keys change", "fast",
               Trait.UNQUEUED, plan=_watching),
        _other("unwatch", 1, "forgets the watched keys"),
    ),
    "scripting": (
        _other("eval script numkeys [key] [arg ...]",
               -3, "runs a Lua script, limited to one key on the cache port",
               "write movablekeys", Trait.HAS_SOURCE),
        _other("evalsha sha1 numkeys [key] [arg ...]",
               -3, "runs a stored script by its SHA-1", "write movablekeys"),
        _other("eval_ro script numkeys [key] [arg ...]",
               -3, "read-only `EVAL`", "readonly movablekeys", Trait.HAS_SOURCE),
        _other("evalsha_ro sha1 numkeys [key] [arg ...]",
               -3, "read-only `EVALSHA`", "readonly movablekeys"),
        _other("script (LOAD script | EXISTS sha1 [sha1 ...] | FLUSH)",
               -2, "manages the cluster's scripts", "fast",
               Trait.SUBCOMMANDS, Trait.PREPARES, plan=_writing_by(b"flush")),
    ),
    "pubsub": (
        _other("publish channel message",
               3, "sends a message to a channel's subscribers", "fast",
               Trait.PUBLISHES, plan=_publishing),
        _other("subscribe channel [channel ...]",
               -2, "subscribes to channels", "fast", Trait.SUBSCRIBES, plan=_listening),
        _other("unsubscribe [channel ...]", -1, "cancels subscriptions", "fast", Trait.SUBSCRIBES),
        _other("psubscribe pattern [pattern ...]",
               -2, "subscribes to channel patterns", "fast", Trait.SUBSCRIBES,
               plan=_listening),
        _other("punsubscribe [pattern ...]", -1, "cancels subscriptions", "fast", Trait.SUBSCRIBES),
        _other("spublish channel message",
               3, "publishes to a shard channel", "fast",
               Trait.PUBLISHES, Trait.SHARDED, plan=_publishing),
        _other("ssubscribe channel [channel ...]",
               -2, "subscribes to shard channels", "fast", Trait.SUBSCRIBES, Trait.SHARDED,
               plan=_listening),
        _other("sunsubscribe [channel ...]",
               -1, "cancels subscriptions", "fast", Trait.SUBSCRIBES, Trait.SHARDED),
        _other("pubsub (CHANNELS [pattern] | NUMSUB [channel ...] | NUMPAT | SHARDCHANNELS "
               "[pattern] | SHARDNUMSUB [channel ...])",
               -2, "reports subscriptions across all nodes", "fast", Trait.SUBCOMMANDS,
               plan=_counting_listeners),
    ),
    "connection": (
        _other("ping [message]", -1, "tests the connection", "fast", Trait.WHILE_SUBSCRIBED),
        _other("echo message", 2, "returns its argument"),
        _other("hello [version [AUTH username password] [SETNAME name]]",
               -1, "selects the protocol version; may authenticate", "fast", Trait.NO_AUTH,
               Trait.GREETS),
        _other("auth [username] password", -2, "authenticates", "fast", Trait.NO_AUTH,
               Trait.GREETS),
        _other("select index", 2, "selects a database: 0 to 15, or up to 31 on the cache port",
               "fast", Trait.PREPARES, Trait.GREETS),
        _other("client (ID | INFO | LIST [...] | KILL ... | GETNAME | SETNAME name | SETINFO key "
               "val | NO-EVICT ON)",
               -2, "inspects and manages connections", "fast", Trait.SUBCOMMANDS,
               Trait.GREETS),
        _other("readonly", 1, "enables reads from the local replica", "fast",
               Trait.GREETS),
        _other("readwrite", 1, "cancels `READONLY`"),
        _other("reset", 1, "resets the connection state", "fast",
               Trait.NO_AUTH, Trait.UNQUEUED, Trait.WHILE_SUBSCRIBED),
        _other("quit", -1, "closes the connection", "fast",
               Trait.NO_AUTH, Trait.UNQUEUED, Trait.WHILE_SUBSCRIBED),
    ),
}  # fmt: skip
"""The commands of each group."""
_ALL: Final = [attrs.evolve(row, group=group) for group, rows in _ROWS.items() for row in rows]

COMMANDS: Final[Mapping[str, RedisCommand]] = {each.name: each for each in _ALL}

FUNCTIONS: Final[Mapping[bytes, KeyFunction]] = {
    each.word: each.function for each in _ALL if each.function is not None
}
"""The functions that execute commands on a key, by the `word` of the command."""

_ORDERED: Final = "an ordered database: connect to the port of --resp-ordered"
SEVERAL_KEYS: Final = f"one step over several keys needs {_ORDERED}"
NEEDS_ORDER: Final = f"ERR '{{}}' needs {_ORDERED}"
"""The answer to a command with `needs_order` in another database, given its name."""

_KINDS: Final[Mapping[bytes, CommandKind]] = {
    **{each.word: STEP for each in _ALL if each.is_write},
    **{each.word: READ for each in _ALL if "readonly" in each.flags},
    **{each.word: SCRIPT for each in _ALL if "movablekeys" in each.flags},
    **{each.word: REPLACE for each in _ALL if Trait.REPLACES in each.traits},
    **{each.word: TAKE for each in _ALL if Trait.ANSWERS_VALUE in each.traits},
}


def words_with(trait: Trait) -> frozenset[bytes]:
    """The `word` of each command that has a trait."""
    return frozenset(each.word for each in _ALL if trait in each.traits)


def names_with(trait: Trait) -> frozenset[str]:
    """The `name` of each command that has a trait."""
    return frozenset(each.name for each in _ALL if trait in each.traits)


def is_plain_write(command: RedisCommand, words: Sequence[bytes]) -> bool:
    """Whether a command only replaces, deletes or expires whole keys, without a condition."""
    if command.name == "set":
        return not words[3:] or (expiry.expiry_option(words[3].upper()) and not words[5:])
    if Trait.EXPIRES in command.traits:
        return len(words) == abs(command.arity)
    return Trait.REPLACES in command.traits or Trait.DELETES in command.traits


def plan_of(command: RedisCommand, words: Sequence[bytes]) -> CommandPlan:
    """The plan of a command that has enough words. Its keys lack the prefix of their database."""
    kind = kind_of(command.word, words, options_at=3)
    if kind is SCRIPT:
        return CommandPlan(kind, _BOTH if command.is_write else READS, _counted(2, words))
    if kind is not OTHER:
        keys = command.keys_of(words)
        if kind is READ:
            return CommandPlan(kind, READS, keys)
        is_blind_write = kind is REPLACE or not keys
        return CommandPlan(kind, WRITES if is_blind_write else _BOTH, keys)
    return CommandPlan(kind, frozenset(), ()) if command.plan is None else command.plan(words)


def kind_of(word: bytes, words: Sequence[bytes] = (), options_at: int = 2) -> CommandKind:
    """The kind of a call, given its command's `word`.

    Only that of SET depends on its options, which begin at `words[options_at]`. The default fits a
    call without its key.
    """
    if word != b"set" or len(words) <= options_at:
        return _KINDS.get(word, OTHER)
    options = {*map(bytes.upper, words[options_at:])}
    if b"GET" in options:
        return TAKE
    return STEP if options & {b"NX", b"XX", b"KEEPTTL"} else REPLACE
