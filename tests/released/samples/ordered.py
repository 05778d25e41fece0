"""What the samples in `five-nodes/` contain: ordered databases with every kind of row.

Samples are never rewritten, so this content must not change. A database is a dictionary of keys.
The Python type of a value stands for its Redis type.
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
"""The content of the exports and snapshots."""
EXPIRIES = {
    (MAIN, "key:7"): FAR_MS,
    (MAIN, "long string"): FAR_MS + 1,
    (MAIN, "hash"): FAR_MS + 2,
    (QUEUES, "events"): FAR_MS + 3,
    (LAST, "list"): FAR_MS + 4,
}

LAST_WRITES = [
    ["DEL", "deleted later", "key:0"],
    ["INCR", "counter"],
    ["SET", "new", "in the tail"],
    ["SET", "expired", "during the downtime", "EX", SHORT_TTL_S],
    ["HDEL", "hash", "long"],
    ["LREM", "list", 1, DATABASES[MAIN]["list"][500]],
    ["ZADD", "sorted set", "inf", "lowest"],
]
"""Sent to `MAIN` just before the nodes are killed, so they are in no page or image.

A worker also pops a task, and never confirms it.
"""


def after_last_writes():
    """Return the content of the data directories, once the popped task has been put back."""
    main = DATABASES[MAIN]
    changed = {key: main[key] for key in main.keys() - {"deleted later", "key:0"}} | {
        "counter": "42",
        "new": "in the tail",
        "hash": dict.fromkeys(main["hash"].keys() - {"long"}, "v"),
        "list": main["list"][:500] + main["list"][501:],
        "sorted set": SortedSet(main["sorted set"] | {"lowest": float("inf")}),
    }
    return DATABASES | {MAIN: changed}


def commands_for(database, key):
    """Yield the commands that create a key of `DATABASES`."""
    match value := DATABASES[database][key]:
        case str():
            yield ["SET", key, value]
        case list():
            yield ["RPUSH", key, *value]
        case set():
            yield ["SADD", key, *sorted(value)]
        case SortedSet():
            yield ["ZADD", key, *chain.from_iterable(map(reversed, value.items()))]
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
