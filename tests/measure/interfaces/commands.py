"""The rows for Redis commands, and the data on which they run.

A row is a line of commands. `;` separates the commands of one call. `|` separates the steps of a
row that adds items and then removes them: each step is repeated, and has a result of its own.
`PIPELINE` sends a batch of the command that follows it at once.

| word | stands for |
|---|---|
| `@t`, `@h`, `@s`, `@z`, `@l`, `@x` | a string, hash, set, sorted set, list or stream |
| `@a`, `@few`, `@p` | a sorted set with equal scores, a set of one batch, a HyperLogLog |
| `@keys` | nothing, but the database has as many further keys as a collection has items |
| `$one`, `$[one`, `$mid` | the member in the middle, the same as a bound, and its position |
| `$any`, `$number`, `$new` | a random member, its position, a name that differs in each call |
| `$value`, `$size`, `$batch` | a value, and the items in a collection and in a batch |
| `$some`, `$names`, `$ids` | a batch of random members, of new names, of consecutive stream ids |
| `$pairs`, `$scored` | the batch of new names with values, or with random scores |
"""

import random
import time
from contextlib import closing, suppress
from functools import partial
from hashlib import sha1

import hiredis

from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.leading.term import UPKEEP_S
from tests.measure.interfaces.timing import Cost, Link, Load, counted, repeated

SCRIPT = "return(redis.call('strlen',KEYS[1]))"
SHA = sha1(SCRIPT.encode()).hexdigest()

