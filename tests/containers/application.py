"""Runs next to a deployment, and uses both the Python client and the ordered Redis port.

    application.py write|check|backup NODES REDIS TOKEN

`write` writes and reads keys until its input ends, and prints each acknowledged key and each
failure. `check` reads keys from its input, and prints the lost ones. `backup` prints the time
of the last backup that a node knows of.
"""

import itertools
import select
import socket
import sys
import time

import hiredis

from cluster.client.blocking import connect
from cluster.errors import ClusterError

TIMEOUT_S = 10
PAUSE_S = 0.1
RECONNECT_PAUSES_S = (0.1, 0.5, 1)


class Redis:
    """A minimal client, because the image has no redis-py. Like that, it retries three times."""

    def __init__(self, address, token):
        self._address = address.split(":")
        self._token = token
        self._link = None

    def set(self, key, value):
        assert self._ask("SET", key, value) == "OK"

    def get(self, key):
        return self._ask("GET", key)

    def _ask(self, *command):
        for pause_s in RECONNECT_PAUSES_S:
            try:
                return self._ask_once(command)
            except ConnectionError:
                time.sleep(pause_s)
        return self._ask_once(command)

    def _ask_once(self, command):
        link, self._link = self._link, None
        commands = [command] if link else [("AUTH", self._token), command]
        link = link or socket.create_connection(self._address, TIMEOUT_S)
        reader = hiredis.Reader(encoding="utf-8")
        for each in commands:
            link.sendall(hiredis.pack_command(each))
            while (reply := reader.gets()) is False:
                if not (data := link.recv(4096)):
                    raise ConnectionResetError
                reader.feed(data)
            if isinstance(reply, hiredis.ReplyError):
                raise reply
        self._link = link
        return reply


def write(clients):
    for number, name in enumerate(itertools.cycle(clients), start=time.time_ns()):
        has_input_ended, _, _ = select.select([sys.stdin], [], [], PAUSE_S)
        if has_input_ended:
            return
        key = f"{name}:{number}"
        try:
            clients[name].set(key, key)
            print(key, flush=True)  # noqa: T201
            assert clients[name].get(key) == key
        except (ClusterError, OSError, hiredis.ReplyError) as error:
            print(f"failed {key}: {error!r}", flush=True)  # noqa: T201


def check(clients):
    for key in sys.stdin.read().split():
        if clients[key.partition(":")[0]].get(key) != key:
            print(key)  # noqa: T201


def backup(clients):
    metrics = clients["python"].control("stats")["metrics"]
    print(metrics["hypercache_dist_backup_timestamp_seconds"]["series"][0]["value"])  # noqa: T201


if __name__ == "__main__":
    mode, nodes, redis, token = sys.argv[1:]
    with connect(nodes, token=token, timeout=TIMEOUT_S) as cache:
        clients = {"python": cache, "redis": Redis(redis, token)}
        {"write": write, "check": check, "backup": backup}[mode](clients)
