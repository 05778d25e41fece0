"""The load of the table: a thin, steady one, as of a web application and its short programs.

Each round makes calls of every kind. Rounds are played in turn by a client that lives as long as
the run, and by one that connects for this round. Redis clients use a healthy node, as behind a load
balancer. A round begins on time, whether or not earlier calls have ended.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from itertools import count
from typing import Final

import trio

from chaos._selftest.availability.sick_node import UnservedCall
from chaos._selftest.failure_matrix.case import Case
from chaos.checkers import locks
from chaos.clients.hypercache import Client
from chaos.clients.loading_twice import load_twice
from chaos.clients.locks import recorded_lock
from chaos.clients.ordered.client import OrderedClient, Sending
from chaos.clients.redis.client import PLAIN
from chaos.simulated.watch import void_members
from cluster.core.values import Consistency
from cluster.errors import BatchError, ClusterError

ROUND_S: Final = 11.0
"""Seconds between two rounds. No rhythm of a crash loop is a multiple of it."""
TIMEOUT_S: Final = 5.0
TTL_S: Final = 20.0
SESSIONS: Final = 5
SESSION_TTL_S: Final = 600.0
DELETES: Final = 12
"""New keys that each round deletes."""
MUCH_PER_NODE: Final = 150
KEYS: Final = 10
"""Keys that are deleted when the illness has begun, and as many that are kept."""
PAGES_PER_NODE: Final = 14
PAGE: Final = "p" * 2000
"""The values that fill the memory. They are written once, and never expire."""
RESULT: Final = "r" * 200
QUEUE: Final = "queue-1"
LOCK: Final = "report"
LOCK_TTL_S: Final = 3.0

_UNKNOWN_KEY: Final = ("",)
"""Stands for the keys of a call if the load does not know them."""
_QUIET: Final = logging.NullHandler()


class ThinLoad:
    """The clients of one run.

    Attributes:
        failures: the calls that have failed.
    """

    def __init__(self, case: Case, client: Client, worker: OrderedClient) -> None:
        """Take over the clients that live long; see `running_load`."""
        self.failures: Final = list[UnservedCall]()
        self._case: Final = case
        self._world: Final = case.world
        self._client: Final = client
        self._worker: Final = worker
        self._worker_turn: Final = trio.Lock()
        self._holds: Final = list[locks.Hold]()
        self._kept: Final = [f"kept-{number}" for number in range(KEYS)]
        self._doomed: Final = [f"doomed-{number}" for number in range(KEYS)]
        page_count = PAGES_PER_NODE * len(case.world.nodes)
        self._pages: Final = [f"page-{number}" for number in range(page_count)]

    # ------------------------------------------------------------------ single steps

    async def fill(self) -> None:
        """Write the keys that all replicas have before the illness."""
        client = self._client
        await client.cache.set_many(dict.fromkeys(self._pages, PAGE), consistency="ALL")
        await client.set_many(self._new_values(self._kept + self._doomed), level="ALL")
        await self._world.sleep(TIMEOUT_S)

    async def outdate(self) -> None:
        """Delete and overwrite some keys of `fill`. Their old values must never come back."""
        with self._noting_failures("a delete", self._doomed):
            await self._client.delete_many(self._doomed)
        with self._noting_failures("a write", self._kept[::2]):
            await self._client.set_many(self._new_values(self._kept[::2]))

    async def delete_much(self, prefix: str) -> None:
        """Delete so many new keys that their markers alone exceed `--tombstone-bytes-max`."""
        keys = [f"{prefix}-{number}" for number in range(MUCH_PER_NODE * len(self._world.nodes))]
        with self._noting_failures("a large deletion", keys):
            await self._client.cache.delete_many(keys)

    async def delete_many_registers(self, prefix: str) -> None:
        """Write and delete as many registers as `delete_much` deletes keys."""
        for batch in range(MUCH_PER_NODE * len(self._world.nodes) // KEYS):
            keys = [f"{prefix}-register-{batch}-{number}" for number in range(KEYS)]
            await self._write_and_delete(keys, Consistency.LINEARIZABLE)

    async def leave_markers(self, prefix: str) -> list[str]:
        """Delete some new keys, half of them as registers, and return them."""
        keys = [f"{prefix}-{number}" for number in range(2 * KEYS)]
        await self._write_and_delete(keys[:KEYS], Consistency.QUORUM)
        await self._write_and_delete(keys[KEYS:], Consistency.LINEARIZABLE)
        return keys

    async def _write_and_delete(self, keys: Sequence[str], level: Consistency) -> None:
        with self._noting_failures("a delete", keys):
            await self._client.cache.set_many(dict.fromkeys(keys, 1), consistency=level)
            await self._client.cache.delete_many(keys, consistency=level)

    async def why_unreadable(self, level: str = "QUORUM", within_s: float = 0.0) -> str:
        """Return why the keys of `fill` cannot be read in this time; empty if they can."""
        until_s = self._world.now_s() + within_s
        while True:
            try:
                await self._client.get_many(self._kept + self._doomed, level=level)
            except ClusterError as error:
                if self._world.now_s() >= until_s:
                    return str(error)
            else:
                return ""
            await trio.sleep(1.0)

    async def missing_pages(self) -> int:
        """Count the values of `fill` that are gone."""
        return len(self._pages) - len(await self._client.cache.get_many(self._pages))

    def check_locks(self) -> None:
        """Report holders of the lock that overlap, and tokens that do not rise."""
        world = self._world
        world.found(locks.check(LOCK, self._holds, world.clocks_apart_s, world.doubts()))

    def _new_values(self, keys: Sequence[str]) -> dict[str, str]:
        return {key: self._client.new_value() for key in keys}

    @contextmanager
    def _noting_failures(self, what: str, keys: Sequence[str] = _UNKNOWN_KEY) -> Iterator[None]:
        """Note the failure of the calls in a block, once for each key that it concerns."""
        began_s = self._world.now_s()
        void = frozenset(void_members(self._world.cluster))
        try:
            yield
        except* ClusterError as group:
            error = _first(group)
            errors = error.errors if isinstance(error, BatchError) else dict.fromkeys(keys, error)
            span = began_s, self._world.now_s()
            void |= void_members(self._world.cluster)
            for key, each in errors.items():
                self.failures.append(
                    UnservedCall(what, key, span, f"{type(each).__name__}: {each}", void)
                )

    # ------------------------------------------------------------------ rounds

    async def run(self, stopping: trio.Event) -> None:
        """Play rounds until the event is set, and let the last ones end."""
        async with trio.open_nursery() as nursery:
            for number in count():
                nursery.start_soon(
                    self._new_client_round if number % 2 else self._old_client_round, number
                )
                with trio.move_on_after(ROUND_S):
                    await stopping.wait()
                    return

    async def _old_client_round(self, number: int) -> None:
        await self._call_all("an old client", self._client, number)
        async with self._worker_turn:
            await self._use_queue("an old client", self._worker)

    async def _new_client_round(self, number: int) -> None:
        with self._noting_failures("the connection of a new client"):
            async with self._world.client(timeout_s=TIMEOUT_S, patience_s=0.0) as client:
                await self._call_all("a new client", client, number)
        async with self._world.ordered_client(TIMEOUT_S) as worker:
            await self._use_queue("a new client", worker)

    async def _call_all(self, who: str, client: Client, number: int) -> None:
        """Make one call of each kind, in random order, so that any may be a client's first."""
        session = f"session-{number % SESSIONS}"
        visitor = f"visitor-{number}"
        carts = [f"cart-{number}-{each}" for each in range(DELETES)]
        calls: list[tuple[str, Sequence[str], Callable[[], Awaitable[object]]]] = [
            ("a session", [session], partial(self._use_session, client, session)),
            ("a counter", [visitor], partial(client.cache.incr, visitor, 1, TTL_S)),
            ("a delete", carts, partial(client.cache.delete_many, carts)),
            (
                "a cached function",
                _UNKNOWN_KEY,
                partial(load_twice, client.cache, f"result-{number}", RESULT, TTL_S),
            ),
            ("a lock", _UNKNOWN_KEY, partial(self._take_lock, client)),
        ]
        for what, keys, call in self._case.rng.sample(calls, len(calls)):
            with self._noting_failures(f"{what} of {who}", keys):
                await call()

    async def _use_session(self, client: Client, key: str) -> None:
        if await client.get(key) is None or self._case.rng.getrandbits(1):
            await client.set(key, client.new_value(), SESSION_TTL_S)
        else:
            await client.delete(key)

    async def _take_lock(self, client: Client) -> None:
        """Hold the lock briefly. The wait outlasts a holder that could not release it."""
        moment_s = self._world.moment_s
        wait_s = LOCK_TTL_S + TIMEOUT_S
        async with recorded_lock(
            client, LOCK, self._holds, moment_s, ttl_s=LOCK_TTL_S, wait_s=wait_s
        ):
            await trio.sleep(0.1)

    async def _use_queue(self, who: str, worker: OrderedClient) -> None:
        healthy = self._case.healthy()
        if worker.link.node not in healthy or self._has_started_since_use(worker):
            await worker.link.close()
        if not healthy:
            return
        with self._noting_failures(f"a queue of {who}"):
            await worker.connect(self._case.rng.choice(healthy))
            await worker.send(Sending([worker.keys.push(QUEUE, worker.new_element())], PLAIN))
            worker.raise_error()
            await worker.pop(QUEUE)
            worker.raise_error()

    def _has_started_since_use(self, worker: OrderedClient) -> bool:
        """Whether the connection is one to an earlier process, which a pool would have replaced."""
        used = (each for each in reversed(self._world.recorded) if each.client == worker.name)
        last = next(used, None)
        return last is not None and self._world.cluster[worker.link.node].began_s > last.invoke_s


@asynccontextmanager
async def running_load(case: Case) -> AsyncIterator[ThinLoad]:
    """Write the first keys to a healthy cluster, and play rounds while a block runs."""
    logging.getLogger("cluster.client").addHandler(_QUIET)  # faults make cached functions warn
    world = case.world
    stopping = trio.Event()
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(world.client(timeout_s=TIMEOUT_S))
        worker = await stack.enter_async_context(world.ordered_client(TIMEOUT_S))
        load = ThinLoad(case, client, worker)
        await load.fill()
        nursery = await stack.enter_async_context(trio.open_nursery())
        nursery.start_soon(load.run, stopping)
        yield load
        stopping.set()


def _first(error: BaseException) -> BaseException:
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
