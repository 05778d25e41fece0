"""Writes, counts and deletes by any client, and notes what was acknowledged.

    python steady_user.py NAME TIMEOUT_S ADDRESS...

As a program it uses the release in PYTHONPATH. It makes some more turns for each line of its input
and answers with an empty line. When its input ends, it prints what its keys must hold, as JSON.
"""

import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

TURNS = 6
PAUSE_S = 0.05


class SteadyUser:
    """Works in a thread for as long as its block lasts; the first failed call ends it.

    Attributes:
        expected: the number that each of its keys holds; None for a deleted one.
    """

    def __init__(self, name, client):
        self.name, self.client, self.expected = name, client, {}
        self._turn, self._is_over, self._thread = 0, threading.Event(), ThreadPoolExecutor(1)

    def __enter__(self):
        self._work = self._thread.submit(self._go_on)
        return self

    def __exit__(self, *_):
        self._is_over.set()
        self._thread.shutdown()
        self._work.result()

    def wait_for_turns(self):
        """Return after some more turns, or raise the error of the call that has failed."""
        until = self._turn + TURNS
        while self._turn < until:
            if self._work.done():
                self._work.result()
                return
            time.sleep(PAUSE_S)

    def _go_on(self):
        client, counter = self.client, f"{self.name}-count"
        while not self._is_over.wait(PAUSE_S):
            turn = self._turn + 1
            key, earlier = f"{self.name}-{turn}", f"{self.name}-{turn // 2}"
            client.set(key, turn)
            assert client.incr(counter) == turn
            assert int(client.get(key)) == turn
            self.expected |= {key: turn, counter: turn}
            if turn % 4 == 0:  # a key of long ago, which a node that is down now has on its disk
                client.delete(earlier)
                self.expected[earlier] = None
            self._turn = turn


if __name__ == "__main__":
    from cluster.client.blocking import connect

    name, timeout_s, *addresses = sys.argv[1:]
    with connect(*addresses, timeout=float(timeout_s)) as cache, SteadyUser(name, cache) as user:
        for _ in sys.stdin:
            user.wait_for_turns()
            print(flush=True)  # noqa: T201
    json.dump(user.expected, sys.stdout)
