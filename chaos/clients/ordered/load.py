"""A seeded load on an ordered database: what its clients draw while faults strike."""

import math
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import attrs
import trio

from chaos.clients.ordered.client import OrderedClient, Sending
from chaos.clients.ordered.keys import (
    ENTRIES,
    GONE,
    GROUPS_READ,
    GUARDED,
    LIST,
    MEMBERS,
    TASKS,
    TEXT,
    KeyGroup,
    Piece,
)
from chaos.clients.redis.client import PLAIN, RUSH_EVERY_S, RUSH_S, SCRIPT, TRANSACTION
from chaos.clients.redis.link import Command
from chaos.errors import ScenarioError
from chaos.history.operations import OperationOutcome
from cluster.core.reserved_keys import DATABASES
from cluster.errors import ClusterError

MIX: Final[Mapping[str, float]] = {
    "transaction": 6, "pipeline": 1, "watch": 3, "move": 2, "group": 3, "push": 3, "pop": 3,
    "leave": 0.2,
}  # fmt: skip
CALLS: Final = (*MIX, "read")
"""A `read` reads all texts and lists in use. A replaced leader learns that by its next write, so
its stale reads would only show where few clients write."""
MOVE_RATE: Final = 0.03
"""Probability that a client moves to another node before a call."""
BEHIND_SHARE: Final = 0.4
HURRY: Final = 20
"""A client with fewer successes than this part of its rate calls so many times as fast, while its
calls succeed. Faults may leave a database only moments in which it can work."""
THINK_S: Final = (0.0, 0.0, 0.0, 0.02, 0.1, 0.6)
"""Times between WATCH and EXEC."""
WAITS_S: Final = (None, None, 0.05, 0.3, 1.0)
"""How long pops block; None: they do not."""
GROUP_WRITES: Final = 4
BALLAST: Final = "ballast"
BALLAST_EVERY_S: Final = 0.1
BALLAST_ELEMENTS: Final = 4
SLEEP_AGAIN_S: Final = 0.3
SLOW_WORKER_S: Final = 1.0
DROP_RATE: Final = 0.3
BALLAST_DROP_EVERY_S: Final = 4.0


@attrs.frozen(kw_only=True)
class OrderedPlan:
    """The settings of a load.

    Attributes:
        database: its number.
        clients: number of clients.
        keys: how many keys of each kind are in use at a time, queues too.
        rate: calls per second, all clients together.
        mix: kinds of calls and their relative frequency; see `CALLS`.
        padding: most bytes that are added to an element.
        timeout_s: for each round of commands.
        sleepers: how many further clients block on an empty queue, until `settle` fills it.
        workers: how many further clients take tasks as kombu does, but are slow to record them.
        ballast: bytes of the elements with which a further client fills memory; 0: there is none.
        backup_s: the pause between two backups; 0: there are none.
        subscribers: how many further clients listen to keyspace events, until `settle`.
    """

    database: int = DATABASES[0]
    clients: int = 4
    keys: int = 2
    rate: float = 50.0
    mix: Mapping[str, float] = MIX
    padding: int = 100
    timeout_s: float = 2.0
    sleepers: int = 1
    workers: int = 0
    ballast: int = 0
    backup_s: float = 0.0
    subscribers: int = 0

    def __attrs_post_init__(self) -> None:
        if self.database not in DATABASES:
            raise ScenarioError(f"transactions: {self.database!r:.80} is not an ordered database")
        if not (self.mix and self.mix.keys() <= {*CALLS}):
            raise ScenarioError(f"transactions: mix accepts only {', '.join(CALLS)}")
        if not min(self.clients, self.keys, self.rate, self.timeout_s) > 0:
            raise ScenarioError("transactions: clients, keys, rate and timeout_s must be above 0")


