"""After a crash of all nodes, `doctor` names the span in doubt until it is acknowledged.

Exit codes besides 0: 3 (not done, or not in time).
"""

import json

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Unavailable
from cluster.management.diagnosis.answers import time_text
from tests.cli.backups.test_backup import run
from tests.cli.commands.test_survey import three_nodes
from tests.cluster.kit.memory_cluster import empty_cluster
from tests.cluster.storage.test_disk import NAMES, start

UNTIL = "hypercache_dist_possible_data_loss_until_timestamp_seconds"


async def finding(cluster):
    findings = json.loads((await run(cluster, "doctor", "--json")).out)["findings"]
    return next(each for each in findings if each["check"] == "no writes were lost")


@pytest.mark.slow
@virtual()
async def test_finding_and_gauges_end_on_all_members():
    async with empty_cluster() as cluster:
        await start(cluster)
        await trio.sleep(2)
        for name in NAMES:
            cluster.kill(name)
        await start(cluster)
        from_ms = min([(await cluster.ask(name, "status"))["loss"]["from_ms"] for name in NAMES])
        assert f"made from {time_text(from_ms)} to " in (await finding(cluster))["seen"]
        assert all(cluster[name].counter(UNTIL) for name in NAMES)
        ran = await run(cluster, "acknowledge-loss")
        assert (ran.code, ran.out.count(b"acknowledged: writes from ")) == (0, 3)
        assert (await finding(cluster))["ok"]
        assert not any(cluster[name].counter(UNTIL) for name in NAMES)
        again = await run(cluster, "acknowledge-loss", "--json")
        assert json.loads(again.out) == {"nodes": [{"node": name, "loss": None} for name in NAMES]}


async def test_members_that_take_no_acknowledgement_are_named():
    def at_n1(member="n1"):
        if member == "n3":
            raise Unavailable("n1 cannot reach n3")
        return {"node": member, "loss": None}

    world = three_nodes()
    world.nodes["n1:1"]["acknowledge_loss"] = at_n1
    world.nodes["n2:1"]["acknowledge_loss"] = Unavailable("no route")
    world.nodes["n3:1"]["acknowledge_loss"] = Unavailable("no route")
    ran = await world.run("acknowledge-loss")
    assert ran.code == 3
    assert ran.out.decode().splitlines()[1:] == [
        "n1\treports no loss",
        "n2\treports no loss",
        "n3\tsilent: no route; other nodes see it alive",
    ]
