"""Faults that nodes know nothing of: a proxy that delays, a slow disk, and a flood of requests."""

import math
import sys
from contextlib import suppress

import trio

_NODE_WITH_SLOW_DISK = """
import os, runpy, time
from cluster.services.journal import syncing

write_synced = syncing.write_synced

def write_slowly(*arguments):
    if os.path.exists(os.path.join({folder!r}, f"slow-disk-{{os.getpid()}}")):
        time.sleep({delay_s})
    write_synced(*arguments)

syncing.write_synced = write_slowly
runpy.run_module("cluster.node", run_name="__main__")
"""


def node_with_slow_disk(folder, delay_s):
    """Return the command of a node whose syncs are slow while `folder` has `slow-disk-PID`."""
    return sys.executable, "-c", _NODE_WITH_SLOW_DISK.format(folder=str(folder), delay_s=delay_s)


class DelayingProxy:
    """Passes connections on to a port of the loopback; bytes towards it take `delay_s`."""

    def __init__(self, port):
        self.delay_s = 0.0
        self.address = ""
        self._port = port

    async def serve(self, outer):
        with suppress(OSError):  # the node does not listen yet
            inner = await trio.open_tcp_stream("127.0.0.1", self._port)
            async with inner, trio.open_nursery() as nursery:
                for source, target in ((outer, inner), (inner, outer)):
                    into, out_of = trio.open_memory_channel(math.inf)
                    nursery.start_soon(self._read, source, into, target is inner)
                    nursery.start_soon(self._write, out_of, target, nursery.cancel_scope)

    async def _read(self, source, into, is_delayed):
        with into, suppress(trio.BrokenResourceError):
            async for data in source:
                into.send_nowait((trio.current_time() + self.delay_s * is_delayed, data))

    async def _write(self, out_of, target, connection):
        with suppress(trio.BrokenResourceError):
            async for due, data in out_of:
                await trio.sleep_until(due)
                await target.send_all(data)
        connection.cancel()


async def flood(port, commands):
    """Send a Redis port of the loopback a pipeline of reads, which that node alone answers."""
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(b"READONLY\r\n" + b"STRLEN absent\r\n" * commands + b"QUIT\r\n")
        async for _ in stream:
            pass
