"""Runs in a container of the Compose network, and uses both the Python client and HAProxy.

`write` prints each acknowledged key until its input ends. `check` reads those keys from its input,
and prints the lost ones.
"""

import itertools
import select
import socket
import sys
from pathlib import Path

import hiredis

from cluster.client.blocking import connect
from cluster.errors import ClusterError

TOKEN = Path("/etc/auth/app.token").read_text().strip()
TIMEOUT_S = 10
PAUSE_S = 0.05


class Redis:
    """A minimal client, because the image has no redis-py."""

    def set(self, key, value):
        assert self._ask("SET", key, value) == "OK"

    def get(self, key):
        return self._ask("GET", key)

    def _ask(self, *command):
        reader = hiredis.Reader(encoding="utf-8")
        with socket.create_connection(("redis", 6379), TIMEOUT_S) as link:
            for each in (("AUTH", TOKEN), command):
                link.sendall(hiredis.pack_command(each))
                while (reply := reader.gets()) is False:
                    if not (data := link.recv(4096)):
                        raise ConnectionResetError
                    reader.feed(data)
                if isinstance(reply, hiredis.ReplyError):
                    raise reply
        return reply


def write(clients):
    for number, name in enumerate(itertools.cycle(clients)):
        has_input_ended, _, _ = select.select([sys.stdin], [], [], PAUSE_S)
        if has_input_ended:
            return
        key = f"{name}:{number}"
        try:
            clients[name].set(key, key)
        except (ClusterError, OSError, hiredis.ReplyError) as error:
            print(f"{key} failed: {error!r}", file=sys.stderr)  # noqa: T201
        else:
            print(key, flush=True)  # noqa: T201


def check(clients):
    for key in sys.stdin.read().split():
        if clients[key.partition(":")[0]].get(key) != key:
            print(key)  # noqa: T201


if __name__ == "__main__":
    with connect("n1:7946,n2:7946,n3:7946", token=TOKEN, timeout=TIMEOUT_S) as cache:
        {"write": write, "check": check}[sys.argv[1]]({"python": cache, "redis": Redis()})
