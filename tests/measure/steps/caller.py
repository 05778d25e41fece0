"""Makes the usual requests, and prints the calls that each takes here and in the nodes, as JSON.

All clocks stand still during a request, and the client looks for answers only when the nodes are
idle. So the load of the machine changes nothing.

Arguments: `memory|disks FOLDER ADDRESS REDIS_ADDRESS PID...`.
"""

import importlib
import json
import os
import pickle
import re
import socket
import sys
import time
from contextlib import suppress
from functools import partial
from itertools import chain
from pathlib import Path

from tests.measure.steps import counting

RUNS = 7
"""The second cheapest counts: some requests are sampled, or meet background work."""
TICK_S = 0.001
WARM_UP = 100
PATIENCE_S = 50
TTL_S = 3600
SMALL = b"x" * 100
BATCH = [f"key:{number}" for number in range(100)]
DATABASES = range(16, 32)
STATE = re.compile(r"^State:\s+(\w).*^voluntary_ctxt_switches:\s+(\d+)", re.MULTILINE | re.DOTALL)


def plain_requests(cache, redis):
    """Write the keys, and yield the name of each request with its steps."""
    cache.set_many(dict.fromkeys(BATCH, SMALL), TTL_S, consistency="ALL")
    cache.set("page", b"x" * 20_000, TTL_S, consistency="ALL")
    cache.set("lasting", SMALL, consistency="ALL")
    for _ in range(WARM_UP):
        cache.get("absent")
    yield "get", partial(cache.get, BATCH[0])
    yield "get without a ttl", partial(cache.get, "lasting")
    yield "get of an absent key", partial(cache.get, "absent")
    yield "get at ONE", partial(cache.get, BATCH[0], consistency="ONE")
    yield "get of 20 kB", partial(cache.get, "page")
    yield "get_many of 100", partial(cache.get_many, BATCH)
    yield "set", partial(cache.set, BATCH[1], SMALL, TTL_S)
    yield "Redis GET", partial(redis_get, redis)
    yield "Redis SET", partial(redis_set, redis, b"key:2")


def ordered_requests(redis):
    """The same for ordered databases. The node of the connection leads them."""
    first, *others = DATABASES
    use_database(redis, first)
    yield "ordered GET", partial(redis_get, redis)
    yield "ordered SET", partial(redis_set, redis)
    push = partial(ask, redis, b":1", b"LPUSH", b"queue", SMALL)
    pop = partial(ask, redis, SMALL, b"BRPOP", b"queue", b"1")
    yield "ordered push and pop", push, pop
    for database in others:
        use_database(redis, database)
    yield "ordered GET, 16 databases", partial(redis_get, redis)


def requests_with_disks(cache, redis):
    yield "set, disks", partial(cache.set, "key:0", SMALL)
    use_database(redis, DATABASES[0])
    while not is_leader_in_sync(cache):  # after a slow first sync, both other owners are instead
        redis_set(redis)
    yield "ordered SET, disks", partial(redis_set, redis)


def is_leader_in_sync(cache):
    (log,) = cache.control("status", node="n1", local=1)["logs"]
    return log["leader"] in log["in_sync"]


def use_database(redis, database):
    ask(redis, b"+OK", b"SELECT", b"%d" % database)
    redis_set(redis)


def redis_get(redis):
    ask(redis, SMALL, b"GET", b"key:0")


def redis_set(redis, key=b"key:0"):
    ask(redis, b"+OK", b"SET", key, SMALL, b"EX", b"%d" % TTL_S)


def ask(redis, last_line, *words):
    """Send a command, and check the last line of its answer."""
    parts = [b"$%d\r\n%s\r\n" % (len(word), word) for word in words]
    redis.sendall(b"*%d\r\n" % len(words) + b"".join(parts))
    answer = redis.recv(4096)
    assert answer.endswith(last_line + b"\r\n"), answer


def thread_states(pids):
    """Return the state of each thread of the nodes, and how often it has begun to wait."""
    states = []
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):  # idle threads end
                status = (thread / "status").read_text()
                states.append(STATE.search(status).groups())
    return states


def wait_idle(pids):
    """Wait until all threads of the nodes sleep, and none has run between two looks."""
    before = None
    while True:
        states = thread_states(pids)
        if any(state != "S" for state, _ in states):
            time.sleep(TICK_S)
        elif states == before:
            return
        before = states


def wait_until_calm(cache):
    """Wait until the nodes take direct writes, which they refuse just after their start."""
    while True:
        before = cache.statistics()
        cache.set("calm", SMALL, consistency="ALL")
        after = cache.statistics()
        if after.direct > before.direct and after.handed_over == before.handed_over:
            return
        time.sleep(0.1)


def toggle_counting(pids):
    """Let the nodes begin or end to count, which makes them many times slower."""
    wait_idle(pids)
    for pid in pids:
        os.kill(int(pid), counting.TOGGLE)
    wait_idle(pids)


def count(steps, clock, trips, pids):
    """Return the calls of the client and of the nodes. Each step waits until these are idle."""
    runs = {"client": [], "nodes": []}
    toggle_counting(pids)
    for _ in range(RUNS):
        clock[0] += TICK_S
        wait_idle(pids)
        trips.seek(0, os.SEEK_END)
        own = []
        for step in steps:
            counting.begin(own, partial(wait_idle, pids))
            step()
            counting.end()
            wait_idle(pids)
        theirs = []
        while trips.peek():
            theirs += pickle.load(trips)
        runs["client"].append(own)
        runs["nodes"].append(theirs)
    toggle_counting(pids)
    return {side: sorted(some, key=len)[1] for side, some in runs.items()}


def main(storage, folder, address, redis_address, *pids):
    clock = counting.share_clock(Path(folder))
    connect = importlib.import_module("cluster.client.blocking").connect  # with that clock
    with connect(address, timeout=PATIENCE_S, direct=True) as cache:
        wait_until_calm(cache)
    clock[0] = counting.real_now() + TICK_S
    with (
        connect(address, timeout=PATIENCE_S) as cache,
        socket.create_connection(redis_address.split(":"), PATIENCE_S) as redis,
        Path(folder, counting.TRIPS_FILE).open("rb") as trips,
    ):
        if storage == "disks":
            requests = requests_with_disks(cache, redis)
        else:
            requests = chain(plain_requests(cache, redis), ordered_requests(redis))
        found = {name: count(steps, clock, trips, pids) for name, *steps in requests}
    json.dump(found, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
