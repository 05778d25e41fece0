"""Redis clients that count things; `chaos.checkers.counts` judges the numbers.

They add elements to HyperLogLogs, set the bits of a bitmap, add to a field by BITFIELD, and write
and delete the keys of a database of their own. They also ask for the size of database 0, so that
owners remember counts which the other loads outdate in all their ways. That size is judged at rest.
"""

import math
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

import trio

from chaos.checkers import counts
from chaos.checkers.counts import Count, CountedMember, CountedSet, WriteTimes
from chaos.clients.redis.client import error_of
from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from chaos.history.violation import COUNTS, LIVENESS, REDIS_ANSWERS, Violation
from chaos.world import World
from cluster.environment import random_stream
from cluster.errors import ClusterError, Timeout, Unavailable

COUNTING: Final = {"counting_clients": 2}
"""The options of this load in a plan."""

OWN_DATABASE: Final = 9
ELEMENTS_MAX: Final = 40
"""Up to so many elements, a HyperLogLog counts ours exactly, and fits any `value_max_bytes`."""
FIELD: Final = ("u16", 3)
"""The type and offset of the field, which lies across three bytes."""
ROUND_S: Final = 0.5
"""Clients begin their rounds at multiples of this time, so that their writes compete."""
MOVE_RATE: Final = 0.2
"""Probability that a client moves to another node after a round."""
TIMEOUT_S: Final = 2.0
NODES_MAX: Final = 2
"""Most nodes that are asked at rest."""
COMPARISONS_MAX: Final = 3
"""Keys expire at rest, too. So DBSIZE is wrong only if it differs from KEYS so many times."""