ON_KEYS = (
    *("GET @t", "SET @t $value", "SETEX e 999 $value", "PSETEX e 999000 $value", "SETNX @t x"),
    *("GETSET @t $value", "GETEX @t PERSIST", "SET d $value; GETDEL d", "STRLEN @t"),
    *("GETRANGE @t 5 9", "SUBSTR @t 5 9", "SETRANGE @t 5 x", "APPEND @t x", "INCR n"),
    *("DECR n", "INCRBY n 2", "DECRBY n 2", "INCRBYFLOAT f 0.5", "MGET $some @keys"),
    *(
        "MSET $pairs | DEL $names",
        "SET d $value; UNLINK d",
        "MSETNX $pairs",
        "PIPELINE GET $any @keys",
    ),
    *("PIPELINE SET $any x @keys", "EXISTS $some @keys", "TOUCH $some @keys"),
    *("SETBIT @t 9 1", "GETBIT @t 9", "BITCOUNT @t", "BITPOS @t 1", "BITFIELD @t INCRBY u8 0 1"),
    *("BITFIELD_RO @t GET u8 0", "BITOP XOR bits @t @t", "TYPE @h", "OBJECT ENCODING @h"),
    *("EXPIRE @t 999; PERSIST @t", "PEXPIRE @t 999000; TTL @t", "EXPIREAT @t 9999999999; PTTL @t"),
    *("PEXPIREAT @t 9999999999000; EXPIRETIME @t; PEXPIRETIME @t", "MEMORY USAGE @h"),
    *("RENAME @h other; RENAMENX other @h", "SCAN 0 COUNT $batch @keys", "KEYS none:* @keys"),
    *("KEYS * @keys", "RANDOMKEY @keys", "DBSIZE @keys"),
    *(
        "MULTI; SET a x; SET n 1; EXEC",
        "WATCH @t; MULTI; SET @t $value; EXEC",
        f"EVAL {SCRIPT} 1 @t",
    ),
    *(f"EVALSHA {SHA} 1 @t", f"EVAL_RO {SCRIPT} 1 @t", f"EVALSHA_RO {SHA} 1 @t"),
    *("PFADD @p $names", "PFCOUNT @p", "PFMERGE merged @p", "PUBLISH news $value"),
    "SPUBLISH news $value",
)
LISTS = (
    *("LLEN @l", "LINDEX @l $number", "LSET @l $number $any", "LRANGE @l 0 9", "LRANGE @l 0 -1"),
    *("LPOS @l $one", "LREM @l 1 absent", "RPUSH @l $names | RPOP @l $batch"),
    *(
        "LPUSH @l $names | LTRIM @l $batch -1",
        "LPUSHX @l x; LPOP @l",
        "RPUSHX @l x; RPOP @l",
        "RPUSH @l x; BRPOP @l 1",
    ),
    *("LPUSH @l x; BLPOP @l 1", "LPUSH @l $names | LMPOP 1 @l LEFT COUNT $batch"),
    *("LPUSH @l x; BLMPOP 1 1 @l LEFT", "LMOVE @l @l LEFT RIGHT; RPOPLPUSH @l @l"),
    *("BLMOVE @l @l LEFT RIGHT 1; BRPOPLPUSH @l @l 1", "LINSERT @l AFTER $one x; LREM @l 1 x"),
    *("LREM @l 1 $one; RPUSH @l $one", "LRANGE @l $mid $mid"),
)
HASHES = (
    *("HGET @h $any", "HSET @h $any x", "HMSET @h $any x", "HSETNX @h $any x", "HLEN @h"),
    *("HEXISTS @h $any", "HSTRLEN @h $any", "HINCRBY @h n 1", "HINCRBYFLOAT @h f 0.5"),
    *("HMGET @h $some", "HRANDFIELD @h $batch WITHVALUES", "HSCAN @h 0 COUNT $batch"),
    *("HGETALL @h", "HKEYS @h", "HVALS @h", "HSET @h $pairs | HDEL @h $names"),
    *("HSCAN @h 0 COUNT $batch NOVALUES", "HSET @h $pairs | HGETDEL @h FIELDS $batch $names"),
    *("HEXPIRE @h 999 FIELDS $batch $some", "HTTL @h FIELDS $batch $some"),
    "HPEXPIRE @h 999000 FIELDS 1 $one; HPTTL @h FIELDS 1 $one; HPERSIST @h FIELDS 1 $one",
    "HEXPIREAT @h 9999999999 FIELDS 1 $any; HEXPIRETIME @h FIELDS 1 $any",
    "HPEXPIREAT @h 9999999999000 FIELDS 1 $any; HPEXPIRETIME @h FIELDS 1 $any",
    "HGETEX @h EX 999 FIELDS $batch $some",
    "HSETEX @h EX 999 FIELDS $batch $pairs | HDEL @h $names",
)
SETS = (
    *("SISMEMBER @s $any", "SCARD @s", "SMISMEMBER @s $some", "SRANDMEMBER @s", "SMEMBERS @s"),
    *("SSCAN @s 0 COUNT $batch", "SINTER @s @few", "SINTERCARD 2 @s @few", "SUNION @s @few"),
    *("SDIFF @s @few", "SMOVE @s other $one; SMOVE other @s $one"),
    *("SADD @s $names | SREM @s $names", "SADD @s $names | SPOP @s $batch"),
)
SORTED_SETS = (
    *("ZSCORE @z $any", "ZCARD @z", "ZMSCORE @z $some", "ZRANK @z $any", "ZREVRANK @z $any"),
    *("ZCOUNT @z 0 $number", "ZRANGE @z $mid $mid", "ZREVRANGE @z 0 9 WITHSCORES"),
    *("ZRANGE @z 0 -1", "ZRANGE @z 0 -1 WITHSCORES", "ZRANGEBYSCORE @z $number +inf LIMIT 0 10"),
    *("ZRANGEBYSCORE @z -inf +inf LIMIT $mid 10", "ZREVRANGEBYSCORE @z +inf -inf LIMIT $mid 10"),
    *("ZRANGEBYLEX @a - + LIMIT $mid 10", "ZREVRANGEBYLEX @a + - LIMIT $mid 10"),
    *("ZLEXCOUNT @a $[one +", "ZRANDMEMBER @z $batch", "ZSCAN @z 0 COUNT $batch"),
    *("ZUNION 2 @z @few", "ZINTER 2 @z @few", "ZDIFF 2 @z @few", "ZINTERCARD 2 @z @few"),
    *("ZINCRBY @z 1 $any", "ZINCRBY @z 1 $any; ZRANK @z $any", "ZADD @z -1 x; BZPOPMIN @z 1"),
    *("ZADD @z inf x; BZPOPMAX @z 1", "ZADD @z -1 x; BZMPOP 1 1 @z MIN"),
    *("ZADD @z -1 x; ZMPOP 1 @z MIN", "ZADD @z inf x; ZPOPMAX @z"),
    *("ZADD @z -1 x; ZREMRANGEBYSCORE @z -1 -1", "ZADD @a 0 x; ZREMRANGEBYLEX @a [x +"),
    *("ZADD @z $scored | ZREM @z $names", "ZADD @z $scored | ZPOPMIN @z $batch"),
    "ZADD @z $scored | ZREMRANGEBYRANK @z 1 $batch",
)
STREAMS = (
    *("XLEN @x", "XRANGE @x $number + COUNT 10", "XREVRANGE @x + - COUNT $batch", "XRANGE @x - +"),
    *("XREAD COUNT $batch STREAMS @x $mid", "XINFO STREAM @x", "XINFO GROUPS @x"),
    "XREAD STREAMS @x +",
    *("XGROUP CREATE @x other 0; XGROUP DESTROY @x other", "XADD @x * f v"),
    (
        "XREADGROUP GROUP group me COUNT $batch STREAMS @x > | XPENDING @x group - + $batch | "
        "XCLAIM @x group you 0 $ids | XAUTOCLAIM @x group me 0 0 COUNT $batch | XACK @x group $ids"
    ),
    *("PIPELINE XADD @x * f v | XDEL @x $ids", "PIPELINE XADD @x * f v; XTRIM @x MAXLEN $size"),
)
STORING = (
    *("SINTERSTORE $new @s @few", "SUNIONSTORE $new @s @few", "SDIFFSTORE $new @s @few"),
    *("ZINTERSTORE $new 2 @z @few", "ZUNIONSTORE $new 2 @z @few", "ZDIFFSTORE $new 2 @z @few"),
    *("ZRANGESTORE $new @z 0 $mid", "COPY @h $new"),
)
WITHOUT_KEYS = (
    *("PING", "ECHO x", "HELLO 2", "SELECT 0", "CLIENT SETNAME x", "RESET", "QUIT", "TIME", "ROLE"),
    *("INFO", "CONFIG GET maxmemory", "COMMAND INFO get", "SLOWLOG GET", "WAIT 0 0"),
    *("MULTI; DISCARD", "UNWATCH", f"SCRIPT LOAD {SCRIPT}", "PUBSUB NUMSUB news"),
    *("SUBSCRIBE c; UNSUBSCRIBE c", "PSUBSCRIBE c*; PUNSUBSCRIBE c*"),
    *("SSUBSCRIBE c; SUNSUBSCRIBE c", "AUTH x"),
)
BESIDE_PING = ("READONLY", "READWRITE", "SENTINEL MASTERS", "WAITAOF 0 0 0")
"""A plain redis-server refuses these, at least before 7.2, so it answers PING instead."""
FLUSHING = (
    *("DEL @h", "LTRIM @l 0 9", "XTRIM @x MAXLEN 10", "ZREMRANGEBYSCORE @z 0 $mid"),
    *("FLUSHDB @keys", "FLUSHALL @keys"),
)
"""These and `STORING` run only once."""
ROWS = (
    *(*ON_KEYS, *LISTS, *HASHES, *SETS, *SORTED_SETS, *STREAMS),
    *(*STORING, *WITHOUT_KEYS, *BESIDE_PING, *FLUSHING),
)

