"""Clients that compete for locks as the Django backend does, mostly without an expiry.

They use `FixedLease` directly, so the swarm does not need Django. They stay connected until the
end, because a client releases an abandoned lock only while it is open.
"""

import math
from collections import defaultdict
from contextlib import suppress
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
TTLS_S: Final = (math.inf, math.inf, DAY_S)
HOLD_S: Final = 0.2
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
    _cut_short: set[str] = attrs.field(factory=set, init=False)
    """The locks that a holder has found without their full time to live."""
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
                await self._hold(client, key, rng.choice(TTLS_S), rng.choice((0.0, 1.0)))
                await trio.sleep(rng.expovariate(self.rate / self.clients))
            await self._is_judged.wait()

    async def _hold(self, client: Client, key: str, ttl_s: float, wait_s: float) -> None:
        moment_s = self.world.moment_s
        asked_s = moment_s()
        self._used_s.setdefault(key, (asked_s, asked_s))
        lease = FixedLease.new(client.cache, key.encode(), client.name.encode(), ttl_s)
        try:
            if await lease.acquire(wait_s, HOLD_S):
                entered_s = moment_s()
                await self._check_ttl(client, lease)
                await trio.sleep(HOLD_S)
                hold = locks.Hold(
                    client=client.name, token=str(lease.token),
                    asked_s=asked_s, entered_s=entered_s, left_s=moment_s(),
                )  # fmt: skip
                self._holds[key].append(hold)
                await lease.release()
            ended_s = moment_s()
        except ClusterError:  # the client releases the lock later
            ended_s = math.inf
        first_s, last_s = self._used_s[key]
        self._used_s[key] = first_s, max(last_s, ended_s)

    async def _check_ttl(self, client: Client, lease: FixedLease) -> None:
        with suppress(ClusterError):  # then nothing is known
            if not _is_lasting(await FixedLease.read(client.cache, lease.key)):
                self._cut_short.add(lease.key.decode())

    async def judge(self) -> None:
        """Check that the holders excluded each other, and that no lock is left without one."""
        world, doubts = self.world, self.world.doubts()
        deadline_s = world.now_s() + RELEASED_WITHIN_S
        async with world.client() as client:
            for key, (first_s, last_s) in self._used_s.items():
                world.found(locks.check(key, self._holds[key], doubts=doubts))
                if any(first_s < each.until_s and each.from_s < last_s for each in doubts):
                    continue  # a power cut may have lost one of its writes
                if key in self._cut_short:
                    text = "a held lock did not have the time to live that its holder asked for"
                    world.found([Violation(EXCLUSION, text, key, first_s)])
                while _is_lasting(await FixedLease.read(client.cache, key.encode())):
                    if world.now_s() > deadline_s:
                        text = "a lock has no holder, and will not expire soon"
                        world.found([Violation(LIVENESS, text, key, world.now_s())])
                        break
                    await world.sleep(TIMEOUT_S)
        self._is_judged.set()


def _is_lasting(lock: bytes | None) -> bool:
    """Whether a lock exists with its full time to live, rather than a provisional one."""
    if lock is None:
        return False
    expiry_ms = expiry_of(lock)
    return expiry_ms == NO_EXPIRY or (expiry_ms - wall_ms_of(lock)) / MS_PER_S > DAY_S / 2
