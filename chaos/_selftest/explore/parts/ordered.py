"""An ordered database: real senders and leaders, on the register and pages of the real store.

Each transaction adds to two counters, or reads both. They must be equal, and the judge takes them
for one key. Tail and cache are tiny, so that leaders write, load and remove pages.

A poll is a read with a write that changes nothing: it renames an absent key to a counter. Once it
is answered, increments create that key. So a late copy of the poll would tear the counters.
"""

import random
from collections import deque
from collections.abc import Hashable, Iterator
from functools import partial
from typing import Any, Final

from chaos._selftest.explore.calls import PARTITIONS
from chaos._selftest.explore.history import Broken, KeyOperation
from chaos._selftest.explore.network import QueuedFrame
from chaos._selftest.explore.node import Extension, NodeHost
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.messages.ordered import OrderedPart
from cluster.core.replicator.common.output import Effects
from cluster.core.storage.record import value_of
from cluster.redis.core.commands.answers import decoded
from cluster.redis.core.ordered.databases import OrderedDatabases
from cluster.redis.core.ordered.runtime.counts import OrderedCounts
from cluster.redis.core.ordered.runtime.flows import KeysListed, ListKeys, RollCall
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.sending.pending import PendingTransaction
from cluster.redis.core.ordered.transactions import Ending, Transaction, TransactionOutcome

DATABASE: Final = 16
SESSION: Final = 100

_COUNTERS: Final = (b"a", b"b")
_TAIL_BYTES: Final = 400
_REMOVAL_MS: Final = "1100"
"""Just beyond the time for which unused pages stay."""


