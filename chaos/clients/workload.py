"""A seeded load of many recorded clients.

A `Workload` runs clients at a rate, as a Poisson process. Each has its own session, its own stream
of random choices, and values that no other operation of the run writes. A client performs one
operation after the other. While one takes long, the operations due meanwhile are skipped, not made
up for.
"""

import math
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, Final, Self

import attrs
import trio

from actors import Alarm, new_alarm
from chaos.clients.hypercache import Client
from chaos.clients.recorder import ATOMIC, LEVELS
from chaos.clients.redis.client import RedisClient
from chaos.clients.shared_host import SharedHost
from chaos.errors import ScenarioError
from cluster.core.types import Level
from cluster.environment import random_stream
from cluster.errors import ClusterError

AnyClient = Client | RedisClient

DEFAULT_MIX: Final[Mapping[str, float]] = {"get": 5, "set": 4, "delete": 1}
ATOMIC_KINDS: Final = ("add", "add_ttl", "replace", "keep_ttl", "incr", "incr_ttl", "hit", "pop")
"""Kinds of operations at level LINEARIZABLE, whatever the level of the client."""
KINDS: Final = (
    "get", "set", "set_ttl", "delete", "touch", "expire", "get_many", "set_many", "delete_many",
    "fill", *ATOMIC_KINDS,
)  # fmt: skip
COUNTING_KINDS: Final = ("incr", "incr_ttl")
HITS_MAX: Final = 3
"""The hits that a rate limit allows in a window."""
REGISTER_PREFIX: Final = "register-"
COUNTER_PREFIX: Final = "counter-"
"""Prefixes of keys that are used at LINEARIZABLE only, unless a workload is mixed."""
HALF: Final = 0.5
FOR_EVER_SHARE: Final = 0.25
"""Part of the expires that remove the time to live."""
TTL_S_DEFAULT: Final = (1.0, 10.0)
MIXED: Final = "+"
"""Separates the levels of a client that draws one for each operation."""


def _positive(_instance: object, attribute: "attrs.Attribute[Any]", value: float) -> None:
    if not value > 0:
        raise ScenarioError(f"workload: {attribute.name} must be above 0, not {value!r:.80}")