CACHE_PORT_ITEMS = 5_000
STEP_CALLS = 12
CACHE_PORT_STEP_CALLS = 4
"""The cache port allows 10,000 members in a collection, including the batches that a row adds."""
FILLED_AT_ONCE = 10_000


def commands_in(row):
    """Return the names of the commands in a row."""
    parts = row.replace("|", ";").replace("PIPELINE ", "").split(";")
    return [part.split()[0].lower() for part in parts]


def member(number):
    return f"member:{number:09}"


class Data:
    """The keys of one size in the node and in Redis. Each is filled when a row first needs it."""

    def __init__(self, links, size, items):
        self._links, self._size, self._items = links, size, items
        self._filled = set()

    def prepare(self, row):
        for key in sorted({*row.replace(";", "").split()} - self._filled):
            if key.startswith("@"):
                self._filled.add(key)
                for link in self._links:
                    link.pipeline(self._filling(key))
        if row.startswith("FLUSH"):
            self._filled.clear()

    def _filling(self, key):
        size = self._size
        if key == "@t":
            yield "SET", key, self._value()
        elif key == "@x":
            yield from (("XADD", key, number + 1, "f", "v") for number in range(self._items))
            yield "XGROUP", "CREATE", key, "group", 0
        elif key == "@keys":
            for start in range(0, size.items, FILLED_AT_ONCE):
                numbers = range(start, min(start + FILLED_AT_ONCE, size.items))
                yield "MSET", *(word for number in numbers for word in (member(number), "x"))
        else:
            command, words_of = {
                "@h": ("HSET", lambda number: (member(number), "x" * 20)),
                "@z": ("ZADD", lambda number: (number, member(number))),
                "@a": ("ZADD", lambda number: (0, member(number))),
                "@l": ("RPUSH", lambda number: (member(number),)),
                "@p": ("PFADD", lambda number: (member(number),)),
            }.get(key, ("SADD", lambda number: (member(number),)))
            count = size.batch if key == "@few" else self._items
            for start in range(0, count, FILLED_AT_ONCE):
                numbers = range(start, min(start + FILLED_AT_ONCE, count))
                yield command, key, *(word for number in numbers for word in words_of(number))

    def _value(self):
        return b"v" * self._size.value_bytes

    def call(self, link, row, step, number):
        """Make one call of a step. The same row and number give the same names in each step."""
        rng = random.Random(f"{row} {number}")
        for command in step.split(";"):
            first, *rest = words = command.split()
            if first == "PIPELINE":
                link.pipeline([self._words(rest, rng, number) for _ in range(self._size.batch)])
            elif first == "AUTH":
                with suppress(hiredis.ReplyError):  # neither server has a password
                    link(*words)
            else:
                link(*self._words(words, rng, number))

    def _words(self, words, rng, number):
        items, batch = self._items, self._size.batch

        def names():
            return [f"{rng.getrandbits(64):016x}" for _ in range(batch)]

        meanings = {
            "@keys": list,
            "$one": lambda: [member(items // 2)],
            "$[one": lambda: ["[" + member(items // 2)],
            "$mid": lambda: [items // 2],
            "$any": lambda: [member(rng.randrange(items))],
            "$number": lambda: [rng.randrange(items)],
            "$new": lambda: [f"{rng.getrandbits(64):016x}"],
            "$value": lambda: [self._value()],
            "$size": lambda: [items],
            "$batch": lambda: [batch],
            "$some": lambda: [member(rng.randrange(items)) for _ in range(batch)],
            "$names": names,
            "$ids": lambda: range(number * batch + 1, (number + 1) * batch + 1),
            "$pairs": lambda: [word for name in names() for word in (name, "x" * 20)],
            "$scored": lambda: [word for name in names() for word in (rng.randrange(items), name)],
        }
        return tuple(each for word in words for each in meanings.get(word, partial(list, [word]))())


def rows_for(size, *, is_ordered):
    """Return the rows that a port can run, without those that do not depend on a large input."""
    return [
        row
        for row in ROWS
        if (is_ordered or not any(COMMANDS[name].needs_order for name in commands_in(row)))
        and (size.name == "small" or "@" in row or "$" in row)
    ]


def measure(node, redis, size, is_wanted, *, is_ordered):
    """Yield the costs of the wanted rows on one port."""
    port = "ordered port" if is_ordered else "cache port"
    items = size.items if is_ordered else min(size.items, CACHE_PORT_ITEMS)
    calls = min(STEP_CALLS if is_ordered else CACHE_PORT_STEP_CALLS, items // size.batch)
    with closing(Link(node.address)) as ours, closing(Link(redis.address)) as theirs:
        data = Data((ours, theirs), size, items)

        def settle(row):
            if is_ordered and size.name == "large" and row in FLUSHING:
                time.sleep(UPKEEP_S)
                node.rest(UPKEEP_S / 3)

        for link in (ours, theirs):
            link("SCRIPT", "LOAD", SCRIPT)
        for row in rows_for(size, is_ordered=is_ordered):
            if not is_wanted(f"{port}: {row}"):
                continue
            data.prepare(row)
            node.rest()
            for step in row.split(" | "):
                their_step = "PING" if row in BESIDE_PING else step
                loads = (
                    Load(node, partial(data.call, ours, row, step), partial(settle, row)),
                    Load(redis, partial(data.call, theirs, row, their_step)),
                )
                if step != row:
                    costs = counted(*loads, range(calls))
                elif row in (*STORING, *FLUSHING):
                    costs = counted(*loads, range(1))
                else:
                    costs = repeated(*loads)
                yield Cost(f"{port}: {step}", size, *costs)
