"""Clients that compete for locks as the Django backend does, with and without an expiry or renewal.

They use `FixedLease` directly, so the swarm does not need Django. They stay connected until the
end, because a client releases an abandoned lock only while it is open.
"""

import math
import random
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import attrs
import trio

from chaos.checkers import locks
from chaos.clients.hypercache import Client
from chaos.history.violation import EXCLUSION, LIVENESS, Violation
from chaos.world import World
from cluster.client.methods.fixed_lease import FixedLease
from cluster.core.storage.clock import wall_ms_of
from cluster.core.storage.record import NO_EXPIRY, expiry_of
from cluster.core.types import MS_PER_S
from cluster.environment import random_stream
from cluster.errors import ClusterError

TIMEOUT_S: Final = 1.0
DAY_S: Final = 86_400.0
RENEWED_S: Final = 2.0
"""The TTL of a lock that is renewed, like that of a `with` block without a timeout."""
TTLS_S: Final = (math.inf, DAY_S, RENEWED_S, RENEWED_S)
HOLD_S: Final = 0.2
LONG_HOLD_S: Final = 1.5 * RENEWED_S
LONG_SHARE: Final = 0.2
"""The share of renewed locks that are held for `LONG_HOLD_S`."""
KILLED_SHARE: Final = 0.1
"""The share of attempts whose holder is killed."""
EXTENSIONS: Final = (0, 2)
"""How many overlapping calls may each add a day to a lock."""
KEY_S: Final = 3.0
"""Seconds after which the clients move on to a new lock."""
RELEASED_WITHIN_S: Final = 10.0
"""Seconds that clients get to release abandoned locks once the cluster is healthy."""


