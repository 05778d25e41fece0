"""A node shows the trace records of a request, whatever the format of its id."""

import pytest
import trio

from actors.testing import virtual
from tests.gateway.kit.fake_node import fake_node

CHAIN = 0xF571BF33_00000001


@pytest.mark.parametrize("form", [f"{CHAIN:x}", f"{CHAIN:#X}", str(CHAIN), f"chain={CHAIN:x}"])
@virtual()
async def test_a_chain_is_found_in_every_form_that_is_shown(form):
    async with fake_node() as node:
        node.system.ref("peers").tell("wrong", chain=CHAIN)
        await trio.sleep(0.1)
        body = await node.control.answer("trace", {"chain": form}, 1)
    assert body["chain"] == f"{CHAIN:x}"
    assert body["records"]


@virtual()
async def test_no_key_is_shown_of_a_call_or_of_those_that_it_links_to():
    async with fake_node() as node:
        node.system.trace.add("attempt", "c1", "Write", chain=CHAIN, message_id=7, outcome="n1")
        for chain in (CHAIN, 7):
            node.system.trace.add("note", "c1", "Key", chain=chain, outcome="private")
            node.system.trace.add("call", "c1", "set", chain=chain, outcome="ok")
        body = await node.control.answer("trace", {"chain": f"{CHAIN:x}"}, 1)
    assert [each["type"] for each in body["related"]] == ["set"]
    assert "private" not in str(body)
