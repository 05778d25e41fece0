"""Operations of all kinds on a key, in every order, give the same answers as Redis."""

import random
import time
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import product

import attrs
import pytest
import trio

from cluster.client import Consistency, Stamp
from cluster.errors import BatchError, ClusterError, Unavailable
from tests.process.kit.breaking import PATIENCE_S, through

pytestmark = pytest.mark.process

KEYS_AT_ONCE = 100

SET_S, SHORTER_S, LONGER_S = 2000, 1000, 3000
"""Times to live, so different that the expiry of a key identifies its origin."""

OPERATIONS = {
    "add": lambda cache, key, value, _: cache.add(key, value),
    "set": lambda cache, key, value, how: cache.set(key, value, SET_S, **how),
    "get": lambda cache, key, _, how: cache.get(key, **how),
    "expire": lambda cache, key, _, how: cache.expire(key, SHORTER_S, **how),
    "persist": lambda cache, key, _, how: cache.expire(key, None, **how),
    "touch": lambda cache, key, _, how: cache.touch(key, LONGER_S, **how),
    "delete": lambda cache, key, _, how: cache.delete(key, **how),
    "incr": lambda cache, key, _, __: cache.incr(key),
    "replace": lambda cache, key, value, _: cache.replace(key, value),
}
ONE, QUORUM, ALL, LINEARIZABLE = Consistency
LEVELS = {level.name: (level,) * 4 for level in Consistency}
LEVELS["mixed"] = (QUORUM, LINEARIZABLE, ALL, QUORUM)
"""The levels of the first, second and third operation, and of the read after them."""

ORDERS = list(product(OPERATIONS, repeat=3))
"""All orders of three operations. These include the pairs, since a get of an absent key changes
nothing.
"""


@attrs.define
class RedisKey:
    """A key in Redis, and the answer to each operation on it."""

    value: int | None = None
    ttl_s: int | None = None

    def answer(self, operation, value):
        """Return the answer of Redis; True stands for a stamp."""
        is_there = self.value is not None
        match operation:
            case "get":
                return self.value
            case "set":
                self.value, self.ttl_s = value, SET_S
                return True
            case "delete":
                self.value = self.ttl_s = None
                return True
            case "incr":
                self.value = (self.value or 0) + 1
                return self.value
            case "add" | "replace":  # SET NX, and SET XX KEEPTTL
                if is_there is (operation == "add"):
                    return None
                self.value = value
                return True
            case "expire" | "persist" if is_there:
                self.ttl_s = SHORTER_S if operation == "expire" else None
            case "touch" if self.ttl_s is not None:
                self.ttl_s = LONGER_S
        return is_there


@asynccontextmanager
async def clients_of_each(cluster):
    """Connect a client to each node, which talks to that node only."""
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(through(cluster, node)) for node in cluster.nodes]


async def answer_of(operation, *arguments):
    """Retry an operation while too few nodes are available, which happens on a busy machine."""
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                answer = await operation(*arguments)
            except Unavailable:
                await trio.sleep(0.05)
            except ClusterError as error:
                return repr(error)
            else:
                return True if isinstance(answer, Stamp) else answer


async def held(cache, key, begun, how):
    """Return the state of a key in the terms of Redis; its steps began at `begun`.

    The time to live is rounded to 1,000 s, so that it equals the constant that set it.
    """
    entry = await cache.get_entry(key, **how)
    if entry is None:
        return RedisKey()
    left_s = entry.expires_at and round((entry.expires_at - begun) / 1000) * 1000
    return RedisKey(entry.value, left_s)


async def played(clients, levels, key, order):
    """Return the cluster's answers with the final state, and those of Redis."""
    redis, answers, expected = RedisKey(), [], []
    begun = time.time()
    for value, (operation, client, level) in enumerate(zip(order, clients, levels, strict=False)):
        how = {"consistency": level}
        answers.append(await answer_of(OPERATIONS[operation], client, key, value, how))
        expected.append(redis.answer(operation, value))
    answers.append(await answer_of(held, clients[-1], key, begun, {"consistency": levels[-1]}))
    return answers, [*expected, redis]


async def differences(cluster, name, orders=ORDERS):
    """Return the keys whose answers differ from those of Redis."""
    levels, chance = LEVELS[name], random.Random(name)
    limit = trio.CapacityLimiter(KEYS_AT_ONCE)
    wrong = []

    async def play(order, clients, key):
        async with limit:
            answers, expected = await played(clients, levels, key, order)
            if answers != expected:
                wrong.append(f"{key}: {answers} instead of {expected}")

    async with clients_of_each(cluster) as clients, trio.open_nursery() as nursery:
        for order in orders:
            ways = chance.choices(range(3), k=len(levels))
            if ONE in levels:  # what one owner has written is seen by its own clients only
                ways = ways[:1] * len(levels)
            key = f"{name} {ways} {' '.join(order)}"
            nursery.start_soon(play, order, [clients[way] for way in ways], key)
    return wrong


@pytest.mark.nightly
@pytest.mark.parametrize("name", LEVELS)
async def test_every_order_of_operations_answers_as_redis(shared_cluster, name):
    assert await differences(shared_cluster, name) == []


BATCHES = {
    "get": lambda cache, keys, _, how: cache.get_many(keys, **how),
    "set": lambda cache, keys, value, how: cache.set_many(dict.fromkeys(keys, value), SET_S, **how),
    "delete": lambda cache, keys, _, how: cache.delete_many(keys, **how),
    "add": lambda cache, keys, value, _: cache.add_many(dict.fromkeys(keys, value)),
    "incr": lambda cache, keys, _, __: cache.incr_many(dict.fromkeys(keys, 1)),
}


async def answers_of(operation, cache, keys, *arguments):
    """Retry a batch like `answer_of`, and return the answers by key."""
    found, left = {}, keys
    with trio.fail_after(PATIENCE_S):
        while left:
            try:
                found |= await operation(cache, left, *arguments)
                left = []
            except BatchError as error:
                found |= error.results | {key: repr(each) for key, each in error.errors.items()}
                left = [key for key, each in error.errors.items() if type(each) is Unavailable]
                await trio.sleep(0.05)
    return {key: True if isinstance(answer, Stamp) else answer for key, answer in found.items()}


@pytest.mark.parametrize("name", LEVELS)
async def test_batches_of_keys_with_different_pasts_answer_as_redis(shared_cluster, name):
    """Each key goes through three operations; the number of a step is also the written value."""
    levels = LEVELS[name]
    keys = {f"batch {name} {' '.join(order)}": order for order in product(BATCHES, repeat=3)}
    redis = {key: RedisKey() for key in keys}
    async with clients_of_each(shared_cluster) as clients:
        for step, level in enumerate(levels[:3]):
            cache = clients[0 if level is ONE else step]
            for operation, ask in BATCHES.items():
                asked = [key for key, order in keys.items() if order[step] == operation]
                answers = await answers_of(ask, cache, asked, step, {"consistency": level})
                expected = {key: redis[key].answer(operation, step) for key in asked}
                assert {key: answers.get(key) for key in asked} == expected
