"""Workloads on ordered databases, and the checks that follow the faults.

`settle` checks the following for each database that was used:

1. A transaction with `WATCH` succeeds through each node that is ready.
2. Each client that stayed blocked through all faults wakes when its queue gets an element.
3. Clients that block at different nodes are served in order, and a disconnected client is skipped.
4. All keys can be read, and all queues emptied.
5. If the load had subscribers, a new subscriber at each node receives the events of a key that is
   set and expires.
6. A backup succeeds, and the elements of undone pops return to their queues.
7. All owners hold the same rows, other nodes hold none, and each row belongs to a key.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import cycle, product
from math import inf
from typing import Any, Final

import attrs
import trio

from chaos.checkers.ordered import events, queues, serializable
from chaos.checkers.phrases import contradiction
from chaos.clients.ordered import at_rest, backups
from chaos.clients.ordered.client import LOST, OrderedClient, Sending
from chaos.clients.ordered.events import EventSubscriber, StampWriter
from chaos.clients.ordered.keys import TASKS, TEXT, OrderedKeys
from chaos.clients.ordered.load import (
    BALLAST,
    OrderedPlan,
    OrderedWorker,
    fill,
    sleep_on,
    work_slowly,
)
from chaos.errors import ScenarioError
from chaos.history.violation import (
    CONVERGENCE,
    DURABILITY,
    KEYSPACE_EVENTS,
    LIVENESS,
    OWNERS_ONLY,
    QUEUES,
    ROWS_REMOVED,
    Violation,
)
from chaos.world.base import CRASHED, HeldRows
from chaos.world.faults import Faults
from cluster.core.reserved_keys import DATABASES, database_label
from cluster.environment import random_stream
from cluster.errors import ClusterError
from cluster.net.tcp.keep_alive import UNREACHABLE_AFTER_S

AT_REST_S: Final = 5.0
"""Seconds that a transaction may take in a healthy cluster."""
AGAIN_S: Final = 0.2
APART: Final = 3
"""Maximum number of nodes that `demand_one_leader` cuts off from each other."""
IN_ORDER: Final = 4
"""The number of clients in the check of pop order: one disconnects, two wait, and one pushes."""
HEARD_S: Final = 5.0
"""Seconds within which subscribers in a healthy cluster must see a new test key expire."""
HEARD_ATTEMPTS: Final = 4
"""Maximum number of attempts at the keyspace event check. An attempt can fail because buggify sites
still close links and disconnect subscribers.
"""
CONVERGED_S: Final = 40.0
"""Seconds within which the owners' rows must agree, and garbage must be removed."""
UPKEEP_S: Final = 3.0
"""Seconds that the removal of expired keys and garbage takes in a healthy cluster."""
IDLE_BEGINS_S: Final = 5.0
"""The longest expected delay between the check of rows and the idle check, in seconds."""
EXPIRY_WAITS: Final = 2
"""Maximum number of waits for keys to expire. A leader that stays busy fails the idle check."""
PUT_BACK_S: Final = 2 * queues.PUT_BACK_S + UNREACHABLE_AFTER_S
"""Seconds within which pops must be undone, not counting clock errors. This includes the time that
TCP keep-alive needs to detect that a worker has gone.
"""


@attrs.define
class _Used:
    """The state of one database under test.

    Attributes:
        keys: the keys that its clients use.
        sleepers: maps each blocked client's queue to an event that is set when the client wakes.
        stamps: the writes and received keyspace events, for the checker.
        has_events: set once CONFIG SET has enabled keyspace events.
        is_settled: set to make the database's subscribers disconnect.
    """

    keys: OrderedKeys
    sleepers: dict[str, trio.Event] = attrs.field(factory=dict)
    stamps: events.EventHistory = attrs.field(factory=events.EventHistory)
    has_events: trio.Event = attrs.field(factory=trio.Event)
    is_settled: trio.Event = attrs.field(factory=trio.Event)