@attrs.define(kw_only=True, eq=False)
class DjangoLockLoad:
    """The clients of a series of locks.

    Attributes:
        world: the world.
        lock: the prefix of the locks' names.
        clients: number of clients.
        rate: attempts per second of all clients together, while none has to wait.
    """

    world: World
    lock: str
    clients: int = 2
    rate: float = 3.0
    _holds: dict[str, list[locks.Hold]] = attrs.field(factory=lambda: defaultdict(list), init=False)
    _used_s: dict[str, tuple[float, float]] = attrs.field(factory=dict, init=False)
    """For each lock, the first and the last time at which a client may have written it."""
    _wrong_ttls: dict[str, str] = attrs.field(factory=dict, init=False)
    """For each lock that a holder has found with a wrong time to live, what was wrong."""
    _is_stopped: bool = attrs.field(default=False, init=False)
    _is_judged: trio.Event = attrs.field(factory=trio.Event, init=False)

    async def run(self) -> None:
        """Let the clients start new attempts until this is cancelled."""
        for _ in range(self.clients):
            self.world.spawn(self._compete, self.world.new_client())
        try:
            await trio.sleep_forever()
        finally:
            self._is_stopped = True

    async def _compete(self, name: str) -> None:
        world = self.world
        rng = random_stream(world.seed, f"django_locks/{name}")
        async with world.client(name=name, timeout_s=TIMEOUT_S, patience_s=math.inf) as client:
            while not self._is_stopped:
                key = f"{self.lock}:{int(world.now_s() / KEY_S)}"
                if rng.random() < KILLED_SHARE:
                    with suppress(ClusterError), self._using(key):
                        await self._hold_until_killed(key, HOLD_S)
                else:
                    with suppress(ClusterError), self._using(key):
                        await self._hold(client, key, rng)
                await trio.sleep(rng.expovariate(self.rate / self.clients))
            await self._is_judged.wait()

    @contextmanager
    def _using(self, key: str) -> Iterator[None]:
        """Record when a lock may be written. After an error, the client releases it later."""
        self._used_s.setdefault(key, (self.world.moment_s(),) * 2)
        ended_s = math.inf
        try:
            yield
            ended_s = self.world.moment_s()
        finally:
            first_s, last_s = self._used_s[key]
            self._used_s[key] = first_s, max(last_s, ended_s)

    async def _hold(self, client: Client, key: str, rng: random.Random) -> None:
        moment_s, ttl_s = self.world.moment_s, rng.choice(TTLS_S)
        asked_s, is_renewed = moment_s(), ttl_s == RENEWED_S
        lease = FixedLease.new(client.cache, key.encode(), client.name.encode(), ttl_s)
        if not await lease.acquire(rng.choice((0.0, 1.0)), HOLD_S, is_renewed=is_renewed):
            return
        entered_s = moment_s()
        hold_s = LONG_HOLD_S if is_renewed and rng.random() < LONG_SHARE else HOLD_S
        extensions = 0 if ttl_s == math.inf else rng.choice(EXTENSIONS)
        await trio.sleep(HOLD_S / 2)  # a fault may begin before the extensions
        added = await _extend(client, lease.key, extensions)
        await trio.sleep(hold_s - HOLD_S / 2)
        hold = locks.Hold(
            client=client.name, token=str(lease.token),
            asked_s=asked_s, entered_s=entered_s, left_s=moment_s(),
        )  # fmt: skip
        is_kept = not is_renewed  # faults may prevent renewals, and the holder then gets an error
        with suppress(ClusterError):  # then nothing is known
            record = await FixedLease.read(client.cache, lease.key)
            if record is not None and not lease._is_own(record):  # noqa: SLF001 - under test
                record = None
            is_kept |= record is not None
            least_s, most_s = ttl_s + added * DAY_S, ttl_s + extensions * DAY_S
            if not least_s - DAY_S / 2 <= _lifetime_s(record) <= most_s + DAY_S / 2:
                self._wrong_ttls[key] = (
                    f"a lock of {ttl_s:g} s had a time to live of {_lifetime_s(record):.0f} s "
                    f"after {added} of {extensions} extensions by a day had returned True"
                )
        if is_kept:
            self._holds[key].append(hold)
        await lease.release()

    async def _hold_until_killed(self, key: str, hold_s: float) -> bool:
        """Hold a renewed lock, and vanish without a release. Return whether it was still held."""
        async with self.world.client(timeout_s=TIMEOUT_S) as client:
            token = client.name.encode()
            lease = FixedLease.new(client.cache, key.encode(), token, RENEWED_S)
            if not await lease.acquire(0.0, HOLD_S, is_renewed=True):
                return False
            await trio.sleep(hold_s)
            return await FixedLease.find(client.cache, lease.key, token) is not None

    async def _demand_renewal(self, client: Client) -> None:
        """Check that a renewed lock ends with its holder and not before, after the faults."""
        world, key = self.world, f"{self.lock}:renewed"
        if not await self._hold_until_killed(key, LONG_HOLD_S):
            text = "a lock was lost while its holder was alive and nothing was broken"
            world.found([Violation(EXCLUSION, text, key, world.now_s())])
        lease = FixedLease.new(client.cache, key.encode(), client.name.encode(), RENEWED_S)
        if not await lease.acquire(RENEWED_S + world.clocks_apart_s + TIMEOUT_S, HOLD_S):
            text = "a lock has outlived its killed holder"
            world.found([Violation(LIVENESS, text, key, world.now_s())])

    async def judge(self) -> None:
        """Check that the holders excluded each other, and that no lock is left without one."""
        world, doubts = self.world, self.world.doubts()
        deadline_s = world.now_s() + RELEASED_WITHIN_S
        async with world.client() as client:
            await self._demand_renewal(client)
            for key, (first_s, last_s) in self._used_s.items():
                world.found(locks.check(key, self._holds[key], doubts=doubts))
                if any(first_s < each.until_s and each.from_s < last_s for each in doubts):
                    continue  # a power cut may have lost one of its writes
                if text := self._wrong_ttls.get(key):
                    world.found([Violation(EXCLUSION, text, key, first_s)])
                while _lifetime_s(await FixedLease.read(client.cache, key.encode())) > DAY_S / 2:
                    if world.now_s() > deadline_s:
                        text = "a lock has no holder, and will not expire soon"
                        world.found([Violation(LIVENESS, text, key, world.now_s())])
                        break
                    await world.sleep(TIMEOUT_S)
        self._is_judged.set()


async def _extend(client: Client, key: bytes, count: int) -> int:
    """Add a day to the client's lock in overlapping calls. Return how many returned True."""
    results = []

    async def extend() -> None:
        with suppress(ClusterError):  # it may or may not count
            if lease := await FixedLease.find(client.cache, key, client.name.encode()):
                results.append(await lease.extend(DAY_S, is_added=True))

    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(extend)
    return sum(results)


def _lifetime_s(lock: bytes | None) -> float:
    """Return a lock's time to live when it was last written, or 0 if there is none."""
    if lock is None:
        return 0.0
    expiry_ms = expiry_of(lock)
    return math.inf if expiry_ms == NO_EXPIRY else (expiry_ms - wall_ms_of(lock)) / MS_PER_S
