"""Names of commands and options in other stores and tools, with what does the same here."""

from collections.abc import Container
from typing import Final

_SAME: Final = {
    "status": "ping info stats dbsize cluster nodes members",
    "doctor": "health healthcheck check",
    "keys": "scan list ls",
    "clear --all": "flushall flush_all",
    "clear --prefix TEXT": "flushdb flush purge invalidate",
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
    "trace FILE": "traces",
    "chaos run SCENARIO": "simulate scenario",
    "bench": "benchmark",
    "token NAME": "auth acl",
    "--version": "version",
}
"""Commands of this program, with the names that they have elsewhere."""

_PARTS: Final = (
    "append prepend setrange getrange hget hgetall hset hdel lpush rpush lpop rpop lrange "
    "sadd srem smembers zadd zrange"
)
"""Names of commands that change or read a part of a value."""

_SAME_OPTIONS: Final = {
    "--target HOST:PORT": "-p --port --host --address --addr --server --node --seed --endpoints",
    "--base-port PORT": "-p --port --bind",
    "--url URL": "-u --uri",
    "--token TOKEN": "-a --pass --password --auth",
    "--ttl DURATION": "--ex --expire --expiry",
    "--for DURATION": "-d --duration --time --seconds --ttl",
    "--nodes N": "-n --count",
    "--keep DIR": "--dir --data-dir",
}
"""Options of commands, with the names that they have elsewhere."""


def option_for(name: str, flags: Container[str]) -> str:
    """Return the one of these flags that stands for another tool's option, with its value.

    It is empty if there is none.
    """
    found = (here for here, names in _SAME_OPTIONS.items() if name in names.split())
    return next((here for here in found if here.split()[0] in flags), "")


def command_for(command: str) -> str:
    """Return advice for a command of another store; empty: its name is unknown."""
    name = command.lower()
    if name in _PARTS.split():
        return "a key holds one value: see get, set, and replace --expected"
    found = (here for here, names in _SAME.items() if name in names.split())
    here = next(found, "")
    return here and f"use hypercache {here}"
