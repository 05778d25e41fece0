"""Fills a database with sessions, and makes the loads that read and write them."""

import itertools
import random
from hashlib import md5

import trio

from tests.measure.ordered.comparing import Callers, rest

SESSION_BYTES = 400
LIFETIME_S = 86_400
CONNECTIONS = 50
FILLED_AT_ONCE = 1_000


def session_keys(count):
    """Return keys of 40 bytes. Those of a smaller count are the first ones of a larger count."""
    return [b"session:%b" % md5(b"%d" % number).hexdigest().encode() for number in range(count)]


def storing(key, value_bytes):
    """Return the command that gives a session a new value and a new expiry."""
    return "SET", key, random.randbytes(value_bytes), "EX", LIFETIME_S


async def fill(all_servers, keys, value_bytes=SESSION_BYTES):
    """Store random values at all servers at once, and wait until they rest."""

    async def fill_one(servers):
        leader, *_ = await servers.addresses()
        client = await servers.connect(leader)
        for start in range(0, len(keys), FILLED_AT_ONCE):
            some = keys[start : start + FILLED_AT_ONCE]
            await client.ask({0: [storing(key, value_bytes) for key in some]})

    async with trio.open_nursery() as nursery:
        for servers in all_servers:
            nursery.start_soon(fill_one, servers)
    await rest(all_servers)


async def gets(servers, keys):
    """Return a load of sequential `GET`s at the leader."""
    leader, *_ = await servers.addresses()
    client = await servers.connect(leader)
    return Callers((client, ("GET", random.choice(keys))) for _ in itertools.count())


async def sets(servers, keys, connections=1, value_bytes=SESSION_BYTES):
    """Return a load of `SET`s at the leader, each of which gives a random key a new value."""

    def calls(client):
        while True:
            yield client, storing(random.choice(keys), value_bytes)

    leader, *_ = await servers.addresses()
    return Callers(*[calls(await servers.connect(leader)) for _ in range(connections)])
