"""Programs that write state through every interface of a full cache, and look for it later.

Each key gets one call that makes it state, and up to three further ones, such as a plain write or a
new expiry. Few calls keep it unpopular, so that it would be evicted if that were allowed. Hashes
and locks do not fit the run's history, so `chaos.checkers.state` gets the calls from here.
"""

import math
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any, Final

import attrs
import trio

from chaos._selftest.swarm.trials import state_calls
from chaos._selftest.swarm.trials.state_calls import Caller, Interface, StateCall, StateEffect
from chaos.checkers import state
from chaos.checkers.key_history import CLOCK_ERROR_S
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.world import World
from cluster.environment import random_stream
from cluster.errors import ClusterError, StoreFull

SIZES: Final = (1, 32, 128, 129, 1_000, 6_000)
DATABASES: Final = (0, 2)
KEYS_PER_CALL: Final = 3
PROGRAMS: Final = 3
PAUSE_S: Final = 0.1
OPEN_KEYS: Final = 8
"""Keys that a program works on at a time, so that faults fall between the calls on a key."""
FAULTY_TIMEOUT_S: Final = 1.0
HEALTHY_TIMEOUT_S: Final = 5.0


@attrs.define(eq=False)
class _Key:
    """A key, the calls that it is still to get, and those that it has got."""

    name: str
    value: str
    ttl_s: float | None
    write: StateCall
    look: StateCall
    due: list[StateCall]
    operations: list[Operation] = attrs.field(factory=list)


class StateLoad:
    """The programs. Their Redis commands go to a database that is not declared to be a cache."""

    def __init__(self, world: World) -> None:
        self._world: Final = world
        self._rng: Final = random_stream(world.seed, "state")
        databases = [each for each in DATABASES if each not in world.cache_databases]
        self._database: Final = self._rng.choice(databases or DATABASES)
        interfaces = [state_calls.PYTHON, state_calls.LOCKS, state_calls.HTTP]
        if world.has_redis and databases:
            interfaces.append(state_calls.REDIS)
        self._writes: Final = [(each, write) for each in interfaces for write in each.writes]
        self._keys: Final[list[_Key]] = []

    async def run(self) -> None:
        """Write new keys until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(PROGRAMS):
                nursery.start_soon(self._work)

    async def _work(self) -> None:
        rng = self._rng
        async with connected(self._world, self._database, in_faults=True) as caller:
            keys: list[_Key] = []
            while True:
                keys = [key for key in keys if key.due]
                if len(keys) < OPEN_KEYS:
                    keys.append(self._new_key(*rng.choice(self._writes)))
                key = rng.choice(keys)
                with suppress(ClusterError):  # the outcome is recorded
                    await self._call(caller, key, key.due.pop(0))
                await trio.sleep(rng.expovariate(1 / PAUSE_S))

    async def write_each(self) -> None:
        """Write some keys with each call. The cluster must be healthy, and have room for them."""
        async with connected(self._world, self._database) as caller:
            for interface, write in self._writes * KEYS_PER_CALL:
                key = self._new_key(interface, write)
                while key.due:
                    await self._call(caller, key, key.due.pop(0))

    async def judge(self) -> None:
        """Look for all keys on a healthy cluster, and report the first that is lost."""
        world = self._world
        async with connected(world, self._database) as caller:
            for key in self._keys:
                with suppress(StoreFull):  # the look at an expired rate limit begins a new window
                    await self._call(caller, key, key.look)
        doubts = world.doubts()
        lost = [
            violation
            for key in self._keys
            if not any(doubt.covers(one) for doubt in doubts for one in key.operations)
            for violation in state.check(key.operations, CLOCK_ERROR_S + world.clocks_apart_s)
        ]
        world.found(lost[:1])

    def _new_key(self, interface: Interface, write: StateCall) -> _Key:
        key = _Key(
            name=f"state:{len(self._keys)}",
            value="7" * self._rng.choice(SIZES),
            ttl_s=self._rng.choice(write.ttls_s),
            write=write,
            look=interface.look or write,
            due=list(self._draw_calls(interface, write)),
        )
        self._keys.append(key)
        return key

    def _draw_calls(self, interface: Interface, write: StateCall) -> Iterator[StateCall]:
        rng = self._rng
        if write.effect is StateEffect.REPLACES or (write.takes_number and rng.getrandbits(1)):
            yield rng.choice(interface.plain_writes)
        yield write
        later = [(write,), interface.plain_writes, interface.others]
        for calls in filter(None, later):
            if not rng.randrange(3):
                yield rng.choice(calls)

    async def _call(self, caller: Caller, key: _Key, call: StateCall) -> None:
        """Make a call and record it. Errors reach the caller."""
        world = self._world
        is_preset = not key.operations and call is not key.write
        value = "7" if is_preset else key.value
        ttl_s = key.ttl_s if call is key.write else self._rng.choice(call.ttls_s)
        invoke_s = world.moment_s()
        outcome, found = OperationOutcome.UNKNOWN, None
        try:
            found = bool(await call.send(caller, key.name, value, ttl_s))
            outcome = OperationOutcome.OK
        finally:
            key.operations.append(
                Operation(
                    number=0, client=f"`{call.name}`", key=key.name, invoke_s=invoke_s,
                    complete_s=world.moment_s(), outcome=outcome, level=call.level, ttl_s=ttl_s,
                    evictable=call.evictable, **_as_operation(call.effect, len(value), found),
                )
            )  # fmt: skip


@asynccontextmanager
async def connected(
    world: World, database: int, *, in_faults: bool = False
) -> AsyncIterator[Caller]:
    """Connect a program to each interface that the nodes have."""
    timeout_s = FAULTY_TIMEOUT_S if in_faults else HEALTHY_TIMEOUT_S
    async with AsyncExitStack() as stack:
        connecting = world.client(
            timeout_s=timeout_s, patience_s=math.inf if in_faults else timeout_s
        )
        client = await stack.enter_async_context(connecting)
        link = None
        if world.has_redis:
            link = await stack.enter_async_context(world.redis_link(world.new_client()))
            if not in_faults:  # some nodes may have ended for good, or have left the ring
                ready = [node for node in world.up() if (await world.local_status(node))["ready"]]
                await link.open(ready[world.seed % len(ready)])
        yield Caller(world, client.cache, link, database, timeout_s)


def _as_operation(effect: StateEffect, size: int, found: bool | None) -> dict[str, Any]:
    """Return the fields of an `Operation` for a call. `found` is None if it got no answer."""
    value = f"{size} bytes"
    match effect:
        case StateEffect.REPLACES | StateEffect.MODIFIES if found or effect is StateEffect.REPLACES:
            return {"action": Action.REPLACE, "value": value, "applied": found, "keep_ttl": True}
        case StateEffect.ADDS | StateEffect.MODIFIES:
            applied = None if found is None else not found
            return {"action": Action.ADD, "value": value, "applied": applied}
        case StateEffect.SETS:
            return {"action": Action.SET, "value": value}
        case StateEffect.TOUCHES:
            return {"action": Action.TOUCH, "found": found}
        case StateEffect.EXPIRES:
            return {"action": Action.EXPIRE, "found": found}
        case StateEffect.DELETES:
            return {"action": Action.DELETE}
    return {"action": Action.GET, "value": "a value" if found else None}