class CountLoad:
    """The clients that count. Calls need an open link, and raise `ClusterError` if they fail."""

    def __init__(self, world: World, counting_clients: int = 0) -> None:
        self._world: Final = world
        self._clients: Final = counting_clients
        self._sketches: Final = [CountedSet("visitors-0")]
        self._bitmap: Final = CountedSet("bitmap")
        self._field: Final = CountedSet("bit-field")
        self._keys: Final = CountedSet(f"database {OWN_DATABASE}")
        self._deletable: Final = list[CountedMember]()

    async def run(self) -> None:
        """Let the clients work until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(self._clients):
                nursery.start_soon(self._work, self._world.new_client())

    async def _work(self, name: str) -> None:
        world = self._world
        rng = random_stream(world.seed, f"counts/{name}")
        writes = self.add_element, self.set_bit, self.add_element, self.add_to_field
        async with world.redis_link(name) as link:
            while True:
                await trio.sleep(ROUND_S - world.now_s() % ROUND_S)
                competing = writes[round(world.now_s() / ROUND_S) % len(writes)]
                for call in (competing, self._draw_call(rng)):
                    with suppress(ClusterError):  # the outcome is recorded
                        await link.open()
                        await call(link)
                if rng.random() < MOVE_RATE:
                    await link.close()

    def _draw_call(self, rng: random.Random) -> Callable[[RedisLink], Awaitable[object]]:
        weights: dict[Callable[[RedisLink], Awaitable[object]], int] = {
            self.count_elements: 3,
            self.count_bits: 2,
            self.add_key: 3,
            self.delete_key: 1,
            self.count_keys: 2,
            self.count_shared_keys: 1,
        }
        return rng.choices(list(weights), list(weights.values()))[0]

    async def add_element(self, link: RedisLink) -> None:
        """Add a new element to the newest HyperLogLog."""
        await self._select(link, 0)
        if len(self._sketches[-1].members) == ELEMENTS_MAX:
            self._sketches.append(CountedSet(f"visitors-{len(self._sketches)}"))
        sketch = self._sketches[-1]
        element = sketch.new_member()
        answer = await self._write(link, ["PFADD", sketch.name, element.name], element.addition)
        if answer != 1:
            self._report(COUNTS, link, f"PFADD answers {answer!r} for a new element", sketch.name)

    async def count_elements(self, link: RedisLink) -> None:
        """Count the elements of each HyperLogLog."""
        await self._select(link, 0)
        for sketch in self._sketches:
            await self._count(link, ["PFCOUNT", sketch.name], sketch)

    async def set_bit(self, link: RedisLink) -> None:
        """Set the next bit of the bitmap."""
        await self._select(link, 0)
        key = self._bitmap.name
        offset = len(self._bitmap.members)
        bit = self._bitmap.new_member()
        answer = await self._write(link, ["SETBIT", key, offset, 1], bit.addition)
        if answer != 0:
            self._report(COUNTS, link, f"SETBIT answers {answer!r} for a new bit", key)

    async def add_to_field(self, link: RedisLink) -> None:
        """Add 1 to the field."""
        await self._select(link, 0)
        command: Command = ["BITFIELD", self._field.name, "INCRBY", *FIELD, 1]
        await self._write(link, command, self._field.new_member().addition)

    async def count_bits(self, link: RedisLink) -> None:
        """Count the bits of the bitmap, and read the field."""
        await self._select(link, 0)
        await self._count(link, ["BITCOUNT", self._bitmap.name], self._bitmap)
        await self._count(link, ["BITFIELD_RO", self._field.name, "GET", *FIELD], self._field)

    async def add_key(self, link: RedisLink) -> None:
        """Write a new key of the own database."""
        await self._select(link, OWN_DATABASE)
        key = self._keys.new_member()
        await self._write(link, ["SET", key.name, 1], key.addition)
        self._deletable.append(key)

    async def delete_key(self, link: RedisLink) -> None:
        """Delete the oldest key of the own database, if there is one."""
        await self._select(link, OWN_DATABASE)
        if self._deletable:
            key = self._deletable.pop(0)
            await self._write(link, ["DEL", key.name], key.removal)

    async def count_keys(self, link: RedisLink) -> None:
        """Count the keys of the own database."""
        await self._select(link, OWN_DATABASE)
        await self._count(link, ["DBSIZE"], self._keys)

    async def count_shared_keys(self, link: RedisLink) -> int:
        """Return the size of database 0, which stays selected."""
        await self._select(link, 0)
        return int(await self._ask(link, ["DBSIZE"]))

    async def judge(self) -> None:
        """Ask some nodes at rest, and check all counts."""
        world = self._world
        ready = [node for node in world.up() if (await world.local_status(node))["ready"]]
        may_evict_state = world.may_evict and 0 in world.cache_databases
        for node in ready[:NODES_MAX]:
            async with world.redis_link(world.new_client()) as link:
                try:
                    await link.open(node)
                    await self.count_elements(link)
                    await self.count_bits(link)
                    await self.count_keys(link)
                    if not may_evict_state:
                        await self._demand_elements(link)
                    if not world.may_evict:
                        await self._compare_with_listing(link)
                except ClusterError as error:
                    self._report(LIVENESS, link, f"counting fails at rest: {error}")
        for counted in (*self._sketches, self._bitmap, self._field):
            world.found(counts.check(counted, world.doubts(), may_evict=may_evict_state))
        world.found(counts.check(self._keys, world.doubts(), may_evict=world.may_evict))

    async def _demand_elements(self, link: RedisLink) -> None:
        """Add the acknowledged elements again, and report it if one of them is new.

        A count could miss that loss, since an addition of unknown outcome may make up for it.
        """
        await self._select(link, 0)
        now_s = self._world.now_s()
        doubts = self._world.doubts()
        for sketch in self._sketches:
            names = [each.name for each in sketch.members if each.is_present(now_s, now_s, doubts)]
            if names and await self._ask(link, ["PFADD", sketch.name, *names]):
                self._report(COUNTS, link, "an acknowledged element is lost", sketch.name)

    async def _compare_with_listing(self, link: RedisLink) -> None:
        for _ in range(COMPARISONS_MAX):
            size = await self.count_shared_keys(link)
            listed = len(await self._ask(link, ["KEYS", "*"]))
            if size == listed:
                return
            await trio.sleep(ROUND_S + self._world.clocks_apart_s)
        self._report(COUNTS, link, f"DBSIZE is {size}, but KEYS lists {listed}", "database 0")

    async def _select(self, link: RedisLink, database: int) -> None:
        """Choose a database, and reads at QUORUM whatever the options of the node say."""
        for answer in await link.ask([["READWRITE"], ["SELECT", database]], TIMEOUT_S):
            self._raise_if_error(link, answer)

    async def _write(self, link: RedisLink, command: Command, write: WriteTimes) -> Any:
        write.sent_s = self._world.now_s()
        try:
            answer = await self._ask(link, command)
        except Unavailable:
            write.sent_s = math.inf  # it had no effect, so it counts as never sent
            raise
        write.acknowledged_s = self._world.now_s()
        return answer

    async def _count(self, link: RedisLink, command: Command, counted: CountedSet) -> None:
        from_s = self._world.now_s()
        answer = await self._ask(link, command)
        number = answer[0] if isinstance(answer, list) else answer
        counted.counts.append(Count(number, link.node, from_s, self._world.now_s()))

    async def _ask(self, link: RedisLink, command: Command) -> Any:
        (answer,) = await link.ask([command], TIMEOUT_S)
        self._raise_if_error(link, answer)
        return answer

    def _raise_if_error(self, link: RedisLink, answer: object) -> None:
        if not isinstance(answer, ErrorReply):
            return
        if error := error_of(answer):
            raise error
        self._report(REDIS_ANSWERS, link, f"no fault explains the error {answer.text!r}")
        raise Timeout(answer.text)  # so that the outcome counts as unknown

    def _report(self, violated: str, link: RedisLink, what: str, key: str = "") -> None:
        text = f"at {link.node}, {what}"
        self._world.found([Violation(violated, text, key, self._world.now_s(), nodes=(link.node,))])