class Transacting(Faults):
    """Provides `transactions` and its checks.

    Attributes:
        may_lose_commits: set it before the workload if a majority of a key's owners will lose both
            memory and disk. Otherwise a lost commit is a violation.
    """

    def __init__(self, seed: int, nodes: tuple[str, ...], nursery: trio.Nursery) -> None:
        """Wrap nodes that are already running; see `WorldBase`."""
        super().__init__(seed, nodes, nursery)
        self.may_lose_commits = False
        self.checks_pop_order = True
        self._used: Final[dict[int, _Used]] = {}
        self._healthy_span = queues.NEVER

    @asynccontextmanager
    async def transactions(self, **options: Any) -> AsyncIterator[None]:
        """Run clients of an ordered database during a block; `options` are `OrderedPlan` fields."""
        try:
            plan = OrderedPlan(**options)
        except TypeError as error:
            raise ScenarioError(f"transactions: {error}") from None
        if not self.redis_ports:
            raise ScenarioError("transactions: requires nodes with the option resp or resp_ordered")
        if plan.ballast and (self.key_prefix or not self.has_redis):
            raise ScenarioError("transactions: ballast needs the option resp, and no --target")
        if plan.subscribers and self.key_prefix:
            self._record_skipped("keyspace events: CONFIG SET would affect other clients")
            plan = attrs.evolve(plan, subscribers=0)
        used = self._use(plan.database)
        stopping = trio.Event()
        start = partial(self._start_client, used.keys, plan.timeout_s)
        ended = [
            start(lambda c: OrderedWorker(plan, c).work(stopping)) for _ in range(plan.clients)
        ]
        ended += [start(partial(work_slowly, stopping=stopping)) for _ in range(plan.workers)]
        if plan.ballast:
            ended.append(start(lambda client: fill(client, plan.ballast, stopping)))
        for _ in range(plan.sleepers):
            queue = f"asleep-{len(self.clients)}"
            used.sleepers[queue] = start(partial(sleep_on, queue=queue))
        if plan.subscribers:
            ended.append(start(lambda c: self._writer(used, c).work(used.has_events, stopping)))
        for _ in range(plan.subscribers):
            self.spawn(self._subscribe, used, self.new_client())
        if plan.backup_s:
            ended.append(trio.Event())
            self.spawn(self._take_backups, used.keys, plan.backup_s, stopping, ended[-1])
        try:
            yield
        finally:
            stopping.set()
        for each in ended:
            await each.wait()

    def _use(self, database: int) -> _Used:
        """Return the state of a database, registering it for the checks on first use."""
        keys = OrderedKeys(database, may_lose=self.may_lose_commits)
        return self._used.setdefault(database, _Used(keys))

    def _writer(self, used: _Used, client: OrderedClient) -> StampWriter:
        return StampWriter(client, used.stamps, self.now_s)

    @asynccontextmanager
    async def _subscriber(self, used: _Used, name: str) -> AsyncIterator[EventSubscriber]:
        async with self.redis_link(name) as link:
            rng = random_stream(self.seed, f"events/{name}")
            yield EventSubscriber(name, link, used.keys.database, used.stamps, self.now_s, rng)

    async def _subscribe(self, used: _Used, name: str) -> None:
        await used.has_events.wait()
        async with self._subscriber(used, name) as subscriber:
            await subscriber.listen(used.is_settled)

    async def _take_backups(
        self, keys: OrderedKeys, every_s: float, stopping: trio.Event, ended: trio.Event
    ) -> None:
        """Take backups until `stopping` is set. They may fail during faults."""
        rng = random_stream(self.seed, f"backups/{keys.database}/{len(self.clients)}")
        while not stopping.is_set():
            ask = partial(self.ask, rng.choice(self.nodes))
            with suppress(ClusterError):
                await backups.take_backup(
                    keys, self._recorder, ask, backups.PAUSE_S, self.key_prefix
                )
            with trio.move_on_after(every_s):
                await stopping.wait()
        ended.set()

    @property
    def _clocks_s(self) -> float:
        """The most by which wall clocks may have differed or jumped, in seconds."""
        return 2 * self.clock_error_ms / 1000

    def _start_client(
        self, keys: OrderedKeys, timeout_s: float, work: Callable[[OrderedClient], Awaitable[None]]
    ) -> trio.Event:
        """Run `work` with a new client in the background; return an event that signals its end."""
        name = self.new_client()
        ended = trio.Event()

        async def run() -> None:
            async with self._ordered_client(keys, timeout_s, name) as client:
                await work(client)
            ended.set()

        self.spawn(run)
        return ended

    def ordered_client(
        self, timeout_s: float, database: int = DATABASES[0]
    ) -> AbstractAsyncContextManager[OrderedClient]:
        """Create a client of an ordered database, whose transactions are recorded."""
        return self._ordered_client(self._use(database).keys, timeout_s)

    @asynccontextmanager
    async def _ordered_client(
        self, keys: OrderedKeys, timeout_s: float = AT_REST_S, name: str = ""
    ) -> AsyncIterator[OrderedClient]:
        name = name or self.new_client()
        async with self.redis_link(name) as link:
            rng = random_stream(self.seed, f"ordered/{name}")
            yield OrderedClient(name, link, keys, self._recorder, rng, timeout_s)

    async def demand_transactions(self, without: Sequence[str] = (), within_s: float = 0.0) -> bool:
        """Check that a transaction succeeds through every ready node, in each database.

        Args:
            without: nodes to skip.
            within_s: seconds to retry at each node, since buggify sites can still close links.

        Returns:
            Whether all transactions succeeded.
        """
        nodes = [node for node in await self._ready() if node not in without]
        for used in self._used.values():
            async with self._ordered_client(used.keys) as client:
                for node in nodes:
                    if why := await self._refusal(client, node, self.now_s() + within_s):
                        self._report_broken(used.keys.database, f"through {node}: {why}")
                        return False
        return True

    async def demand_one_leader(self, *, hand_overs: int = 1) -> None:
        """Check that `WATCH` survives while some nodes lose each other's database messages.

        Args:
            hand_overs: how many leader handovers to tolerate. Each one invalidates all watches.
        """
        if not self._used:
            return
        ready = await self._ready()
        apart = ready[:-1][:APART]  # the last node still reaches all others
        if len(apart) <= 1:
            return
        for used in self._used.values():
            cut = self.drop(apart, apart, rate=1.0, message="OrderedPart")
            try:
                for _ in range(hand_overs + 1):
                    if await self._watch_at(used, apart):
                        break
                else:
                    self._report_broken(
                        used.keys.database, f"with {', '.join(apart)} apart: watches fail"
                    )
            except ClusterError as error:
                self._report_broken(used.keys.database, f"with {', '.join(apart)} apart: {error}")
            cut.stop()

    async def _watch_at(self, used: _Used, nodes: Sequence[str]) -> bool:
        """Whether a watch at each node survives the transactions at the later nodes in `nodes`."""
        async with self._ordered_client(used.keys) as client:
            await client.connect(nodes[0])
            reads = await client.watch([used.keys.at(TEXT, 0)])
            if reads is None or (nodes[1:] and not await self._watch_at(used, nodes[1:])):
                return False
            return (await client.send(Sending([reads]))).is_ok

    async def _ready(self) -> list[str]:
        recovering = await self.recovering()
        return [node for node in self.up() if node not in recovering]

    async def _refusal(self, client: OrderedClient, node: str, deadline_s: float) -> str:
        """Retry a watched write through a node until it succeeds or the deadline passes.

        Return "" on success, and otherwise the last error. Each attempt first deletes `BALLAST` to
        free memory, or flushes the whole database if commits may be lost.
        """
        while True:
            try:
                await at_rest.move_to(client, node)
                flushes = self.may_lose_commits and not self.key_prefix
                drop = ["FLUSHDB"] if flushes else ["DEL", BALLAST]
                await at_rest.run_alone(client, *drop)
                await at_rest.write_watched(client)
            except ClusterError as error:
                if self.now_s() >= deadline_s:
                    return str(error)
            else:
                return ""
            await trio.sleep(AGAIN_S)

    def _report_broken(self, database: int, why: str) -> None:
        text = f"database {database_label(database)} does not work {why}"
        self.found([Violation(LIVENESS, text, at_s=self.now_s())])

    async def _ordered_settle(self, timeout_s: float, idle_s: float) -> None:
        """Run the checks that the module docstring lists.

        Unless `idle_s` is 0, an idle check follows. In that case, also wait for keys that would
        expire during the check (as after clocks are set back).
        """
        is_used = self._used or self.led_databases()
        if not is_used or not await self.demand_transactions(within_s=timeout_s):
            return
        began_s = self.now_s()
        steps = self._check_at_rest, self._check_events, self._back_up
        for step, used in product(steps, self._used.values()):
            try:
                await step(used)
            except ClusterError as error:
                self._report_broken(used.keys.database, f"at rest: {error}")
        self._healthy_span = began_s, self.now_s()
        known = len(self.violations)
        for _ in range(EXPIRY_WAITS):
            wait_s = await self._check_all_rows() - self.now_s()
            if not idle_s or wait_s > IDLE_BEGINS_S + idle_s or len(self.violations) > known:
                return
            await trio.sleep(max(0.0, wait_s) + UPKEEP_S)
        await self._check_all_rows()

    async def _check_all_rows(self) -> float:
        """Check the rows of each database, and return the earliest `HeldRows.upkeep_at_s`."""
        if self.simulated:
            self.end_waits()
        # A database that no client uses has upkeep too, once a node has taken it over.
        databases = dict.fromkeys((*self._used, *self.led_databases()))
        return min([inf, *[(await self._check_rows(each)).upkeep_at_s for each in databases]])

    async def _check_at_rest(self, used: _Used) -> None:
        """Wake the blocked clients, check the order in which pops are served, and read all keys."""
        async with AsyncExitStack() as stack:
            clients = []
            for _, node in zip(range(IN_ORDER), cycle(await self._ready())):
                clients.append(await stack.enter_async_context(self._ordered_client(used.keys)))
                await clients[-1].connect(node)
            while used.sleepers:
                await self._wake(clients[-1], *used.sleepers.popitem())
            queue = f"in-order-{len(self.clients)}"
            if self.checks_pop_order and (
                wrong := await at_rest.serve_in_order(clients, queue, self.slowness)
            ):
                self.found([Violation(QUEUES, f"{wrong}.", at_s=self.now_s())])
            await at_rest.read_everything(clients[-1])

    async def _check_events(self, used: _Used) -> None:
        """Check keyspace events if enabled and no commit may be lost, then stop the subscribers."""
        try:
            if used.has_events.is_set() and not self.may_lose_commits:
                async with self._ordered_client(used.keys) as client:
                    ready = await self._ready()
                    await client.connect(ready[0])
                    await self._check_events_of(used, self._writer(used, client))
        finally:
            used.is_settled.set()

    async def _check_events_of(self, used: _Used, writer: StampWriter) -> None:
        async with AsyncExitStack() as stack:
            waiting = {
                node: await stack.enter_async_context(self._subscriber(used, self.new_client()))
                for node in await self._ready()
            }
            async with trio.open_nursery() as nursery:
                for node, subscriber in waiting.items():
                    nursery.start_soon(subscriber.listen, used.is_settled, node)
                for _ in range(HEARD_ATTEMPTS):
                    if waiting:
                        waiting = await self._missing_events(writer, waiting)
                nursery.cancel_scope.cancel()
        if waiting:
            text = f"a subscriber at {min(waiting)} does not hear that a key is set and expires."
            self.found([Violation(KEYSPACE_EVENTS, text, at_s=self.now_s())])
            return
        await writer.read_history()
        await trio.sleep(AGAIN_S)

    async def _missing_events(
        self, writer: StampWriter, subscribers: dict[str, EventSubscriber]
    ) -> dict[str, EventSubscriber]:
        """Write an expiring key, and return the subscribers that miss its events, keyed by node."""
        await trio.sleep(AGAIN_S)
        try:
            stamp = await writer.stamp()
        except ClusterError:  # a node may still be out of memory
            await trio.sleep(HEARD_S)
            return subscribers
        until_s = self.now_s() + HEARD_S
        while subscribers and self.now_s() < until_s:
            await trio.sleep(AGAIN_S)
            subscribers = {
                node: each for node, each in subscribers.items() if not each.has_heard_all_of(stamp)
            }
        return subscribers

    async def _back_up(self, used: _Used) -> None:
        """Take a backup. Unless commits may be lost, also wait for undone pops to be requeued."""
        ready = await self._ready()
        ask = partial(self.ask, ready[0])
        await backups.take_backup(used.keys, self._recorder, ask, prefix=self.key_prefix)
        if not self.may_lose_commits:
            async with self._ordered_client(used.keys) as client:
                await client.connect(ready[-1])
                await self._await_put_back(client)

    async def _await_put_back(self, client: OrderedClient) -> None:
        """Wait until the tasks of undone pops are requeued, and report any that are not."""
        deadline_s = self.now_s() + PUT_BACK_S + self._clocks_s
        crashes = [(at_s, node) for at_s, node, state in self.members if state == CRASHED]
        prefix = f"db{client.keys.database}:{TASKS}"
        while self.now_s() < deadline_s:
            calls = [
                one for one in self.recorded if one.steps and one.steps[0].key.startswith(prefix)
            ]
            recorded = await at_rest.unacknowledged(client)
            lacking = queues.not_put_back(calls, crashes, recorded)
            if not lacking:
                return
            await trio.sleep(1.0)
            await at_rest.empty_queues(client, TASKS)
        self.found(lacking)

    async def _wake(self, client: OrderedClient, queue: str, woken: trio.Event) -> None:
        await at_rest.push(client, queue)
        with trio.move_on_after(AT_REST_S):
            await woken.wait()
        if not woken.is_set():
            text = f"the client that blocks on {queue} did not get the element that was pushed."
            self.found([Violation(QUEUES, text, at_s=self.now_s())])

    async def _check_rows(self, database: int) -> HeldRows:
        """Wait until the nodes hold exactly the rows that they need, or report what stays wrong."""
        deadline_s = self.now_s() + CONVERGED_S
        held = await self._compare_rows(database)
        while (held.differences or held.strangers or held.garbage) and self.now_s() < deadline_s:
            await trio.sleep(AGAIN_S)
            held = await self._compare_rows(database)
        for violated, found, text in (
            (CONVERGENCE, held.differences, "{}"),
            (OWNERS_ONLY, held.strangers, "{} holds rows, but is not an owner"),
            (ROWS_REMOVED, held.garbage, "row {} belongs to no key"),
        ):
            if found:
                problem = f"in database {database_label(database)}, {text.format(found[0])}."
                self.found([Violation(violated, problem, at_s=self.now_s())])
        return held

    def _check_transactions(self, *, is_undisturbed: bool = False) -> None:
        transactions = self.recorded
        self.found(serializable.check(transactions, may_lose=self.may_lose_commits))
        if not self.may_lose_commits:
            healthy = (0.0, self.now_s()) if is_undisturbed else self._healthy_span
            self.found(queues.check(transactions, healthy, self._clocks_s, self.slowness))
            for used in self._used.values():
                self.found(events.check(used.stamps, is_undisturbed=is_undisturbed))
            lost = LOST.removeprefix("ERR ")  # EXEC reports it after an EXECABORT prefix
            if refused := [each for each in transactions if lost in each.error]:
                self.found([contradiction(DURABILITY, "a database is lost", refused[0])])
