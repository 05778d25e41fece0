"""What the samples in `full/` contain: a cache that has evicted, with every kind of write.

The releases import this module to write their samples. Samples are never rewritten, so this
content must not change.
"""

from typing import NamedTuple

from tests.released.samples.content import DAY_S, FAR_MS

OPTIONS = ("--memory-max", "1MiB", "--value-max", "16KiB", "--tombstone-bytes-max", "64KiB")
CACHED, UNDECLARED, PROTECTED = "cached", "undeclared", "protected"
"""The purposes that release 0.11.0 reads from a record."""

SHORT, LONG = "s" * 128, "l" * 129
LOCK = "held:lock"


class Call(NamedTuple):
    """A key that the Python client writes with `method(key, value, **options)`."""

    purpose: str
    method: str
    value: object
    options: frozendict = frozendict()


class Commands(NamedTuple):
    """A key that a Redis client writes with these commands. Its name is their second word."""

    purpose: str
    value: object
    writes: list


CALLS = {
    "set short": Call(CACHED, "set", "short"),
    "set long": Call(CACHED, "set", LONG, frozendict(ttl=DAY_S)),
    "set number": Call(CACHED, "set", 1000),
    "set linearizable": Call(CACHED, "set", "short", frozendict(consistency="LINEARIZABLE")),
    "add short": Call(PROTECTED, "add", "short", frozendict(ttl=DAY_S)),
    "add long": Call(CACHED, "add", LONG * 2),
    "add short evictable": Call(CACHED, "add", "short", frozendict(evictable=True)),
    "add long evictable": Call(CACHED, "add", LONG * 2, frozendict(evictable=True)),
    "add short kept": Call(PROTECTED, "add", b"short", frozendict(evictable=False)),
    "add long kept": Call(PROTECTED, "add", LONG * 2, frozendict(evictable=False)),
    "update short": Call(PROTECTED, "update", {"a": 1}),
    "update long": Call(CACHED, "update", {"a": LONG * 2}),
    "load short": Call(CACHED, "get_or_load", "short", frozendict(ttl=DAY_S)),
    "load long": Call(CACHED, "get_or_load", LONG * 2, frozendict(ttl=DAY_S)),
    "incr": Call(PROTECTED, "incr", 5),
    "incr expiring": Call(PROTECTED, "incr", 7, frozendict(ttl=DAY_S)),
}
TAKE_FUNCTIONS = {"update", "get_or_load"}

_FAR = ["PEXPIREAT", FAR_MS]
COMMANDS = {
    "SET short": Commands(CACHED, SHORT, [["SET", SHORT]]),
    "SET long": Commands(CACHED, LONG, [["SET", LONG, "EX", DAY_S]]),
    "SET NX short": Commands(UNDECLARED, SHORT, [["SET", SHORT, "NX", "EX", DAY_S]]),
    "SET NX long": Commands(CACHED, LONG, [["SET", LONG, "NX", "EX", DAY_S]]),
    "SETNX": Commands(UNDECLARED, "me", [["SETNX", "me"]]),
    "SET NX extended": Commands(PROTECTED, "me", [["SET", "me", "NX", "EX", 50], _FAR]),
    "SET NX replaced": Commands(UNDECLARED, "done", [["SETNX", "busy"], ["SET", "done"]]),
    "APPEND": Commands(CACHED, "ab", [["APPEND", "a"], ["APPEND", "b"]]),
    "INCR": Commands(PROTECTED, "41", [["INCRBY", 41]]),
    "INCRBYFLOAT": Commands(PROTECTED, "1.5", [["INCRBYFLOAT", "1.5"], _FAR]),
    "HSET short": Commands(UNDECLARED, {"f": "v"}, [["HSET", "f", "v"]]),
    "HSET long": Commands(CACHED, {"f": LONG}, [["HSET", "f", LONG], _FAR]),
    "HINCRBY short": Commands(PROTECTED, {"n": "5"}, [["HINCRBY", "n", 5]]),
    "HINCRBY long": Commands(
        PROTECTED, {"n": "5", "f": LONG}, [["HINCRBY", "n", 5], ["HSET", "f", LONG]]
    ),
    "SADD": Commands(UNDECLARED, {"m"}, [["SADD", "m"]]),
    "RPUSH": Commands(UNDECLARED, ["a", "b"], [["RPUSH", "a", "b"]]),
}
"""In database 0 of the cache port."""

PAGES = {f"page:{number}": f"{number:05}" * 100 for number in range(3000)}
"""Plain writes of the Python client. They overflow the memory, so most are evicted."""
SESSIONS_DATABASE = 1
SESSIONS = {f"session:{number:032}": f"{number:08}" * 16 for number in range(2600)}
"""Written next, with `SET NX EX`, so they are undeclared. They take most of the memory."""