class OrderedWorker:
    """The calls of one client."""

    def __init__(self, plan: OrderedPlan, client: OrderedClient) -> None:
        self._plan: Final = plan
        self._client: Final = client
        self._keys: Final = client.keys
        self._rng: Final = client.rng
        self._own_group: KeyGroup | None = None

    async def work(self, stopping: trio.Event) -> None:
        """Call until the event is set. Half of the calls wait for a rush, so that they meet."""
        plan = self._plan
        rng = self._rng
        rate = plan.rate / plan.clients
        began = trio.current_time()
        successes = 0
        while True:
            now = trio.current_time()
            has_progressed = self._client.successes > successes
            successes = self._client.successes
            is_behind = successes < BEHIND_SHARE * rate * (now - began)
            hurries = has_progressed and is_behind
            due = now + rng.expovariate(rate * HURRY if hurries else rate)
            if not hurries and rng.getrandbits(1):
                due = math.ceil(due / RUSH_EVERY_S) * RUSH_EVERY_S + rng.uniform(0.0, RUSH_S)
            await trio.sleep_until(due)
            if stopping.is_set():
                return
            if rng.random() < MOVE_RATE:
                await self._client.link.close()
            with suppress(ClusterError):  # all that was sent is recorded, with its error
                await self.call()

    async def call(self) -> None:
        """Make one call of the mix.

        Raises:
            ClusterError: it could not connect or watch, or a transaction has failed.
        """
        calls = {
            "transaction": self._transaction, "pipeline": self._pipeline, "watch": self._watch,
            "move": self._move, "group": self._group, "push": self._push, "pop": self._pop,
            "leave": self._leave, "read": self._read,
        }  # fmt: skip
        mix = self._plan.mix
        await self._client.connect()
        await calls[self._rng.choices(list(mix), list(mix.values()))[0]]()
        self._client.raise_error()

    def _key(self, *kinds: str) -> str:
        kind = self._rng.choice(kinds or (TEXT, TEXT, GUARDED, LIST, LIST, MEMBERS, MEMBERS))
        return self._keys.at(kind, self._rng.randrange(self._plan.keys))

    def _padding(self) -> int:
        return int(self._plan.padding * self._rng.random() ** 2)

    def _append(self, key: str) -> Piece:
        return self._keys.append(key, self._client.new_element(), self._padding())

    def _piece(self) -> Piece:
        """Draw one part of a transaction."""
        keys = self._keys
        rng = self._rng
        weights = {"append": 8, "read": 4, "texts": 1, "group": 2, "move": 1}
        (kind,) = rng.choices(list(weights), list(weights.values()))
        match kind:
            case "append":
                return self._append(self._key())
            case "texts":
                return keys.read_texts([self._key(TEXT, GUARDED) for _ in range(3)])
            case "group" if keys.groups:
                return keys.read_group(rng.choice(keys.groups[-GROUPS_READ:]))
            case "move":
                return keys.move(self._key(LIST, MEMBERS), rng, is_alone=False)
        return keys.read(self._key())

    def _in_any_way(self, *pieces: Piece) -> Sending:
        is_one = sum(len(piece.commands) for piece in pieces) == 1
        ways = (PLAIN, PLAIN, PLAIN, SCRIPT) if is_one else (TRANSACTION, SCRIPT)
        return Sending(pieces, self._rng.choice((TRANSACTION, *ways)))

    def _sending(self) -> Sending:
        return self._in_any_way(*(self._piece() for _ in range(self._rng.choice((1, 1, 2, 3, 5)))))

    async def _transaction(self) -> None:
        await self._client.send(self._sending())

    async def _read(self) -> None:
        places = range(self._plan.keys)
        keys = [self._keys.at(kind, place) for kind in (TEXT, GUARDED, LIST) for place in places]
        await self._client.send(self._in_any_way(*map(self._keys.read, keys)))

    async def _pipeline(self) -> None:
        await self._client.send(*(self._sending() for _ in range(self._rng.randint(2, 5))))

    async def _watch(self) -> None:
        """Append to the keys that were read, or to others."""
        watched = list(dict.fromkeys(self._key() for _ in range(self._rng.randint(1, 2))))
        reads = await self._client.watch(watched)
        if reads is None:
            return
        await trio.sleep(self._rng.choice(THINK_S))
        found = zip(watched, reads.steps, strict=True)
        texts = {key: step.elements or () for key, step in found if key.startswith(TEXT)}
        if texts and self._rng.getrandbits(1):
            write = self._keys.rewrite(texts, [self._client.new_element() for _ in texts])
        else:
            write = self._append(self._rng.choice((*watched, self._key())))
        await self._client.send(Sending([reads, write]))

    async def _move(self) -> None:
        move = self._keys.move(self._key(LIST, MEMBERS), self._rng, is_alone=True)
        await self._client.send(Sending([move], PLAIN if len(move.commands) == 1 else TRANSACTION))

    async def _group(self) -> None:
        """Write the own group once more, or end it. A group of one key ends by its expiry."""
        group = self._own_group or self._keys.new_group(self._rng.randint(1, 3))
        self._own_group = None
        ends = len(group.written) > self._rng.randrange(GROUP_WRITES)
        value = GONE if ends else self._client.new_element()
        write = self._keys.overwrite(group, value, self._padding())
        expires = ends and len(group.keys) == 1
        if expires:
            write = Piece([group.expiring(self._rng.randint(1, 500))], write.steps)
        done = await self._client.send(self._in_any_way(write))
        if done.is_ok and expires:
            done.outcome = OperationOutcome.UNKNOWN  # it takes effect at some later time
            self._keys.groups.remove(group)
            self._keys.groups.append(group)  # so that it is read while it expires
        elif done.is_ok and not ends:
            self._own_group = group
            if len(group.written) == 1:  # others may read it from its first write on
                self._keys.groups.append(group)

    def _queue(self, *kinds: str) -> str:
        kind = self._rng.choice(kinds or ("queue", ENTRIES, TASKS))
        return f"{kind}-{self._rng.randrange(self._plan.keys) + 1}"

    async def _push(self) -> None:
        push = self._keys.push(self._queue(), self._client.new_element(), self._padding())
        is_script = push.commands[0][0] == "EVAL"
        await self._client.send(Sending([push], PLAIN) if is_script else self._in_any_way(push))

    async def _pop(self) -> None:
        """A worker may record no task, record it at another node, or end after one."""
        client = self._client
        rng = self._rng
        queue = self._queue()
        if queue.startswith(ENTRIES):
            await client.finish_entry(queue, rng.choice(WAITS_S))
            return
        if not queue.startswith(TASKS) or queue == f"{TASKS}-2":
            await client.pop(queue, rng.choice(WAITS_S))
            return
        await client.consume(queue, rng.choice(WAITS_S), rng.choice(("", client.link.node)))
        if rng.getrandbits(1):
            await client.link.close()

    async def _leave(self) -> None:
        """Block on a queue without a timeout, and hang up after a moment."""
        with trio.move_on_after(self._rng.uniform(0.0, 0.3)):
            await self._client.pop(self._queue("queue"), 0)


