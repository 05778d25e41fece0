"""The two servers of the benchmark, and how the same calls are timed on both."""

import socket
import time
from collections.abc import Callable
from itertools import islice
from statistics import median

import attrs
import hiredis

from cluster.bench.accounting import cpu_seconds
from cluster.net.addresses import parse_address

TIMEOUT_S = 600
PIPELINED_MAX = 1_000
SLICES = 5
SLICE_S = 0.025
"""The node's CPU time in one slice."""
REST_S = 0.01
REST_SHARE = 0.05
"""A server is at rest when it uses less than this share of a core for `REST_S`."""


@attrs.frozen
class Size:
    """The input of a row: the items in a collection or database and in a batch, and value size."""

    name: str
    items: int
    batch: int
    value_bytes: int


@attrs.frozen
class Cost:
    """The CPU time of one call, in the node and in Redis."""

    row: str
    size: Size
    node_us: float
    redis_us: float

    @property
    def ratio(self):
        return self.node_us / self.redis_us


class Link:
    """A connection to a Redis port, which raises error replies. It reconnects after QUIT."""

    def __init__(self, address, database=0):
        self._address, self._database = parse_address(address), database
        self._connect()

    def _connect(self):
        self._socket = socket.create_connection(self._address, TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()
        if self._database:
            self("SELECT", self._database)

    def close(self):
        self._socket.close()

    def send(self, *commands):
        self._socket.sendall(b"".join(map(hiredis.pack_command, commands)))

    def read(self):
        while (answer := self._reader.gets()) is False:
            if not (data := self._socket.recv(1 << 18)):
                raise EOFError
            self._reader.feed(data)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def __call__(self, *words):
        self.send(words)
        answer = self.read()
        if words[0] == "QUIT":
            self.close()
            self._connect()
        return answer

    def pipeline(self, commands):
        commands = iter(commands)
        while some := [*islice(commands, PIPELINED_MAX)]:
            self.send(*some)
            for _ in some:
                self.read()


@attrs.frozen
class Server:
    """A process and the address of its Redis port."""

    pid: int
    address: str

    def cpu_s(self):
        return cpu_seconds([self.pid])

    def rest(self, rest_s=REST_S):
        """Wait until the work in the background is done."""
        until = time.monotonic() + TIMEOUT_S
        while time.monotonic() < until:
            before = self.cpu_s()
            time.sleep(rest_s)
            if self.cpu_s() - before < REST_SHARE * rest_s:
                return
        raise TimeoutError(f"process {self.pid} is still busy after {TIMEOUT_S} s")


@attrs.frozen
class Load:
    """A server, and a function that gets the number of a call and makes that call.

    `settle` makes the server begin the work that it has put off.
    """

    server: Server
    call: Callable[[int], object]
    settle: Callable[[], object] = lambda: None

    def us_per_call(self, numbers, *, rests=False):
        """Make some calls. If the server `rests` then, their work in the background counts, too."""
        began = self.server.cpu_s()
        for number in numbers:
            self.call(number)
        if rests:
            self.settle()
            self.server.rest()
        return 1e6 * (self.server.cpu_s() - began) / len(numbers)


def repeated(ours, theirs):
    """Time calls that can be repeated, after a warm-up; returns the µs of each load."""
    last_us, _ = counted(ours, theirs, range(1))
    if last_us > 1e6 * SLICES * SLICE_S:
        return counted(ours, theirs, range(1, 2))
    slices, done = [], 1
    for _ in range(1 + SLICES):
        numbers = range(done, done + max(1, round(1e6 * SLICE_S / max(last_us, 50))))
        slices.append((ours.us_per_call(numbers), theirs.us_per_call(numbers)))
        done, last_us = numbers.stop, slices[-1][0]
    ours.server.rest()
    return tuple(map(median, zip(*slices[1:], strict=True)))


def counted(ours, theirs, numbers):
    """Time some calls with their work in the background; returns the µs of each load."""
    return ours.us_per_call(numbers, rests=True), theirs.us_per_call(numbers)