@attrs.frozen(kw_only=True)
class WorkloadPlan:
    """The settings of a workload.

    Attributes:
        clients: number of clients.
        keys: how many keys they share, `k1`, `k2`, ...
        rate: operations per second, all clients together.
        mix: kinds of operations and their relative frequency: get, set, set_ttl, delete, touch,
            expire, get_many, set_many, delete_many, add, add_ttl, replace, keep_ttl, incr,
            incr_ttl, pop, fill (for a single client), and hit, which counts against a rate limit.
        levels: assigned to clients in turn; `ONE+QUORUM` picks one at random per operation. Adds,
            replaces and increments are always LINEARIZABLE.
        ttl_s: lowest and highest ttl in seconds. Counters and rate limits get the highest.
        batch: minimum and maximum keys per batch.
        timeout_s: timeout of every operation.
        key_prefix: prefix for key names.
        fresh_s: seconds after which clients switch to new keys; 0: never.
        mixed: whether all levels share the same keys. Otherwise LINEARIZABLE operations use the
            prefix `register-`, and counters use `counter-`.
        near_s: near cache lease in seconds; 0 disables it.
        tasks: how many operations each client performs at a time.
        burst_s: aligns operations to multiples of this interval so that they coincide; 0: off.
        redis: whether they are Redis clients; see `chaos.clients.redis.client`. These have no
            levels, near cache, tasks, touch, pop or hit.
        subscribers: number of additional Redis clients that subscribe to published messages.
        readonly: whether Redis clients mostly use READONLY, often reading a key just after writing
            it.
        hosts: the number of shared near caches over which the clients are spread, with `near_s` as
            their `age`. Their locks are sometimes unavailable, and their memory gets damaged.
    """

    clients: int = attrs.field(default=5, validator=_positive)
    keys: int = attrs.field(default=20, validator=_positive)
    rate: float = attrs.field(default=100.0, validator=_positive)
    mix: Mapping[str, float] = attrs.field(default=DEFAULT_MIX)
    levels: tuple[str, ...] = ("QUORUM",)
    ttl_s: tuple[float, float] = TTL_S_DEFAULT
    batch: tuple[int, int] = (2, 5)
    timeout_s: float = attrs.field(default=1.0, validator=_positive)
    key_prefix: str = "k"
    fresh_s: float = 0.0
    mixed: bool = False
    near_s: float = 0.0
    tasks: int = attrs.field(default=1, validator=_positive)
    burst_s: float = 0.0
    redis: bool = False
    subscribers: int = 0
    readonly: bool = False
    hosts: int = 0

    def __attrs_post_init__(self) -> None:
        unknown = [kind for kind in self.mix if kind not in KINDS]
        if unknown or not self.mix:
            raise ScenarioError(f"workload: mix accepts {', '.join(KINDS)}, not {unknown!r:.80}")
        single = [level for mixed in self.levels for level in mixed.split(MIXED)]
        if any(level not in Level.__members__ for level in single) or not single:
            raise ScenarioError(
                f"workload: levels are {LEVELS} or {MIXED.join(('ONE', 'QUORUM'))}, "
                f"not {self.levels!r:.80}"
            )
        if self.redis and (self.near_s or self.tasks > 1 or {"touch", "pop", "hit"} & {*self.mix}):
            raise ScenarioError("workload: Redis clients have no near_s, tasks, touch, pop or hit")
        if "fill" in self.mix and (self.redis or self.clients * self.tasks > 1):
            raise ScenarioError("workload: fill needs a single Python client with one task")
        if self.hosts and not (self.near_s and 0 < self.hosts <= self.clients):
            raise ScenarioError("workload: hosts needs near_s, and at least one client per host")
        if self.subscribers and not self.redis:
            raise ScenarioError("workload: subscribers need redis=True")
        if self.readonly and not self.redis:
            raise ScenarioError("workload: readonly needs redis=True")

    def draw_kind(self, rng: random.Random) -> str:
        """Draw the kind of the next operation."""
        return rng.choices(list(self.mix), list(self.mix.values()))[0]

    @property
    def counts(self) -> bool:
        """Whether keys are incremented."""
        return any(kind in self.mix for kind in COUNTING_KINDS)

    def new_value(self, client: AnyClient) -> str:
        """Return a value that no other operation writes."""
        return client.new_number() if self.mixed and self.counts else client.new_value()

    def first_key(self, after_s: float) -> int:
        """Return the number of the first key in use at this time after the start."""
        generation = int(after_s / self.fresh_s) if self.fresh_s else 0
        return 1 + generation * self.keys

    def draw_key(self, rng: random.Random, prefix: str = "", first: int = 1) -> str:
        """Draw a key."""
        return f"{prefix}{self.key_prefix}{rng.randrange(self.keys) + first}"

    def draw_keys(self, rng: random.Random, prefix: str = "", first: int = 1) -> list[str]:
        """Draw the keys of a batch."""
        low, high = self.batch
        count = min(rng.randint(low, high), self.keys)
        drawn = rng.sample(range(self.keys), count)
        return [f"{prefix}{self.key_prefix}{each + first}" for each in drawn]

    def draw_ttl_s(self, rng: random.Random) -> float:
        """Draw a time to live, in whole milliseconds."""
        return round(rng.uniform(*self.ttl_s), 3)


MakeClient = Callable[..., AbstractAsyncContextManager[AnyClient]]
Listen = Callable[[trio.Event], Awaitable[None]]
"""Runs a subscriber, which ends some time after the event is set."""


