"""The arguments of each command, as `HELP` in redis-cli shows them.

Those in brackets may be left out. Of those in parentheses one has to be chosen.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from cluster.core.redis import cell
from cluster.core.redis.answers import Answer, Problem

_ARGUMENT: Final = re.compile(r"\[(?:[^][]|\[[^][]*\])*\]|\([^()]*\)|\S+")

_LINES: Final = """
get key
set key value [NX | XX] [GET] [EX seconds | PX ms | EXAT time | PXAT time-ms | KEEPTTL]
setnx key value
setex key seconds value
psetex key milliseconds value
getset key value
getdel key
getex key [EX seconds | PX ms | EXAT time | PXAT time-ms | PERSIST]
mget key [key ...]
mset key value [key value ...]
strlen key
append key value
getrange key start end
substr key start end
setrange key offset value
incr key
decr key
incrby key increment
decrby key decrement
incrbyfloat key increment
del key [key ...]
unlink key [key ...]
exists key [key ...]
touch key [key ...]
type key
expire key seconds [NX | XX | GT | LT]
pexpire key milliseconds [NX | XX | GT | LT]
expireat key time [NX | XX | GT | LT]
pexpireat key time-ms [NX | XX | GT | LT]
persist key
ttl key
pttl key
expiretime key
pexpiretime key
lpush key element [element ...]
rpush key element [element ...]
lpushx key element [element ...]
rpushx key element [element ...]
lpop key [count]
rpop key [count]
llen key
lrange key start stop
lindex key index
lpos key element [RANK rank] [COUNT count] [MAXLEN length]
lset key index element
linsert key (BEFORE | AFTER) pivot element
lrem key count element
ltrim key start stop
hset key field value [field value ...]
hmset key field value [field value ...]
hsetnx key field value
hget key field
hmget key field [field ...]
hgetall key
hdel key field [field ...]
hexists key field
hkeys key
hvals key
hlen key
hstrlen key field
hincrby key field increment
hincrbyfloat key field increment
hrandfield key [count [WITHVALUES]]
hscan key cursor [MATCH pattern] [COUNT count]
sadd key member [member ...]
srem key member [member ...]
smembers key
sismember key member
smismember key member [member ...]
scard key
spop key [count]
srandmember key [count]
sscan key cursor [MATCH pattern] [COUNT count]
sunion key [key ...]
sinter key [key ...]
sdiff key [key ...]
zadd key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]
zincrby key increment member
zrem key member [member ...]
zscore key member
zmscore key member [member ...]
zcard key
zcount key min max
zlexcount key min max
zrank key member [WITHSCORE]
zrevrank key member [WITHSCORE]
zrange key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]
zrevrange key start stop [WITHSCORES]
zrangebyscore key min max [WITHSCORES] [LIMIT offset count]
zrevrangebyscore key max min [WITHSCORES] [LIMIT offset count]
zrangebylex key min max [LIMIT offset count]
zpopmin key [count]
zpopmax key [count]
zremrangebyrank key start stop
zremrangebyscore key min max
zremrangebylex key min max
zrandmember key [count [WITHSCORES]]
zscan key cursor [MATCH pattern] [COUNT count]
pfadd key [element ...]
pfcount key [key ...]
pfmerge destination [source ...]
rename key newkey
renamenx key newkey
copy source destination [REPLACE]
msetnx key value [key value ...]
lmove source destination (LEFT | RIGHT) (LEFT | RIGHT)
rpoplpush source destination
lmpop numkeys key [key ...] (LEFT | RIGHT) [COUNT count]
blpop key [key ...] timeout
brpop key [key ...] timeout
blmove source destination (LEFT | RIGHT) (LEFT | RIGHT) timeout
brpoplpush source destination timeout
blmpop timeout numkeys key [key ...] (LEFT | RIGHT) [COUNT count]
smove source destination member
sintercard numkeys key [key ...] [LIMIT limit]
sunionstore destination key [key ...]
sinterstore destination key [key ...]
sdiffstore destination key [key ...]
zunion numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE (SUM | MIN | MAX)] [WITHSCORES]
zinter numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE (SUM | MIN | MAX)] [WITHSCORES]
zdiff numkeys key [key ...] [WITHSCORES]
zintercard numkeys key [key ...] [LIMIT limit]
zunionstore destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE (SUM | MIN | MAX)]
zinterstore destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE (SUM | MIN | MAX)]
zdiffstore destination numkeys key [key ...]
zrangestore destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]
zmpop numkeys key [key ...] (MIN | MAX) [COUNT count]
bzpopmin key [key ...] timeout
bzpopmax key [key ...] timeout
bzmpop timeout numkeys key [key ...] (MIN | MAX) [COUNT count]
xadd key [NOMKSTREAM] [(MAXLEN | MINID) [= | ~] threshold] (* | id) field value [field value ...]
xlen key
xrange key start end [COUNT count]
xrevrange key end start [COUNT count]
xdel key id [id ...]
xtrim key (MAXLEN | MINID) [= | ~] threshold [LIMIT count]
xread [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]
xgroup (CREATE key group id [MKSTREAM] [ENTRIESREAD count] | DESTROY key group \
| SETID key group id [ENTRIESREAD count] | CREATECONSUMER key group consumer \
| DELCONSUMER key group consumer | RESTORE key [note ...])
xreadgroup GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key [key ...] id [id ...]
xack key group id [id ...]
xpending key group [[IDLE idle-ms] start end count [consumer]]
xclaim key group consumer idle-ms id [id ...] [IDLE idle-ms] [TIME time-ms] [RETRYCOUNT count] \
[FORCE] [JUSTID] [LASTID id]
xautoclaim key group consumer idle-ms start [COUNT count] [JUSTID]
xinfo (STREAM key [FULL [COUNT count]] | GROUPS key | CONSUMERS key group)
scan cursor [MATCH pattern] [COUNT count] [TYPE type]
keys pattern
randomkey
dbsize
flushdb [ASYNC | SYNC]
flushall [ASYNC | SYNC]
multi
exec
discard
watch key [key ...]
unwatch
eval script numkeys [key] [arg ...]
evalsha sha1 numkeys [key] [arg ...]
eval_ro script numkeys [key] [arg ...]
evalsha_ro sha1 numkeys [key] [arg ...]
script (LOAD script | EXISTS sha1 [sha1 ...] | FLUSH)
publish channel message
subscribe channel [channel ...]
unsubscribe [channel ...]
psubscribe pattern [pattern ...]
punsubscribe [pattern ...]
pubsub (CHANNELS [pattern] | NUMSUB [channel ...] | NUMPAT)
ping [message]
echo message
hello [version [AUTH username password] [SETNAME name]]
auth [username] password
select index
client (ID | INFO | LIST [...] | KILL ... | GETNAME | SETNAME name | SETINFO key val | NO-EVICT ON)
readonly
readwrite
reset
quit
command [COUNT | LIST | INFO [name ...] | DOCS [name ...] | GETKEYS command [arg ...]]
config (GET name [name ...] | RESETSTAT)
info [section ...]
memory (USAGE key [SAMPLES count])
slowlog (GET [count] | LEN | RESET)
sentinel (MASTERS | MASTER name | GET-MASTER-ADDR-BY-NAME name | REPLICAS name | SENTINELS name)
role
time
"""

SYNTAX: Final[Mapping[str, tuple[str, ...]]] = {
    name: tuple(_ARGUMENT.findall(arguments))
    for name, _, arguments in (line.partition(" ") for line in _LINES.strip().splitlines())
}
"""By command: its arguments in order."""


_GROUPS: Final = frozenset(
    ("client", "command", "config", "memory", "pubsub", "script", "sentinel", "slowlog")
) | {"xgroup", "xinfo"}
"""Commands whose first argument chooses what they do."""


def help_of(name: str, arguments: Sequence[bytes]) -> list[Answer] | None:
    """Answer HELP, if that is the subcommand."""
    if name not in _GROUPS or [word.upper() for word in arguments] != [b"HELP"]:
        return None
    choices = SYNTAX[name][0][1:-1].split(" | ")
    return [f"{name.upper()} {each}".encode() for each in choices]


def wrong_subcommand(name: str, word: bytes, known: Collection[str]) -> Problem:
    """The answer to a subcommand that is unknown, or is known and has other arguments."""
    text = word[:128].decode(errors="replace")
    if text.lower() in known:
        return Problem(f"ERR wrong number of arguments for '{name}|{text.lower()}' command")
    return Problem(f"ERR unknown subcommand '{text}'. Try {name.upper()} HELP.")


def misuse_of(name: str, words: Sequence[bytes], at: int = 0) -> Problem | None:
    """The error if the subcommand of XGROUP or XINFO, at a position, is unknown or does not fit."""
    if name not in ("xgroup", "xinfo") or help_of(name, arguments := words[at:]):
        return None
    choices = {each.split()[0].lower(): each for each in SYNTAX[name][0][1:-1].split(" | ")}
    chosen = arguments[0].lower().decode("latin-1")
    needed, _, options = choices.get(chosen, "").partition("[")
    spare = len(arguments) - len(needed.split())
    fits = spare >= 0 if options else not spare
    return None if fits else wrong_subcommand(name, arguments[0], (*choices, "help"))


def wrong_options(name: str, word: bytes) -> cell.CommandError:
    """The error of a known subcommand whose options are wrong."""
    text = f"unknown subcommand or wrong number of arguments for '{word.decode()}'"
    return cell.CommandError(f"ERR {text}. Try {name.upper()} HELP.")


def measured_key(arguments: Sequence[bytes]) -> bytes:
    """The key of MEMORY USAGE; raises `CommandError` for other arguments of MEMORY."""
    word, *rest = arguments
    if word.lower() != b"usage" or not rest:
        raise cell.CommandError(wrong_subcommand("memory", word, ("usage",)))
    options = [each.upper() for each in rest[1:]]
    if options and (options[:-1] != [b"SAMPLES"] or cell.integer(options[1]) < 0):
        raise cell.CommandError(cell.SYNTAX)
    return rest[0]


def check_flush(arguments: Sequence[bytes]) -> None:
    """Check the arguments of FLUSHDB or FLUSHALL; raises `CommandError` if they are wrong."""
    if arguments and (len(arguments) > 1 or arguments[0].upper() not in (b"SYNC", b"ASYNC")):
        raise cell.CommandError(cell.SYNTAX)


def described(name: str) -> list[Answer]:
    """The arguments of a command as COMMAND DOCS shows them."""
    return [
        {b"name": each[1:-1].encode(), b"type": b"string", b"flags": ["optional"]}
        if each.startswith("[")
        else {b"name": each.encode(), b"type": b"string"}
        for each in SYNTAX[name]
    ]
