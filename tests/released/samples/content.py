"""What the samples contain, and since which release.

The releases themselves import this module to write their samples. Samples are never rewritten, so
only add entries, under the number of the first release whose sample has them. The keys and results
of cached functions contain the name of this module, so it cannot move.
"""

import dataclasses
import datetime as dt
import enum
import uuid
from decimal import Decimal

DAY_S = 86_400
FAR_MS = 4_000_000_000_000
CACHE, ORDERED = 0, 20
"""The numbers of an ordinary database and an ordered one."""
NODES = ("n1", "n2", "n3")

DELETED = [f"deleted:{number}" for number in range(500)]
"""Deleted while n3 is down. Since 0.5.0, their tombstones exceed the budget and make it void."""
PURGED = [f"purged:{number}" for number in range(20)]
"""They expire and are purged, so only the old copy of the directory of n3 has them."""


def up_to(release, table):
    """Return the entries that a release has, from a table of lists by release."""
    return [each for since, entries in table.items() if since <= release for each in entries]


VALUES = {
    (0, 1): [
        ("text", "grüß"),
        (b"\xff", b"\0\xff"),
        ("empty", ""),
        ("nested", {"list": [1, 2.5, None, True], 7: b"bytes"}),
    ],
    (0, 3): [
        ("datetime", dt.datetime(2030, 1, 31, 9, 30, 0, 5, tzinfo=dt.UTC)),
        ("dates", [dt.date(2030, 1, 31), dt.time(9, 30), dt.timedelta(days=-1, seconds=1.5)]),
        ("decimal", {"net": Decimal("9.90")}),
        ("uuid", uuid.UUID(int=7)),
        ("sets", [{1, 2}, frozenset({3})]),
    ],
    (0, 11): [
        ("frozendict", frozendict(a=[frozendict()])),
        ("frozendict keys", {frozendict(a=1): {frozendict(b=2)}}),
    ],
}
"""Keys and values of the Python client."""


class Reversing:
    """A custom serializer."""

    def dumps(self, value):
        return bytes(value[::-1])

    def loads(self, data):
        return [*data[::-1]]


class State(enum.StrEnum):
    PAID = "paid"


@dataclasses.dataclass
class Price:
    cents: int
    state: State


def square(number):
    return number * number


def price(number) -> Price:
    return Price(number, State.PAID)


MISSING = sentinel("MISSING")
BUILT_INS = [
    *(frozendict(a=1), MISSING, 1 + 2j, range(1, 9, 2), slice(1, None), ..., NotImplemented),
    *(bytearray(b"ab"), memoryview(b"cd").cast("H")),
]


def built_in(number):
    return BUILT_INS[number]


def type_name(number):
    return type(number).__name__


CACHED_CALLS = {
    (0, 1): [(square, 3, 9)],
    (0, 5): [(price, 4, Price(4, State.PAID))],
    (0, 7): [(square, 5.0, 25.0)],  # an argument that equals an integer has an invalidation group
    (0, 11): [
        *((built_in, number, each) for number, each in enumerate(BUILT_INS)),
        *((type_name, each, type(each).__name__) for each in BUILT_INS),
    ],
}
"""Functions, arguments and results."""

LONG = "0123456789" * 900
TASKS = [f"task-{number}" for number in range(300)]
FIELDS = [word for task in TASKS for word in (task, "v")]

