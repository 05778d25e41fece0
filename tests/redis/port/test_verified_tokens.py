"""Clients notice nothing when the node has to ask the token verifier again."""

from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.core.reserved_keys import DATABASES
from cluster.gateway.access.token_verifier import VERIFIED_MS
from tests.gateway.kit.identities import known
from tests.redis.port.ports import ports, say

EXPIRED_S = VERIFIED_MS / 1000 + 1
ORDERED = min(DATABASES)


class Verifier:
    def __init__(self):
        self.revoked = set()

    def verify(self, token):
        return None if token in self.revoked else {"id": token, "scopes": ["read", "write"]}


@asynccontextmanager
async def verified(count=1):
    """Yield a verifier, and clients with different tokens that it has accepted."""
    async with ports(1) as (cluster, connect):
        access_control = cluster["n1"].node.control.access_control
        access_control.authority.put_in_force(known("all").authority.rules)
        access_control._identities.verifier = verifier = Verifier()
        links = [await connect("n1") for _ in range(count)]
        for number, link in enumerate(links):
            assert await say(link, f"AUTH token{number}") == "OK"
        yield verifier, *links


@pytest.mark.slow
@virtual()
async def test_a_large_value_may_be_the_first_command_afterwards():
    async with verified() as (_, link):
        await trio.sleep(EXPIRED_S)
        assert await say(link, "SET k " + "v" * 200_000) == "OK"


@pytest.mark.slow
@virtual()
async def test_a_subscriber_stays():
    async with verified(2) as (_, listener, publisher):
        await say(listener, "SUBSCRIBE news")
        await trio.sleep(EXPIRED_S)
        assert await say(publisher, "PUBLISH news hello") == 1
        await trio.sleep(1)
        assert await say(publisher, "PUBLISH news again") == 1


@pytest.mark.slow
@virtual()
async def test_a_blocking_pop_goes_on():
    async with verified(2) as (_, worker, producer), trio.open_nursery() as nursery:

        async def push():
            await trio.sleep(20)
            await say(producer, f"SELECT {ORDERED}", "LPUSH jobs one")

        await say(worker, f"SELECT {ORDERED}")
        await trio.sleep(EXPIRED_S - 10)
        nursery.start_soon(push)
        assert await say(worker, "BRPOP jobs 30") == ["jobs", "one"]


@pytest.mark.slow
@virtual()
async def test_a_subscriber_whose_token_was_revoked_is_cut_off():
    async with verified(2) as (verifier, listener, publisher):
        await say(listener, "SUBSCRIBE news")
        verifier.revoked.add("token0")
        await trio.sleep(EXPIRED_S)
        await say(publisher, "PUBLISH news hello")
        await trio.sleep(1)
        assert await say(publisher, "PUBLISH news again") == 0
