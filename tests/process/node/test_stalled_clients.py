"""The resident memory of a real node whose clients read no answers."""

import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.measure.memory.resident import (
    LIMIT_MIB,
    MIB,
    client_of,
    command,
    connected,
    in_thread,
    write,
)

pytestmark = [
    pytest.mark.process,
    pytest.mark.nightly,
    pytest.mark.skipif(sys.platform != "linux", reason="it reads the peak from /proc"),
]

PEAK_MIB_MAX = 270
"""The node takes about 260 MiB, and 290 or more if the answers of closed connections stay."""


def peak_mib(node):
    rows = map(str.split, Path(f"/proc/{node.pid}/status").read_text().splitlines())
    return next(int(row[1]) >> 10 for row in rows if row[0] == "VmHWM:")


async def test_the_answers_of_closed_connections_leave_their_room_to_transactions():
    def load(node):
        with ExitStack() as stack:
            write(node, "full", 10_000, LIMIT_MIB * MIB)
            client_of(node).set("large", bytes(MIB))
            for each in connected(node, stack, 200):
                each.sendall(b"GET large\r\n" * 50)
            time.sleep(3)  # so that the node has made the answers
            for each in connected(node, stack, 8):
                with suppress(OSError):  # the node may close a connection that has no room
                    each.sendall(b"MULTI\r\n" + command(b"SET", b"key", bytes(100_000)) * 1000)
            assert peak_mib(node) < PEAK_MIB_MAX

    await in_thread(load)()
