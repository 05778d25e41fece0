"""Looks for errors that a node gives and Redis does not, and that the node has not counted.

    python -m tests.redis.silent_refusals [path of redis-server] [--seed 0] [--calls 10]

The calls are made from Redis' own description of all its commands and options (`COMMAND DOCS`), so
they also have those that nodes lack. Each goes to a simulated node: alone, in a transaction or
hidden in a script, and in both kinds of database. Redis gets only the calls that the node has
answered with an error and has not counted. It has to refuse them, too.
"""

import argparse
import random
import sys
from contextlib import closing
from functools import partial

import trio
from loguru import logger

from actors.testing import run_virtual
from cluster.redis.core.commands.answers import Problem
from tests.redis.differential import Connection, real_redis
from tests.redis.port.talk import redis_cluster, talker

FILLING = (
    *("flushdb", "set string 1", "rpush list a 1", "hset hash a 1", "sadd set a 1"),
    *("zadd sorted-set 1 a", "xadd stream 1-1 a 1", "xgroup create stream a 0"),
)
KEYS = ("string", "list", "hash", "set", "sorted-set", "stream", "absent")
WORDS = {
    "integer": ("0", "1", "1", "1", "2", "-1", "100000", "-100000"),
    "double": ("0", "1", "1.5", "0x10", "1e300"),
    "unix-time": ("4000000000",),
    "pattern": ("*", "a" * 2000),
    "string": ("a", "a", "1", "1", "0", "u8", "-", "+"),
}
PROBES = ("cluster", "latency", "module")
"""Nodes refuse these without counting them, on purpose."""
HIDING = "local r = redis.pcall(unpack(ARGV)) return type(r) == 'table' and r.err and 'failed'"
WAIT_S = 1
HORIZON_S = 1e6


def plain(reply):
    """An answer of RESP 3 as lists, dicts and texts."""
    kind, content = reply
    if not isinstance(content, list):
        return content
    items = [*map(plain, content)]
    return dict(zip(items[::2], items[1::2], strict=True)) if kind == "%" else items


def described(redis):
    """Yield the name of each command or subcommand as words, with its description."""
    for name, docs in sorted(plain(redis.ask(["command", "docs"])[0]).items()):
        if name not in PROBES:
            for whole, own in sorted(docs.get("subcommands", {name: docs}).items()):
                yield whole.split("|"), own


def words_for(argument, group, rng):
    """Yield random words for one argument of a description."""
    flags, kind = argument.get("flags", ()), argument["type"]
    if "optional" in flags and rng.random() < 0.5:
        return
    if "token" in argument:
        yield argument["token"]
    if kind == "oneof":
        yield from words_for(rng.choice(argument["arguments"]), group, rng)
    elif kind == "block":
        for each in argument["arguments"]:
            yield from words_for(each, group, rng)
    elif kind == "key":
        yield group if group in KEYS and rng.random() < 0.8 else rng.choice(KEYS)
    elif kind != "pure-token":
        yield "1" if argument["name"] == "numkeys" else rng.choice(WORDS[kind])


def ways_of(words):
    """The pipelines that send a call alone, in a transaction and in a script."""
    key = next((word for word in words[1:] if word in KEYS), "absent")
    ways = [[words], [["eval", HIDING, "1", key, *words]]]
    # Redis 8 omits the reply to a failed login in a transaction, so its client would wait for ever.
    return ways if words[0] in ("auth", "hello") else [*ways, [["multi"], words, ["exec"]]]


def has_failed(answer):
    """Whether an answer of the node has an error, also within a list."""
    if isinstance(answer, list):
        return any(map(has_failed, answer))
    return isinstance(answer, Problem) or answer == b"failed"


def has_failed_at_redis(reply):
    """The same for a reply of Redis."""
    kind, content = reply
    if isinstance(content, list):
        return any(map(has_failed_at_redis, content))
    return kind == "-" or content == "failed"


async def silent_error(cluster, database, pipeline):
    """Send a pipeline to a fresh database; returns its answers if an error was not counted."""
    counts = cluster["n1"].node.registry.find("hypercache_dist_resp_refused_total").series
    say = await talker(cluster)
    await say.many(*(line.encode().split() for line in (f"select {database}", *FILLING)))
    counts.clear()
    answers = []
    with trio.move_on_after(WAIT_S):  # it may block
        try:
            answers = await say.many(*([word.encode() for word in words] for words in pipeline))
        except EOFError:  # QUIT
            answers = []
    say.stream.close()
    cluster.accepted.clear()
    return answers if has_failed(answers) and not counts else None


async def search(address, rng, calls):
    """Print each silent refusal; returns how many there are."""
    found = sent = 0
    async with redis_cluster(1) as cluster:
        with closing(Connection(address)) as redis:
            redis.ask(["hello", "3"])
            for name, docs in [*described(redis)] * calls:
                given = docs.get("arguments", ())
                words = name + [x for each in given for x in words_for(each, docs["group"], rng)]
                pipeline, database = rng.choice(ways_of(words)), rng.choice((0, 16))
                sent += 1
                if answers := await silent_error(cluster, database, pipeline):
                    redis.ask(["reset"], *map(str.split, FILLING))
                    if not has_failed_at_redis(("*", redis.ask(*pipeline))):
                        found += 1
                        sys.stdout.write(f"database {database}: {pipeline}\n  node: {answers}\n")
    sys.stdout.write(f"{sent} calls: {found} silent refusals\n")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("server", nargs="?", default="redis-server", help="default: from PATH")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--calls", type=int, default=10, help="of each command")
    given = parser.parse_args()
    logger.remove()
    with real_redis(given.server) as address:
        run = partial(search, address, random.Random(given.seed), given.calls)
        sys.exit(run_virtual(run, seed=given.seed, horizon_s=HORIZON_S) > 0)