async def sleep_on(client: OrderedClient, queue: str) -> None:
    """Block on a queue, again after each error, until it has an element."""
    while True:
        with suppress(ClusterError):  # it could not connect
            await client.connect()
            if (await client.pop(queue, 0)).is_ok:
                return
        await trio.sleep(SLEEP_AGAIN_S)


async def work_slowly(client: OrderedClient, stopping: trio.Event) -> None:
    """Let faults strike between pop and record. Queues of two tasks leave no excuse for loss.

    Tasks are recorded at any node, as behind a load balancer. Some workers die with their second.
    """
    rng = client.rng
    while not stopping.is_set():
        queue = f"{TASKS}-{client.new_element()}"
        wait_s = rng.choice(WAITS_S)
        await trio.sleep(SLEEP_AGAIN_S)
        with suppress(ClusterError):  # it could not connect
            record = None
            for slow_s in rng.choice(THINK_S), SLOW_WORKER_S:
                await client.connect()
                push = client.keys.push(queue, client.new_element())
                if not (await client.send(Sending([push], PLAIN))).is_ok:
                    break
                if wait_s and record and record.is_ok and rng.random() < DROP_RATE:
                    await client.drop(queue, wait_s)
                else:
                    record = (await client.consume(queue, wait_s, "", slow_s)).receipt


async def fill(client: OrderedClient, element_bytes: int, stopping: trio.Event) -> None:
    """Fill memory with keys that can be evicted and a list that cannot, which is often dropped.

    No checker looks at these. They make nodes evict and refuse, and trees grow and shrink.
    """
    rng = client.rng
    element = "b" * element_bytes
    drops: list[Command] = [["DEL", BALLAST], ["PEXPIRE", BALLAST, 50], ["LTRIM", BALLAST, 9, 20]]
    while not stopping.is_set():
        await trio.sleep(BALLAST_EVERY_S)
        commands: list[Command] = [
            ["SELECT", 0],
            ["SET", f"{BALLAST}-{rng.randrange(1000)}", element],
            ["SELECT", client.keys.database],
            ["RPUSH", BALLAST, *[element] * BALLAST_ELEMENTS],
        ]
        if rng.random() < BALLAST_EVERY_S / BALLAST_DROP_EVERY_S:
            commands.append(rng.choice(drops))
        with suppress(ClusterError):  # the connection has ended
            await client.link.open()
            await client.link.ask(commands, client.timeout_s)
