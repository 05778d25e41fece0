"""Names of commands in other stores and tools, with the command that does the same here."""

from typing import Final

_SAME: Final = {
    "status": "ping info stats dbsize cluster nodes members",
    "doctor": "health healthcheck check",
    "keys": "scan list ls",
    "keys | hypercache del -": "flushall flushdb flush_all flush clear",
    "get KEY": "read cat fetch",
    "get KEY --json": "gets type",
    "set KEY VALUE": "put store write",
    "set KEY VALUE --ttl 60s": "setex psetex",
    "add KEY VALUE": "setnx",
    "replace KEY VALUE --expected STAMP": "cas",
    "del KEY": "delete unlink rm getdel",
    "ttl KEY": "exists pttl expiretime",
    "expire KEY --ttl 60s": "pexpire expireat pexpireat getex",
    "expire KEY --ttl never": "persist",
    "incr KEY AMOUNT": "incrby incrbyfloat increment",
    "decr KEY AMOUNT": "decrby decrement",
    "export FILE": "backup dump save bgsave",
    "import FILE": "load",
    "node": "start run serve server",
    "drain NODE": "stop shutdown",
    "plan join NODE": "join meet",
    "plan leave NODE": "leave decommission",
    "plan remove NODE": "remove forget",
    "sync": "repair",
    "token NAME": "auth acl",
    "--version": "version",
}
"""Commands of this program, with the names that they have elsewhere."""

_PARTS: Final = (
    "append prepend setrange getrange hget hgetall hset hdel lpush rpush lpop rpop lrange "
    "sadd srem smembers zadd zrange"
)
"""Names of commands that change or read a part of a value."""


def command_for(command: str) -> str:
    """Return advice for a command of another store; empty: its name is unknown."""
    name = command.lower()
    if name in _PARTS.split():
        return "a key holds one value: see get, set, and replace --expected"
    found = (here for here, names in _SAME.items() if name in names.split())
    here = next(found, "")
    return here and f"use hypercache {here}"
