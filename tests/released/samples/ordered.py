"""What the samples in `five-nodes/` contain: ordered databases with every kind of row.

Samples are never rewritten, so only add content, under the first release whose sample has it.
A database is a dictionary of keys. The Python type of a value stands for its Redis type.
"""

from itertools import chain

import attrs

from tests.released.samples.content import FAR_MS

NODES = ("n1", "n2", "n3", "n4", "n5")
SNAPSHOTS = (("n1", "n2"), ("n3", "n4"), ("n5",))
"""Between these groups of snapshots, pages are replaced, and journals and logs are compacted."""
MAIN, QUEUES, FLUSHED, LAST = 16, 17, 18, 31
EVENTS = "lK"
SHORT_TTL_S = 30
TASK = '{"body": "task %d", "properties": {"delivery_tag": "tag-%d"}}'
TASKS = [TASK % (number, number) for number in range(3)]


class SortedSet(dict):
    """The score of each member."""


class ExpiringHash(dict):
    """The value of each field and its expiry, which is -1 if it has none."""


@attrs.frozen
class Group:
    """A consumer group. `pending` has each entry's id, consumer and number of deliveries."""

    last_delivered: str
    consumers: tuple = ()
    pending: tuple = ()


@attrs.frozen
class Stream:
    """`entries` has the fields and values by id. One more was added as `last_id`, and deleted."""

    entries: dict
    last_id: str
    groups: dict = attrs.field(factory=dict)


def _names(prefix, count):
    return [f"{prefix}-{number:04}-{'.' * 20}" for number in range(count)]


_EVENTS = {f"{number}-1": ["n", str(number), "empty", ""] for number in range(1, 601)}
_PENDING = tuple((f"{n}-1", f"worker-{n % 2}", 1 + n % 3) for n in range(1, 201))

DATABASES = {
    MAIN: {
        **{f"key:{number}": f"value {number}" for number in range(400)},
        "": "",
        "binary \0\udcff": "\udcfe\0",
        "long key " + "k" * 2000: "value",
        "long string": "0123456789" * 900,
        "largest string": "x" * (1 << 20),
        "counter": "41",
        "hash": dict.fromkeys(_names("field", 1000), "v") | {"long": "y" * 20_000},
        "set": {*_names("member", 1000)},
        "sorted set": SortedSet(
            {name: number / 4 - 100 for number, name in enumerate(_names("member", 800))}
            | {"lowest": float("-inf"), "long " + "m" * 2000: 0.1}
        ),
        "list": _names("element", 1000),
        "small hash": {"f": "v"},
        "small set": {"m"},
        "deleted later": dict.fromkeys(_names("field", 500), "v"),
    },
    QUEUES: {
        "celery": TASKS,
        "events": Stream(
            _EVENTS,
            last_id="700-0",
            groups={
                "busy": Group("300-1", ("idle", "worker-0", "worker-1"), _PENDING),
                "new": Group("0-0"),
            },
        ),
        "emptied": Stream({}, last_id="5-5"),
    },
    LAST: {"key:1": "another database", "list": ["a", "b"]},
}
EXPIRING_HASHES = {
    "large codes": ExpiringHash(
        {name: ("v", FAR_MS + n if n % 3 else -1) for n, name in enumerate(_names("code", 1000))}
        | {"long": ("z" * 20_000, FAR_MS)}
    ),
    "small codes": ExpiringHash(kept=("a", -1), early=("b", FAR_MS - 1), late=("c", FAR_MS + 9)),
    "one code": ExpiringHash(only=("a", FAR_MS)),
}
"""In `MAIN` since 0.11.0."""
EXPIRIES = {
    (MAIN, "key:7"): FAR_MS,
    (MAIN, "long string"): FAR_MS + 1,
    (MAIN, "hash"): FAR_MS + 2,
    (MAIN, "small codes"): FAR_MS + 5,
    (QUEUES, "events"): FAR_MS + 3,
    (LAST, "list"): FAR_MS + 4,
}

LAST_WRITES = {
    (0, 10): [
        ["DEL", "deleted later", "key:0"],
        ["INCR", "counter"],
        ["SET", "new", "in the tail"],
        ["SET", "expired", "during the downtime", "EX", SHORT_TTL_S],
        ["HDEL", "hash", "long"],
        ["LREM", "list", 1, DATABASES[MAIN]["list"][500]],
        ["ZADD", "sorted set", "inf", "lowest"],
    ],
    (0, 11): [
        ["HPERSIST", "small codes", "FIELDS", 1, "early"],
        ["HEXPIRE", "small codes", SHORT_TTL_S, "FIELDS", 1, "late"],
        ["HSETEX", "small codes", "PXAT", FAR_MS, "FIELDS", 1, "new", "d"],
        ["HEXPIRE", "one code", SHORT_TTL_S, "FIELDS", 1, "only"],
        ["HPEXPIREAT", "small hash", FAR_MS, "FIELDS", 1, "f"],
    ],
}
"""Sent to `MAIN` just before the nodes are killed, so they are in no page or image.

A worker also pops a task, and never confirms it.
"""


def databases_of(release):
    """Return the content of the exports and snapshots."""
    return DATABASES | {MAIN: DATABASES[MAIN] | (EXPIRING_HASHES if release >= (0, 11) else {})}


def after_last_writes(release):
    """Return the content of the data directories, once the popped task has been put back."""
    main = databases_of(release)[MAIN]
    changed = {key: main[key] for key in main.keys() - {"deleted later", "key:0"}} | {
        "counter": "42",
        "new": "in the tail",
        "hash": dict.fromkeys(main["hash"].keys() - {"long"}, "v"),
        "list": main["list"][:500] + main["list"][501:],
        "sorted set": SortedSet(main["sorted set"] | {"lowest": float("inf")}),
    }
    if release >= (0, 11):
        del changed["one code"]
        changed["small codes"] = ExpiringHash(kept=("a", -1), early=("b", -1), new=("d", FAR_MS))
        changed["small hash"] = ExpiringHash(f=("v", FAR_MS))
    return DATABASES | {MAIN: changed}


def commands_for(database, key, value):
    """Yield the commands that create a key."""
    match value:
        case str():
            yield ["SET", key, value]
        case list():
            yield ["RPUSH", key, *value]
        case set():
            yield ["SADD", key, *sorted(value)]
        case SortedSet():
            yield ["ZADD", key, *chain.from_iterable(map(reversed, value.items()))]
        case ExpiringHash():
            for field, (text, expiry_ms) in value.items():
                expiry = () if expiry_ms < 0 else ("PXAT", expiry_ms)
                yield ["HSETEX", key, *expiry, "FIELDS", 1, field, text]
        case dict():
            yield ["HSET", key, *chain.from_iterable(value.items())]
        case Stream():
            yield from _stream_commands(key, value)
    if expiry_ms := EXPIRIES.get((database, key)):
        yield ["PEXPIREAT", key, expiry_ms]


def _stream_commands(key, stream):
    for entry_id, fields in stream.entries.items():
        yield ["XADD", key, entry_id, *fields]
    yield ["XADD", key, stream.last_id, "deleted", ""]
    yield ["XDEL", key, stream.last_id]
    for name, group in stream.groups.items():
        yield ["XGROUP", "CREATE", key, name, group.last_delivered]
        for consumer in group.consumers:
            yield ["XGROUP", "CREATECONSUMER", key, name, consumer]
        for entry_id, consumer, deliveries in group.pending:
            yield ["XCLAIM", key, name, consumer, 0, entry_id, "FORCE", "RETRYCOUNT", deliveries]
