"""A cluster of the first release is upgraded node by node while clients use it."""

import subprocess
import sys
from pathlib import Path

import attrs
import pytest
import trio

from cluster.client import connect
from cluster.errors import Timeout
from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_restart import Load, drain
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
FIRST_RELEASE = "a095549"
CALLERS = 6


@attrs.define
class QuorumLoad(Load):
    """Writes and reads at `QUORUM`; any error except an unknown outcome ends the test."""

    unknown: list = attrs.field(factory=list)
    open: set = attrs.field(factory=set)

    async def wait_for_open_writes(self):
        """Wait for the writes under way: those at a node that has ended fail once it is back."""
        waiting = set(self.open)
        with trio.fail_after(2 * PATIENCE_S):
            while not waiting.isdisjoint(self.open):  # noqa: ASYNC110 - the callers are many
                await trio.sleep(0.01)

    async def work(self, key, value):
        self.open.add(key)
        try:
            await self.cache.set(key, value)
        except Timeout as error:
            self.unknown.append(str(error))
            return
        finally:
            self.open.remove(key)
        self.written[key] = value
        assert await self.cache.get(key) == value


def lay_out(folder):
    """Create a directory for each node that contains the source of the first release."""
    source = folder / "first"
    source.mkdir()
    command = ["git", "archive", FIRST_RELEASE, "actors", "cluster"]
    packed = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"commit {FIRST_RELEASE} is not there: this is no full clone")
    subprocess.run(["tar", "-x", "-C", source], input=packed.stdout, check=True)
    for node in ("n1", "n2", "n3"):
        (folder / node).symlink_to(source)


async def test_nodes_are_upgraded_one_after_the_other_under_load(tmp_path):
    lay_out(tmp_path)
    python = ("env", f"PYTHONPATH={tmp_path}/{{node}}", sys.executable, "-P")
    command = (*python, "-m", "cluster.node")
    async with (
        launch_cluster(3, options=UNHURRIED, command=command, log_dir=tmp_path / "logs") as cluster,
        connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
    ):
        load = QuorumLoad(cache)
        async with trio.open_nursery() as nursery:
            for number in range(CALLERS):
                nursery.start_soon(load.call, number)
            for node in cluster.nodes:
                assert await node.terminate() == 0
                (tmp_path / node.id).unlink()
                (tmp_path / node.id).symlink_to(ROOT)
                await node.restart()
            await load.wait_for_open_writes()
            unknown = len(load.unknown)
            # From now on all are of this release, whose nodes part from their clients.
            ran = await drain(cluster, cluster.nodes[0])
            assert ran.returncode == 0, ran.stderr
            await cluster.nodes[0].wait()
            await cluster.nodes[0].restart()
            nursery.cancel_scope.cancel()
        assert load.unknown[unknown:] == []
        assert unknown < CALLERS * len(cluster.nodes)
        assert len(load.written) > 100
        assert await cache.get_many(load.written) == load.written
