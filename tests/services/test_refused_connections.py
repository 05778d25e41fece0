"""Connections that a full node refuses are failed calls in its trace, and no network fault."""

import json
from unittest.mock import patch

import pytest
import trio

from actors.calls import listed_calls, memory_as_source
from actors.testing import virtual
from cluster.gateway.access.client_slots import ClientSlots
from cluster.services.call_records import REFUSALS_PER_S, RefusedConnections
from tests.cli.commands.test_story import kept_codes
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster


def failed(trace):
    return listed_calls(memory_as_source(trace, []), 100, failed=True)


@pytest.mark.slow
@virtual()
async def test_a_node_without_a_slot_for_clients_says_so():
    async with memory_cluster() as cluster:
        take = ClientSlots.take

        def take_unless_n3(slots, *arguments):
            return "n3 is full" if slots._node_id == "n3" else take(slots, *arguments)

        with patch.object(ClientSlots, "take", take_unless_n3):
            ran = await SimulatedShell(cluster).run("doctor", "--json")
        call, *_ = failed(cluster["n3"].node.system.trace)
    assert (call["type"], call["outcome"], call["reason"]) == ("CONNECT", "refused", "n3 is full")
    roots = [x for x in json.loads(ran.out)["findings"] if x["advice"] and not x["caused_by"]]
    assert [each["headline"] for each in roots] == ["Node n3 cannot accept connections"]


@virtual()
async def test_beyond_the_limit_the_story_says_that_there_are_more():
    async with memory_cluster(1) as cluster:
        node = cluster["n1"].node
        refused = RefusedConnections(node._wiring.node, "http")
        for count in (REFUSALS_PER_S, 3 * REFUSALS_PER_S):
            assert "refuses_many_connections" not in kept_codes(node.system.trace)
            await trio.sleep(1)
            for _ in range(count):
                refused.record("full", "web:1")
        assert len(failed(node.system.trace)) == 2 * REFUSALS_PER_S
        assert "refuses_many_connections" in kept_codes(node.system.trace)
