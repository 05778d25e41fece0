"""Stands for a network: passes TCP connections on, and holds their bytes for a moment each way.

    relay.py HOLD_FILE PORT:TARGET_PORT ...

The file has the seconds to hold as a double, which another process may change. All ports are on
loopback. Unlike the kernel's netem, this needs no privileges.
"""

import contextlib
import mmap
import select
import socket
import sys
import time
from collections import deque
from pathlib import Path

HOST = "127.0.0.1"
READ_BYTES = 120 * 1024
SEND_TIMEOUT_S = 10.0


class Relay:
    """One thread for all connections. It waits by `select`, whose timeout has microseconds."""

    def __init__(self, targets, hold):
        self._targets = {socket.create_server((HOST, port)): to for port, to in targets}
        self._hold = hold
        self._others = {}
        """For each socket that is read, the one that gets its bytes."""
        self._held = deque()

    def run(self):
        while True:
            wait_s = max(0.0, self._held[0][0] - time.monotonic()) if self._held else None
            for ready in select.select([*self._targets, *self._others], [], [], wait_s)[0]:
                if ready in self._targets:
                    self._accept(ready)
                else:
                    self._read(ready)
            while self._held and self._held[0][0] <= time.monotonic():
                self._pass_on(*self._held.popleft()[1:])

    def _accept(self, listener):
        near, _ = listener.accept()
        try:
            far = socket.create_connection((HOST, self._targets[listener]))
        except ConnectionRefusedError:  # the server is starting, and its client dials again
            near.close()
            return
        for one, other in ((near, far), (far, near)):
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            one.settimeout(SEND_TIMEOUT_S)
            self._others[one] = other

    def _read(self, source):
        try:
            data = source.recv(READ_BYTES)
        except ConnectionError:
            data = b""
        other = self._others[source] if data else self._others.pop(source)
        self._held.append((time.monotonic() + self._hold[0], other, data))

    def _pass_on(self, target, data):
        if not data:
            self._others.pop(target, None)
            target.close()
            return
        with contextlib.suppress(ConnectionError):  # the next read finds the end
            target.sendall(data)


def shared_hold(path):
    """Return a list of one number, the seconds to hold."""
    with Path(path).open("r+b") as file:
        return memoryview(mmap.mmap(file.fileno(), 0)).cast("d")


if __name__ == "__main__":
    Relay([map(int, each.split(":")) for each in sys.argv[2:]], shared_hold(sys.argv[1])).run()