class Ordered(WorldPart):
    """Gives each node `OrderedDatabases`."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.counts: Final = OrderedCounts()
        self._databases: Final[dict[str, _Databases]] = {}
        self._given_up: Final[dict[NodeHost, list[KeyOperation]]] = {}
        """By boot: its transactions whose outcome is unknown."""
        self._polls: Final[dict[bytes, KeyOperation]] = {}
        """By the key that each one renames."""

    def started(self, node: NodeHost) -> None:
        """Add the databases of a new boot."""
        self._databases[node.name] = databases = _Databases(self.world, node, self.counts)
        node.extensions.append(databases)

    def do_transact(self, name: str, kind: str = "incr") -> None:
        """Begin a transaction: `get`, `poll`, `incr`, or `large`: that with a checkpoint."""
        world = self.world
        if node := world.awake(name):
            amount = 0 if kind in ("get", "poll") else 1 << len(world.history) % 50
            began = world.network.new_id()
            operation = KeyOperation(
                name, "incr" if amount else "get", "ordered", "L", began, amount
            )
            world.history.append(operation)
            commands = [
                [b"incrby", key, b"%d" % amount] if amount else [b"get", key] for key in _COUNTERS
            ]
            commands += [[b"set", b"ab", bytes(_TAIL_BYTES)]] * (kind == "large")
            commands += [[b"get", b"ab"]] * (kind == "get")
            if kind == "poll":
                source = b"poll%d" % len(self._polls)
                self._polls[source] = operation
                commands.append([b"rename", source, _COUNTERS[0]])
            elif amount:
                answered = [key for key, poll in self._polls.items() if poll.outcome == "ok"]
                commands += [[b"set", key, b"-1"] for key in answered]
            pending = PendingTransaction(Transaction(commands), partial(self._end, node, operation))
            self._databases[name].timed().sender(DATABASE).submit(pending)
            node.settle()

    def do_lead(self, name: str, leader: str) -> None:
        """Let a node take over if the register names this leader, as when that has asked it to."""
        if node := self.world.awake(name):
            self._databases[name].timed().sender(DATABASE).route.lead_instead(leader)
            node.settle()

    def do_sweep_pages(self, name: str, ms: str = "0") -> None:
        """Let a leader list all pages now. It gets the list so much later, as all further ones."""
        if node := self.world.awake(name):
            self._databases[name].sweep(int(ms) / 1000)
            node.settle()

    def _end(self, node: NodeHost, operation: KeyOperation, outcome: TransactionOutcome) -> None:
        operation.ended = self.world.network.new_id()
        if outcome.ending is Ending.DONE:
            answers: list[Any] = [decoded(each) for each in outcome.answers]
            if answers[0] != answers[1]:
                raise Broken("a transaction is torn", answers)
            operation.outcome, operation.result = "ok", answers[0] and int(answers[0])
            for earlier in self._given_up.get(node, ()):
                if earlier.fence is None and earlier.ended < operation.began:
                    earlier.fence = operation
        elif outcome.ending is Ending.REFUSED and not outcome.answers[0].startswith(b"-OOM"):
            raise Broken("an ordered database is damaged", outcome.answers)
        else:
            operation.outcome = "unknown" if outcome.ending is Ending.UNKNOWN else "failed"
            operation.error = outcome.ending.name
        if operation.outcome == "unknown":
            self._given_up.setdefault(node, []).append(operation)
        for part in self.world.parts:
            part.ended(operation)

    def finish(self) -> None:
        """Read all keys; if there are pages, also through a new leader, which has to load them."""
        world = self.world
        self._read(min(world.nodes))
        leaders = self._leaders()
        followers = [name for name in world.nodes if name not in leaders]
        if self.counts.checkpoints and leaders and followers:
            world.play(f"wait {_REMOVAL_MS}; lead {followers[0]} {leaders[0]}")
            self._read(followers[0])

    def _read(self, name: str) -> None:
        """Read through a node. That must succeed once all nodes are back."""
        world = self.world
        for waits in (("60", "300"), ("1000", "8000")):
            read = world.call(f"transact {name} get")
            for ms in waits:
                if read.outcome == "open":
                    world.step(("wait", ms))
            if read.outcome == "ok":
                return
            world.restore()
        raise Broken("a transaction fails after the troubles", read)

    def _leaders(self) -> list[str]:
        senders = {name: self._databases[name].core.used.get(DATABASE) for name in self.world.nodes}
        return [name for name, e in senders.items() if e and e.leader and not e.leader.has_ended]

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Begin a transaction or a takeover while links of a leader are held, or wait for it."""
        names, leaders = list(self.world.nodes), self._leaders()
        name = rng.choice(names)
        leader = rng.choice(leaders or [name])
        if self.counts.checkpoints and not rng.randrange(5):  # pages are removed, and swept
            yield ("heal",)
            yield "wait", rng.choice((_REMOVAL_MS, "11100"))
            yield "lead", name, leader
            return
        if rng.randrange(3):
            patterns = self._displace, self._delay_batch, self._abandon_batch, self._stall_pages
            yield from rng.choice((*patterns, self._delay_poll))(rng, leader)
            return
        share = rng.choice((0, 0, 0.5, 1))
        for peer in names:
            if peer != leader and rng.random() < share:
                yield "hold", *rng.sample((leader, peer), 2), rng.choice("00123")
        if name != leader and not rng.randrange(3):
            yield "lead", name, leader
            yield "wait", "55"
        else:
            yield "transact", name, rng.choice(("incr", "incr", "large", "get"))

    def _displace(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Take the lead from a node whose answer to a transaction is held, or that sweeps later."""
        rival = rng.choice([name for name in self.world.names if name != leader])
        yield "transact", leader, rng.choice(("incr", "large"))
        if rng.randrange(2):
            yield from (("hold", leader, rival), ("transact", rival, "incr"), ("wait", "55"))
            yield from (("lead", rival, leader), ("wait", "210"))
        else:
            yield from (("suspect", rival, leader), ("lead", rival, leader), ("wait", "55"))
            yield from (("transact", rival, "large"), ("trust", rival, leader), ("wait", "11100"))
            yield "lead", leader, rival

    def _delay_batch(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Deliver a copy of a batch, or of its answer, during or after the node's next batch."""
        name = rng.choice([each for each in self.world.names if each != leader])
        link = rng.sample((name, leader), 2)
        yield "transact", leader, "get"
        yield "transact", name, "get"
        yield "hold", *link
        yield "transact", name, "incr"
        yield "repeat", *link
        if not rng.randrange(4):  # the copy meets the next boot's number, or a later term
            yield from (("kill", name), ("start", name), ("pull", name))
        elif not rng.randrange(4):
            yield from (("lead", name, leader), ("wait", "55"))
            yield from (("lead", leader, name), ("wait", "55"))
        if rng.randrange(2):
            yield "hold", *link
        yield "transact", name, rng.choice(("incr", "large", "get"))
        yield "unpark", *link

    def _delay_poll(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Deliver a copy of an answered poll in a later term of its leader."""
        name, rival = rng.choices([each for each in self.world.names if each != leader], k=2)
        yield "transact", leader, "get"
        yield "transact", name, "get"
        yield "hold", name, leader
        yield "transact", name, "poll"
        yield "repeat", name, leader
        yield from (("lead", rival, leader), ("wait", "55"))
        yield from (("lead", leader, rival), ("wait", "55"))
        yield "transact", leader, "incr"
        yield "unpark", name, leader

    def _abandon_batch(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Let a node give a batch up, and read. The batch arrives later, perhaps in a new term."""
        name = rng.choice([each for each in self.world.names if each != leader])
        peers = [each for each in self.world.names if each != name]
        yield "transact", leader, "get"
        yield "transact", name, "get"
        yield from (("hold", name, peer) for peer in peers)
        yield "transact", name, "incr"
        yield "wait", str(max(4000, 2 * self.world.setup.timeout_ms) + 100)
        yield ("overtake",)
        yield "transact", name, "get"
        yield "wait", "1500"
        if rng.randrange(4):
            yield "hold", name, leader
            yield "lead", leader, name
            yield "wait", "210"
        yield "unpark", name, leader

    def _stall_pages(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Stall a leader in some round of a checkpoint. It sweeps then, or loses the lead."""
        peers = [name for name in self.world.names if name != leader]
        yield "transact", leader, "large"
        yield "wait", "55"
        rounds = rng.choice("0112233")
        yield from (("hold", leader, peer, rounds) for peer in peers)
        yield "transact", leader, "large"
        if rng.randrange(3):
            yield "sweep_pages", leader, rng.choice(("0", "0", "0", "100", "1500"))
        if not rng.randrange(3):  # the stalled round fails, and only later ones arrive
            yield "wait", str(self.world.setup.timeout_ms + 10)
            yield from (("hold", peer, leader) for peer in peers)
            yield from (("lose", leader, peer) for peer in peers)
            yield "wait", "700"
            yield from (("hold", leader, peer) for peer in peers)
        if rng.randrange(3):
            yield "lead", rng.choice(peers), leader
            yield "wait", "210"
        yield ("heal",)

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name leaders and pages. Rivals and open transactions are dangerous."""
        counts, leaders = self.counts, min(2, len(self._leaders()))
        is_open = any(each.outcome != "ok" and each.value for each in self.world.history)
        pages = min(2, counts.checkpoints), bool(counts.pages_removed)
        is_lacking = any(node.is_lacking for node in self.world.nodes.values())
        state = leaders, min(2, counts.takeovers), is_open, pages, is_lacking
        yield ("ordered", *state), leaders + is_open


class _Databases(Extension):
    """Stands for the actor of the ordered databases."""

    def __init__(self, world: World, node: NodeHost, counts: OrderedCounts) -> None:
        self._world, self._node = world, node
        limits = OrderedLimits(
            value_max=4096, timeout_s=world.setup.timeout_ms / 1000, page_bytes=_TAIL_BYTES,
            checkpoint_bytes=_TAIL_BYTES, cache_bytes=4096, hand_over_commits=3,
        )  # fmt: skip
        rng = random.Random(node.boot)  # noqa: S311 - it has to repeat
        host = OrderedHost(
            node=node.name,
            limits=limits,
            counts=counts,
            rng=rng,
            clock=lambda: self.core.scheduler.now,
            reachable=node.links,
            members=lambda: node.links,
            owners_of=lambda key: () if node.view.is_changing else node.view.owners_of(key),
            run_script=lambda *_: None,
        )
        self.core: Final[OrderedDatabases] = OrderedDatabases(host)
        self._has_news = False
        self._listing_s = 0.0
        self._lists: Final = deque[tuple[float, KeysListed]]()
        """Lists of keys that are on their way, and when each arrives."""
        node.handlers[OrderedPart] = self._on_part
        node.sessions[SESSION] = self._on_replies

    def timed(self) -> OrderedDatabases:
        """Return the core with its time set. It runs when the node settles."""
        time = self._node.coordinator.time
        self.core.scheduler.set_time(time.now, time.wall_ms)
        self._has_news = True
        return self.core

    def sweep(self, listing_s: float) -> None:
        """Begin a sweep, if this node leads. From now on, lists take this time."""
        self._listing_s = listing_s
        if space := self.timed().sender(DATABASE).route._space:  # noqa: SLF001 - in place of its timer
            space.sweep_soon(0.0)

    def _on_part(self, frame: QueuedFrame, part: OrderedPart) -> None:
        self.timed().on_part(frame.sender.name, part)

    def _on_replies(self, replies: list[Any]) -> None:
        for reply in replies:
            self.timed().scheduler.on_reply(reply)

    def peer_changed(self, name: str) -> None:
        if name not in self._node.links:
            self.timed().on_down(name)

    def tick(self) -> None:
        self.timed()

    def settled(self, effects: Effects | None) -> bool:
        del effects
        if not self._has_news:
            return False
        self._has_news = False
        node = self._node
        scheduler = self.core.scheduler
        for peer, parts in self.core.run().items():
            if peer in node.links:
                node.send(node.links[peer], parts)
        requests = scheduler.take_requests()
        self.wake_at = scheduler.wake_at
        for request in requests:
            assert not isinstance(request, RollCall), "no transaction here comes from a Redis port"
            if isinstance(request, ListKeys):
                listed = KeysListed(request.request_id, self._keys(request.prefix))
                self._lists.append((scheduler.now + self._listing_s, listed))
            else:
                node.coordinator.submit(SESSION, [request], is_ordered=True)
        while self._lists and self._lists[0][0] <= scheduler.now:
            self._on_replies([self._lists.popleft()[1]])
        if self._lists:
            self.wake_at = min(self.wake_at, self._lists[0][0])
        return bool(requests) or self._has_news

    def _keys(self, prefix: bytes) -> list[bytes]:
        tables = [node.table for node in self._world.nodes.values()]
        items = [
            e for table in tables for p in range(PARTITIONS) for e in table.partition(p).items()
        ]
        return sorted({key for key, record in items if key.startswith(prefix) and value_of(record)})
