"""Commands give distant nodes as much time as `--timeout` allows."""

from unittest.mock import AsyncMock

import pytest
import trio

from actors.testing import virtual
from cluster.cli.commands import drain
from tests.cli.backups.test_backup import run
from tests.cluster.kit.memory_cluster import memory_cluster


@pytest.mark.slow
@pytest.mark.parametrize("command", ["plan weight n1=2", "drain n1"])
@virtual()
async def test_a_longer_timeout_reaches_distant_members(command, monkeypatch):
    monkeypatch.setattr(drain, "_wait_for_exit", AsyncMock())  # no process exits here
    async with memory_cluster(probe_timeout_s=2.0, probe_interval_s=4.0) as cluster:
        await trio.sleep(5)
        cluster.network.faults.delay(cluster.names, cluster.names, 0.45, 0.45)
        refused = await run(cluster, *command.split())
        assert refused.code == 3
        assert "--timeout" in refused.err
        assert (await run(cluster, *command.split(), "--timeout", "10s")).code == 0


@pytest.mark.slow
@virtual()
async def test_plan_asks_the_next_target_if_a_handshake_times_out():
    async with memory_cluster() as cluster:
        cluster.network.faults.drop("n1", "shell", 1.0)
        assert (await run(cluster, "plan", "weight", "n2=2")).code == 0
