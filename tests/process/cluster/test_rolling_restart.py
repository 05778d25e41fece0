"""Real nodes are drained and restarted, one after the other.

`test_switching_on` shows that clients notice nothing, even while the nodes get new options.
"""

import subprocess
import sys

import attrs
import pytest
import trio

from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

PAUSE_S = 0.01


@attrs.define
class Load:
    """Callers that write, increment and read in a loop; any error ends the test."""

    cache: object
    written: dict = attrs.field(factory=dict)
    added: int = 0

    async def call(self, number):
        turn = 0
        while True:
            turn += 1
            await self.work(f"key-{number}-{turn}", turn)
            await trio.sleep(PAUSE_S)

    async def work(self, key, value):
        await self.cache.set(key, value)
        self.written[key] = value
        await self.cache.incr("counter")
        self.added += 1
        assert await self.cache.get(key) == value


def draining(cluster, node):
    """Return the command `drain` for a node, sent to the other nodes."""
    targets = [part for each in cluster.nodes if each is not node for part in ("--target", each.ws)]
    return [sys.executable, "-m", "cluster", "drain", node.id, *targets]


async def drain(cluster, node, options=()):
    """Run the command `drain` for a node to its end."""
    with trio.fail_after(2 * PATIENCE_S):
        return await trio.run_process(
            [*draining(cluster, node), *options],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )


@pytest.mark.nightly
async def test_a_node_stays_until_another_one_is_back(local_cluster):
    first, _, last = local_cluster.nodes
    await last.kill()
    command = await trio.lowlevel.open_process(
        draining(local_cluster, first), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    )
    try:
        with trio.fail_after(2 * PATIENCE_S):
            said = ""
            while "n1 is needed: n3 cannot be reached" not in said:
                told = await command.stderr.receive_some()
                assert told, said
                said += told.decode()
            assert first.running
            await last.restart()
            assert await command.wait() == 0
            assert await first.wait() == 0
    finally:
        command.kill()
        await command.wait()
        await command.stderr.aclose()