COMMANDS = {
    (0, 1): [
        # In some releases, this expiry ends up a few milliseconds later.
        (["SET", "string", "a", "PXAT", FAR_MS], ["EXPIRETIME", "string"], FAR_MS // 1000),
        (["APPEND", "string", "b"], ["GET", "string"], "ab"),
        (["SET", "long", LONG], ["GET", "long"], LONG),
        (["INCRBY", "number", 41], ["INCR", "number"], 42),
        (["SET", "mutex", "me", "NX", "PXAT", FAR_MS], ["SET", "mutex", "you", "NX"], None),
        (["SET", "removed", "a"], ["EXISTS", "removed"], 0),
        (["DEL", "removed"], ["TYPE", "removed"], "none"),
        (["HSET", "hash", "f", "v"], ["HGETALL", "hash"], ["f", "v"]),
        (["PEXPIREAT", "hash", FAR_MS], ["PEXPIRETIME", "hash"], FAR_MS),
        (["SADD", "set", "m"], ["SMEMBERS", "set"], ["m"]),
        (["RPUSH", "list", *TASKS], ["LRANGE", "list", 0, -1], TASKS[1:]),
        (["LPOP", "list"], ["TYPE", "list"], "list"),
        (
            ["ZADD", "zset", "-inf", "a", "1.5", "b"],
            ["ZRANGE", "zset", 0, -1, "WITHSCORES"],
            ["a", "-inf", "b", "1.5"],
        ),
    ],
    (0, 4): [(["PFADD", "visitors", "a", "b", "c"], ["PFCOUNT", "visitors"], 3)],
    (0, 5): [(["SETBIT", "bits", 1, 1], ["GET", "bits"], "@")],
    (0, 10): [(["HINCRBY", "article", "views", 5], ["HINCRBY", "article", "views", 1], 6)],
}
"""For both databases: a write, a command to run after all writes, and the answer to that."""

MARKED = {
    (0, 10): [
        ("added", "worker 1", True),
        ("added page", LONG, False),
        ("reset", 0, True),
        ("cached number", 7, False),
    ],
    (0, 11): [("declared lock", b"token", True), ("declared title", "short", False)],
}
"""Keys, values, and whether the stamp protects them from eviction; see `writer.store_marks`."""

ORDERED_COMMANDS = {
    (0, 2): [
        (["HSET", "job", *FIELDS], ["HMGET", "job", *TASKS], ["v"] * len(TASKS)),
        (["SET", "", ""], ["GET", ""], ""),
        (["XADD", "log", "1-1", "n", 1], ["TYPE", "log"], "stream"),
        (
            ["XADD", "log", "2-1", "n", 2, "m", ""],
            ["XRANGE", "log", "-", "+"],
            [["1-1", ["n", "1"]], ["2-1", ["n", "2", "m", ""]]],
        ),
        (["XADD", "emptied", "5-5", "a", "b"], ["XLEN", "emptied"], 0),
        (["XDEL", "emptied", "5-5"], ["XADD", "emptied", "5-*", "a", "b"], "5-6"),
    ],
    (0, 3): [
        (
            ["XGROUP", "CREATE", "log", "group", 0],
            ["XPENDING", "log", "group"],
            [1, "1-1", "1-1", [["busy", "1"]]],
        ),
        (
            ["XREADGROUP", "GROUP", "group", "busy", "COUNT", 1, "STREAMS", "log", ">"],
            ["XREADGROUP", "GROUP", "group", "busy", "STREAMS", "log", ">"],
            [["log", [["2-1", ["n", "2", "m", ""]]]]],
        ),
        (
            ["XGROUP", "CREATECONSUMER", "log", "group", "idle"],
            ["XGROUP", "CREATECONSUMER", "log", "group", "idle"],
            0,
        ),
    ],
    (0, 11): [
        (["HSET", "locks", "kept", "a"], ["HMGET", "locks", "kept", "held"], ["a", "b"]),
        (
            ["HSETEX", "locks", "PXAT", FAR_MS, "FIELDS", 1, "held", "b"],
            ["HPEXPIRETIME", "locks", "FIELDS", 3, "held", "kept", "gone"],
            [FAR_MS, -1, -2],
        ),
        (["HSETEX", "locks", "PX", 1, "FIELDS", 1, "gone", "c"], ["HLEN", "locks"], 2),
        (
            ["HPEXPIREAT", "job", FAR_MS, "FIELDS", len(TASKS) - 1, *TASKS[1:]],
            ["HPEXPIRETIME", "job", "FIELDS", len(TASKS), *TASKS],
            [-1, *[FAR_MS] * (len(TASKS) - 1)],
        ),
    ],
}
"""The same, for the ordered database alone."""


def commands_of(release):
    """Return the commands for each database that a release has."""
    both = up_to(release, COMMANDS)
    if ordered := up_to(release, ORDERED_COMMANDS):
        return {CACHE: both, ORDERED: both + ordered}
    return {CACHE: both}