class Workload:
    """Clients that run for the duration of a block, then finish any operations in flight.

    Attributes:
        clients: their names.
        done: number of operations that succeeded.
        failed: number of operations that did not.
    """

    def __init__(
        self,
        plan: WorkloadPlan,
        clients: Sequence[str],
        seed: int,
        client: MakeClient,
        spawn: Callable[..., None],
        subscribers: Sequence[Listen] = (),
    ) -> None:
        """Prepare the workload; entering the block starts it.

        Args:
            plan: its settings.
            clients: names of the clients.
            seed: seeds all choices.
            client: creates a recorded client.
            spawn: runs a task beside the scenario.
            subscribers: run beside the clients, and end after them.
        """
        self.plan: Final = plan
        self.clients: Final = tuple(clients)
        self.done = 0
        self.failed = 0
        self._seed: Final = seed
        self._client: Final = client
        self._spawn: Final = spawn
        self._began_s = 0.0
        self._stopping = trio.Event()
        self._runners: Final[list[_Runner]] = []
        self._clients_ended = trio.Event()
        self._subscribers: Final = [(listen, trio.Event()) for listen in subscribers]

    async def __aenter__(self) -> Self:
        """Start the clients; they connect while the block runs."""
        self._began_s = trio.current_time()
        hosts = [
            SharedHost(f"host of {first}", random_stream(self._seed, f"host/{first}"))
            for first in self.clients[: self.plan.hosts]
        ]
        for number, name in enumerate(self.clients):
            level = self.plan.levels[number % len(self.plan.levels)]
            host = hosts[number % len(hosts)] if hosts else None
            alarms = [new_alarm() for _ in range(self.plan.tasks)]
            self._runners.append(runner := _Runner(name, level, host, alarms))
            self._spawn(self._run, runner)
        for listen, ended in self._subscribers:
            self._spawn(self._listen, listen, ended)
        await trio.lowlevel.checkpoint()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Let every client finish its operation; clients that never got a connection give up."""
        self._stopping.set()
        for runner in self._runners:
            for alarm in runner.alarms:
                alarm.move(trio.current_time())
            if not runner.is_connected:
                runner.scope.cancel("the workload is over")
            await runner.ended.wait()
        self._clients_ended.set()
        for _listen, ended in self._subscribers:
            await ended.wait()

    async def _listen(self, listen: Listen, ended: trio.Event) -> None:
        try:
            await listen(self._clients_ended)
        finally:
            ended.set()

    async def _run(self, runner: "_Runner") -> None:
        try:
            with runner.scope:
                levels = runner.level.split(MIXED)
                connecting = self._client(
                    name=runner.name, level=levels[0], timeout_s=self.plan.timeout_s,
                    patience_s=math.inf, near_s=self.plan.near_s, host=runner.host,
                )  # fmt: skip
                async with connecting as client:
                    runner.is_connected = True
                    async with trio.open_nursery() as nursery:
                        for number in range(1, self.plan.tasks):
                            nursery.start_soon(self._work, client, levels, runner.alarms, number)
                        await self._work(client, levels, runner.alarms)
        finally:
            runner.ended.set()

    async def _work(
        self, client: AnyClient, levels: Sequence[str], alarms: Sequence[Alarm], number: int = 0
    ) -> None:
        """Perform operations at their times until the workload ends, each at one of the levels."""
        plan = self.plan
        alarm = alarms[number]
        name = f"{client.name}/{number}" if number else client.name
        choices = random_stream(self._seed, f"workload/{name}")
        keys = random_stream(self._seed, f"keys/{name}")
        mixed = random_stream(self._seed, f"levels/{name}")
        rate = plan.rate / plan.clients / plan.tasks
        due = trio.current_time() + choices.expovariate(rate)
        while not self._stopping.is_set():
            await alarm.wait(math.ceil(due / plan.burst_s) * plan.burst_s if plan.burst_s else due)
            if self._stopping.is_set():
                return
            try:
                level = mixed.choice(levels)
                first = plan.first_key(trio.current_time() - self._began_s)
                await perform(plan, client, choices, keys, level, first)
                self.done += 1
            except ClusterError:
                self.failed += 1  # the history has the operation and its error
            due = max(due, trio.current_time()) + choices.expovariate(rate)


@attrs.define(eq=False)
class _Runner:
    """One client of a workload."""

    name: str
    level: str
    host: SharedHost | None
    alarms: Sequence[Alarm]
    """One alarm for each of its tasks, which waits for the next operation."""
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    ended: trio.Event = attrs.field(factory=trio.Event)
    is_connected: bool = False


async def perform(
    plan: WorkloadPlan,
    client: AnyClient,
    choices: random.Random,
    keys: random.Random,
    level: str,
    first: int = 1,
) -> None:
    """Perform one operation of the mix, on keys from the number `first` on."""
    kind = plan.draw_kind(choices)
    if kind in ATOMIC_KINDS:
        level = ATOMIC
    has_own_keys = level == ATOMIC and not plan.mixed
    prefix = REGISTER_PREFIX if has_own_keys else ""
    if kind.endswith("_many"):
        await _perform_many(plan, client, kind, plan.draw_keys(keys, prefix, first), level)
        return
    if has_own_keys and (
        kind in COUNTING_KINDS or (kind == "get" and plan.counts and choices.random() < HALF)
    ):
        prefix = COUNTER_PREFIX
    key = plan.draw_key(keys, prefix, first)
    if level != ATOMIC or not await _perform_atomic(plan, client, choices, kind, key):
        await _perform_ordinary(plan, client, choices, kind, key, level)
    if plan.readonly and kind != "get" and choices.random() < HALF:
        assert isinstance(client, RedisClient), "checked by the plan"
        await client.read_back(key)


async def _perform_ordinary(
    plan: WorkloadPlan, client: AnyClient, choices: random.Random, kind: str, key: str, level: str
) -> None:
    """Perform an operation on one key that exists at all levels."""
    match kind:
        case "get":
            await client.get(key, level=level)
        case "delete":
            await client.delete(key, level=level)
        case "touch":
            assert isinstance(client, Client), "checked by the plan"
            await client.touch(key, plan.draw_ttl_s(choices), level=level)
        case "fill":
            assert isinstance(client, Client), "checked by the plan"
            await client.fill(key, plan.new_value(client))
        case "expire":
            ttl_s = None if choices.random() < FOR_EVER_SHARE else plan.draw_ttl_s(choices)
            await client.expire(key, ttl_s, level=level)
        case _:
            ttl_s = plan.draw_ttl_s(choices) if kind == "set_ttl" else None
            await client.set(key, plan.new_value(client), ttl_s, level=level)


async def _perform_atomic(
    plan: WorkloadPlan, client: AnyClient, choices: random.Random, kind: str, key: str
) -> bool:
    """Perform an operation that only exists at LINEARIZABLE; return False if it is none."""
    match kind:
        case "incr":
            await client.incr(key)
        case "incr_ttl":
            _, longest_ttl_s = plan.ttl_s
            await client.incr(key, ttl_s=longest_ttl_s)
        case "hit":
            assert isinstance(client, Client), "checked by the plan"
            _, longest_ttl_s = plan.ttl_s
            await client.hit(key, HITS_MAX, longest_ttl_s)
        case "pop":
            assert isinstance(client, Client), "checked by the plan"
            await client.pop(key)
        case "add_ttl":
            await client.add(key, plan.new_value(client), plan.draw_ttl_s(choices))
        case "keep_ttl":
            await client.update(key, partial(plan.new_value, client), plan.draw_ttl_s(choices))
        case "add":
            await client.add(key, plan.new_value(client))
        case "replace":
            expected = client.seen(key) or await client.get(key, level=ATOMIC)
            await client.replace(key, plan.new_value(client), expected=expected)
        case "delete" if client.seen(key) and choices.random() < HALF:
            await client.delete_seen(key)
        case _:
            return False
    return True


async def _perform_many(
    plan: WorkloadPlan, client: AnyClient, kind: str, keys: Sequence[str], level: str
) -> None:
    """Perform one batch."""
    match kind:
        case "get_many":
            await client.get_many(keys, level=level)
        case "set_many":
            await client.set_many({key: plan.new_value(client) for key in keys}, level=level)
        case _:
            await client.delete_many(keys, level=level)
