"""Makes the usual requests, and prints the calls that each takes here and in the nodes, as JSON.

All clocks stand still during a request, and the client looks for answers only when the nodes are
idle. So the load of the machine changes nothing. Arguments: `FOLDER ADDRESS REDIS_ADDRESS PID...`.
"""

import importlib
import json
import os
import pickle
import socket
import sys
import time
from functools import partial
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


def requests_of(cache, redis):
    """Write the keys, and return the requests by name."""
    cache.set_many(dict.fromkeys(BATCH, SMALL), TTL_S, consistency="ALL")
    cache.set("page", b"x" * 20_000, TTL_S, consistency="ALL")
    cache.set("lasting", SMALL, consistency="ALL")
    return {
        "get": partial(cache.get, BATCH[0]),
        "get without a ttl": partial(cache.get, "lasting"),
        "get of an absent key": partial(cache.get, "absent"),
        "get at ONE": partial(cache.get, BATCH[0], consistency="ONE"),
        "get of 20 kB": partial(cache.get, "page"),
        "get_many of 100": partial(cache.get_many, BATCH),
        "set": partial(cache.set, BATCH[1], SMALL, TTL_S),
        "Redis GET": partial(ask, redis, b"GET", b"key:0"),
        "Redis SET": partial(ask, redis, b"SET", b"key:2", SMALL, b"EX", b"%d" % TTL_S),
    }


def ask(redis, *words):
    parts = [b"$%d\r\n%s\r\n" % (len(word), word) for word in words]
    redis.sendall(b"*%d\r\n" % len(words) + b"".join(parts))
    answer = redis.recv(4096)
    assert answer.endswith((b"OK\r\n", SMALL + b"\r\n")), answer


def wait_idle(pids):
    """Wait until all nodes sleep, and none has run between two looks."""
    before = None
    while True:
        lines = [Path(f"/proc/{pid}/status").read_text().splitlines() for pid in pids]
        states = [each for some in lines for each in some if each.startswith(("State", "volunt"))]
        if states == before and sum("(sleeping)" in each for each in states) == len(pids):
            return
        if any("(running)" in each for each in states):
            time.sleep(TICK_S)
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


def count(request, clock, trips, pids):
    """Return the calls of the client and of the nodes."""
    runs = {"client": [], "nodes": []}
    for _ in range(RUNS):
        clock[0] += TICK_S
        wait_idle(pids)
        trips.seek(0, os.SEEK_END)
        own = []
        counting.begin(own, partial(wait_idle, pids))
        request()
        counting.end()
        wait_idle(pids)
        theirs = []
        while trips.peek():
            theirs += pickle.load(trips)
        runs["client"].append(own)
        runs["nodes"].append(theirs)
    return {side: sorted(some, key=len)[1] for side, some in runs.items()}


def main(folder, address, redis_address, *pids):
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
        requests = requests_of(cache, redis)
        for _ in range(WARM_UP):
            cache.get("absent")
        for pid in pids:
            os.kill(int(pid), counting.BEGIN)
        found = {name: count(request, clock, trips, pids) for name, request in requests.items()}
    json.dump(found, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
