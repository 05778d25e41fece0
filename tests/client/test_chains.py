"""The trace id by which a caller finds its last request in the traces of the nodes."""

import pytest

from cluster.core.messages.operations import FailureCode, Read, Refused, Write, chain_of, client_of
from cluster.errors import WrongValue
from tests.client.kit.fake_cluster import everywhere
from tests.kit.waiting import until


@everywhere()
async def test_the_chain_of_the_last_request_is_the_one_that_nodes_note(town):
    async with town.connect() as cache:
        assert cache.last_chain == 0
        await cache.set("key", 1)
        first = cache.last_chain
        [write] = town.requests(Write)
        assert first == chain_of(client_of(first), write.request_id)
        await cache.get("key")
        last = cache.last_chain
        assert last > first

        def noted():
            return last in [
                chain_of(client_of(first), read.request_id) for read in town.requests(Read)
            ]

        await until(noted)  # it may go to a second node, as the first one was late


@everywhere()
async def test_every_session_has_chains_of_its_own(town):
    async with town.connect() as one:
        await one.set("key", 1)
        session_part = client_of(one.last_chain)
        assert session_part
        await one.delete("key")
        assert client_of(one.last_chain) == session_part


@pytest.mark.slow
@everywhere()
async def test_a_failed_call_is_reported_while_the_client_is_idle(town):
    for node in town.nodes:
        node.script = lambda message: Refused(message.request_id, FailureCode.WRONG_VALUE, "no")
    async with town.connect() as cache:
        with pytest.raises(WrongValue) as raised:
            await cache.incr("key")
        await until(lambda: any(node.reports for node in town.nodes))
    [report] = [each for node in town.nodes for each in node.reports]
    assert (report.chain, report.name, report.key) == (raised.value.chain, "incr", b"key")
