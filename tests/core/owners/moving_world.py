"""A model of one partition whose owners change, under random faults, around `VotingReplicas`.

The product's classes decide what a node keeps of its replica, when the replica has a vote, and when
it takes writes. The rest is minimal: a list decides the rings, coordinators count by the rules of
`docs/protocol`, and a page holds the whole partition, which is one key. Time is the number of
steps. A schedule is drawn from its seed. In each step a message arrives (late, twice or never), a
node adopts a later ring, pulls, restarts or purges a delete, or the next ring is decided.

Each rule can be left out, to see that the schedules would show it.
"""

import random
from typing import Any

import attrs

from cluster.core.messages.operations import NonVoting
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas
from cluster.core.values import quorum

NODES = "abcdef"
KEY = b"key"
LIFE = 25
"""Steps after which a message that has not arrived is lost."""
TTL = 2 * LIFE
"""Steps after which a tombstone may be purged."""


@attrs.frozen
class Rows:
    rows: tuple[tuple[str, ...], ...]


@attrs.frozen
class Ring:
    """The parts of a ring that `VotingReplicas` needs, with one partition."""

    epoch: int
    table_number: int
    current: tuple[str, ...]
    target: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    loss: bool = False
    table: Rows = attrs.field(init=False)
    target_table: Rows | None = attrs.field(init=False)
    rows: tuple[tuple[str, ...], ...] = attrs.field(init=False)
    owner_sets: tuple[Any, ...] = attrs.field(init=False)
    groups = (0,)

    def __attrs_post_init__(self) -> None:
        new = tuple(each for each in self.target if each not in self.current)
        pair = (tuple(sorted(self.current)), tuple(sorted(self.target or self.current)))
        for name, value in {
            "table": Rows((self.current,)),
            "target_table": Rows((self.target,)) if self.target else None,
            "rows": ((*self.current, *new),),
            "owner_sets": (pair,),
        }.items():
            object.__setattr__(self, name, value)

    @property
    def holders(self) -> tuple[tuple[str, ...], ...]:
        return (self.current,)

    @property
    def quorum_size(self) -> int:
        return len(self.current) // 2 + 1

    @property
    def is_changing(self) -> bool:
        return bool(self.target)

    @property
    def owners(self) -> tuple[str, ...]:
        return self.rows[0]


@attrs.define(eq=False)
class Node:
    """One boot of a node."""

    name: str
    boot: int = 1
    ring: Ring | None = None
    confirmed: bool = True
    voting: VotingReplicas = attrs.field(init=False)
    held: int = 0
    """The stamp of the record that it holds: even ones are values, odd ones are deletes; 0:
    nothing.
    """
    boots: dict[str, int] = attrs.field(factory=dict)
    heard: dict[str, PulledFrom] = attrs.field(factory=dict)
    equal: dict[str, list[int]] = attrs.field(factory=dict)
    """For each other owner, when both replicas were found equal while there was a tombstone to
    purge.
    """

    def __attrs_post_init__(self) -> None:
        self.voting = VotingReplicas(self.name, 1)

    def is_current(self, node: str, boot: int) -> bool:
        return boot >= self.boots.get(node, 0)

    def learn(self, boots: dict[str, int]) -> None:
        for node, boot in boots.items():
            if boot > self.boots.get(node, 0):
                self.boots[node] = boot

    def knows(self) -> dict[str, int]:
        return {**self.boots, self.name: self.boot}


@attrs.define(eq=False)
class Operation:
    """A write, or a read and its write-back, which a coordinator runs by one ring."""

    stamp: int
    """The stamp that is written; for a read the newest one answered."""
    floor: int
    """The newest completed write when it began."""
    reads: bool
    one: bool
    ring: Ring
    answers: dict[str, tuple[int, int, int]] = attrs.field(factory=dict)
    """By owner: its boot, in which tables it has no vote, and what it holds."""


@attrs.define(eq=False)
class Coordinator:
    ring: Ring
    boots: dict[str, int] = attrs.field(factory=dict)
    operation: Operation | None = None
    learn = Node.learn


class ViolationError(Exception):
    """Raised when a guarantee is broken."""


class World:
    """The nodes, the coordinators and a random schedule of messages and faults; see the module."""

    def __init__(
        self, seed: int, without: str = "", *, restarts: bool = True, first: tuple[str, ...] = ()
    ) -> None:
        self.rng = random.Random(seed)
        self.without = without
        self.restarts = restarts
        self.calm = seed % 4 > 1
        """Whether ring changes are so rare that tombstones get purged."""
        self.lost = (0.0, 0.1, 0.5)[seed % 3]
        """The share of messages that never arrive."""
        self.apart: set[Any] = set()
        """Nodes and coordinators that reach only each other."""
        self.now = 1
        first = first or tuple(self.rng.sample(NODES, self.rng.randint(1, 4)))
        self.rings = [Ring(1, 1, first)]
        self.nodes = {name: Node(name) for name in NODES}
        self.coordinators = [Coordinator(self.rings[0]) for _ in range(2)]
        self.mail: list[tuple[int, Any]] = []
        self.done = 0
        """The highest stamp that a majority has acknowledged, or that a read has returned."""
        self.done_at_one = 0
        self.deletes: set[int] = set()
        self.reports: dict[str, int] = {}
        """The boot in which each node has reported that it lacks nothing for the target."""
        for node in self.nodes.values():
            self.adopt(node, self.rings[0], confirmed=True)
        everyone = {name: PulledFrom(1, recovering=True) for name in NODES}
        for node in self.nodes.values():
            node.voting.try_complete(0, everyone, node.is_current)

    @property
    def last(self) -> Ring:
        return self.rings[-1]

    # ------------------------------------------------------------------ steps

    def run(self, steps: int) -> None:
        actions = [
            (40, self.deliver),
            (14, self.operate),
            (16, self.hear_ring),
            (12, self.pull),
            (6, self.tell),
            (2 if self.calm else 6, self.decide),
            (2, self.cut),
            (40 if self.calm else 10, self.compare),
        ]
        if self.restarts:
            actions += [(2, self.restart), (6, self.confirm)]
        weights, choices = zip(*actions, strict=True)
        for action in self.rng.choices(choices, weights, k=steps):
            self.now += 1
            action()

    def cut(self) -> None:
        """Split the network in two, or connect it again."""
        rng = self.rng
        everybody = [*NODES, *self.coordinators]
        self.apart = set() if self.apart else set(rng.sample(everybody, rng.randint(1, 4)))

    def send(self, source: Any, target: Any, handle: Any, *arguments: Any) -> None:
        if (source in self.apart) == (target in self.apart):
            for _ in range(self.rng.choice((1, 1, 1, 1, 2))):
                self.mail.append((self.now, (handle, arguments)))

    def deliver(self) -> None:
        rng, mail = self.rng, self.mail
        for _ in range(min(rng.randint(1, 12), len(mail))):
            at = rng.randrange(len(mail))
            mail[at], mail[-1] = mail[-1], mail[at]
            sent, (handle, arguments) = mail.pop()
            if self.now - sent <= LIFE and rng.random() > self.lost:
                handle(*arguments)

    # ------------------------------------------------------------------ the ring

    def decide(self) -> None:
        ring, rng = self.last, self.rng
        if not ring.is_changing:
            target = self.target()
            self.rings.append(attrs.evolve(ring, epoch=ring.epoch + 1, target=target))
            self.reports = {}
        elif all(self.reports.get(each) == self.nodes[each].boot for each in ring.target):
            self.rings.append(Ring(ring.epoch + 1, ring.epoch, ring.target))
        elif rng.random() < 0.2:
            self.rings.append(Ring(ring.epoch + 1, ring.table_number, ring.current))

    def target(self) -> tuple[str, ...]:
        """Draw the next owners: often those of an earlier table, or nearly the same."""
        rng, current = self.rng, self.last.current
        kind = rng.random()
        if kind < 0.3:
            return rng.choice([ring.target or ring.current for ring in self.rings[-4:]])
        if kind < 0.6 and len(current) > 1:
            return current[1:]
        if kind < 0.8:
            return tuple(dict.fromkeys((*current[-3:], rng.choice(NODES))))
        return tuple(rng.sample(NODES, rng.randint(1, 4)))

    def hear_ring(self) -> None:
        who = self.rng.choice([*self.nodes.values(), *self.coordinators])
        epoch = 0 if who.ring is None else who.ring.epoch
        later = self.rings[epoch:]
        if not later:
            return
        if who in self.apart or getattr(who, "name", "") in self.apart:
            return
        ring = self.rng.choice((later[0], later[-1]))
        if isinstance(who, Node):
            self.adopt(who, ring, confirmed=who.confirmed)
        else:
            self.restart_operation(who, ring)

    def agree(self, node: Node, ring: Ring, rule: str = "") -> bool:
        """Whether a node has the ring of a request; it adopts a later one first."""
        if node.ring is None or node.ring.epoch < ring.epoch:
            self.adopt(node, ring, confirmed=node.confirmed)
        return node.ring is ring or self.without == rule

    def adopt(self, node: Node, ring: Ring, *, confirmed: bool) -> None:
        node.ring, node.confirmed = ring, confirmed or self.without == "confirm"
        if node.voting.enter_ring(ring, node.boot, {}, confirmed=node.confirmed):  # type: ignore[arg-type]
            node.held = 0
        if self.without != "pulls of this epoch":
            node.heard = {}
        if self.without != "proofs of this epoch":
            node.equal = {}
        if {*ring.current} <= {node.name, *ring.removed}:
            node.voting.try_complete(0, {}, node.is_current)  # there is no other owner to ask
        self.report(node)

    def report(self, node: Node) -> None:
        if node.ring is self.last and node.confirmed and not node.voting.unsynced:
            self.reports[node.name] = node.boot

    # ------------------------------------------------------------------ restarts

    def restart(self) -> None:
        """Restart a node with empty memory, unless it is the only owner or another one is
        recovering.
        """
        name = self.rng.choice(NODES)
        if self.last.current != (name,) and all(
            each.confirmed and not each.voting.recovering_bits for each in self.nodes.values()
        ):
            node = Node(name, self.nodes[name].boot + 1, confirmed=False)
            self.nodes[name] = node
            self.adopt(node, self.rng.choice(self.rings[-4:]), confirmed=False)

    def confirm(self) -> None:
        for node in self.nodes.values():
            if not node.confirmed:
                self.adopt(node, self.last, confirmed=True)

    # ------------------------------------------------------------------ replicas

    def pull(self) -> None:
        node = self.rng.choice(list(self.nodes.values()))
        ring = node.ring
        if (
            ring is None
            or not node.confirmed
            or not (node.voting.recovering_bits or node.voting.unsynced)
        ):
            return
        for source in ring.current:
            if source != node.name:
                self.send(node.name, source, self.on_pull, node.name, node.boot, ring, source)

    def on_pull(self, name: str, boot: int, ring: Ring, source: str) -> None:
        node = self.nodes[source]
        if not self.agree(node, ring):
            return
        node.learn({name: boot})
        said = PulledFrom(node.boot, node.voting.is_non_voting(0))
        self.send(
            source, name, self.on_page, name, boot, ring, source, said, node.held, node.knows()
        )

    def on_page(
        self,
        name: str,
        boot: int,
        ring: Ring,
        source: str,
        said: PulledFrom,
        held: int,
        boots: dict[str, int],
    ) -> None:
        node = self.nodes[name]
        if node.boot != boot or not self.agree(node, ring, "pulls of this epoch"):
            return
        node.learn({source: said.boot} if self.without == "pulls carry boots" else boots)
        if node.voting.is_own(0):
            node.held = max(node.held, held)
        node.heard[source] = said
        node.voting.accept_writes(source)
        node.voting.try_complete(0, node.heard, node.is_current)
        self.report(node)

    def tell(self) -> None:
        """Let a node report to another one which ring it uses."""
        one, other = self.rng.sample(NODES, 2)
        ring = self.nodes[one].ring
        if ring is not None:
            self.send(one, other, self.on_told, one, ring, other)

    def on_told(self, one: str, ring: Ring, other: str) -> None:
        if self.agree(self.nodes[other], ring):
            self.nodes[other].voting.accept_writes(one)

    def compare(self) -> None:
        """Compare the replicas of two owners, if they are connected and have the same ring."""
        node = self.nodes[self.rng.choice(self.last.owners)]
        ring = node.ring
        if ring is None or node.name not in ring.owners or len(ring.owners) == 1:
            return
        other = self.nodes[self.rng.choice([each for each in ring.owners if each != node.name])]
        if ring is other.ring and (node.name in self.apart) == (other.name in self.apart):
            self.compare_with(node, other, ring)

    def compare_with(self, node: Node, other: Node, ring: Ring) -> None:
        """Repair the older of two replicas; purge a delete if that is proven to be safe."""
        if node.voting.incomplete or other.voting.incomplete:
            return
        if self.without != "nothing forgotten" and ring.owner_sets[0][0] != ring.owner_sets[0][1]:
            return
        newest = max(node.held, other.held)
        if node.held != other.held and not (
            newest in self.deletes and 0 in {node.held, other.held}
        ):
            node.held = other.held = newest
            node.equal, other.equal = {}, {}
            return
        for one, two in ((node, other), (other, node)):
            if one.held in self.deletes and self.now - one.held // 2 > TTL:
                one.equal.setdefault(two.name, []).append(self.now)
                self.forget(one, ring)

    def forget(self, node: Node, ring: Ring) -> None:
        others = [each for each in ring.owners if each != node.name]
        if not all(each in node.equal for each in others):
            return
        settled = max((node.equal[each][0] for each in others), default=self.now) + LIFE
        if all(node.equal[each][-1] > settled for each in others):
            node.held, node.equal = 0, {}

    # ------------------------------------------------------------------ operations

    def operate(self) -> None:
        """Begin an operation, or resend the unanswered parts of the current one."""
        who = self.rng.choice(self.coordinators)
        operation = who.operation
        if operation is None or self.rng.random() < 0.05:
            reads = self.rng.random() < 0.4
            stamp = 0 if reads else 2 * self.now + (self.rng.random() < 0.4)
            if stamp % 2:
                self.deletes.add(stamp)
            one = not reads and self.rng.random() < 0.3
            operation = who.operation = Operation(stamp, self.done, reads, one, who.ring)
        self.ask(who, operation)

    def ask(self, who: Coordinator, operation: Operation) -> None:
        for owner in operation.ring.owners:
            if owner not in operation.answers:
                self.send(
                    who, owner, self.on_ask, who, operation, operation.ring, owner, operation.reads
                )

    def restart_operation(self, who: Coordinator, ring: Ring) -> None:
        who.ring = ring
        if who.operation is not None:
            if self.without == "rounds begin anew":
                who.operation.ring = ring
            else:
                who.operation = attrs.evolve(who.operation, ring=ring, answers={})
            self.ask(who, who.operation)

    def on_ask(
        self, who: Coordinator, operation: Operation, ring: Ring, owner: str, reads: bool
    ) -> None:
        node = self.nodes[owner]
        if not self.agree(node, ring, "own epoch only"):
            self.send(owner, who, self.on_refused, who, node.ring)
            return
        if not node.voting.is_own(0):
            return
        if not reads:
            if self.without != "gate" and node.voting.refusing_bits:
                return
            if operation.stamp // 2 < self.now - TTL // 2:
                return
            node.held = max(node.held, operation.stamp)
            node.equal = {} if node.held == operation.stamp else node.equal
        where = node.voting.non_voting_in([KEY])
        answer = (node.boot, where, node.held)
        self.send(
            owner, who, self.on_answer, who, operation, ring, owner, answer, reads, node.knows()
        )

    def on_refused(self, who: Coordinator, ring: Ring) -> None:
        if ring.epoch > who.ring.epoch:
            self.restart_operation(who, ring)

    def on_answer(
        self,
        who: Coordinator,
        operation: Operation,
        ring: Ring,
        owner: str,
        answer: tuple[int, int, int],
        reads: bool,
        boots: dict[str, int],
    ) -> None:
        who.learn(boots)
        if who.operation is not operation or operation.reads != reads:
            return
        if operation.ring is not ring and self.without != "rounds begin anew":
            return
        if not reads and answer[2] > operation.stamp:
            who.operation = None  # it would get a new stamp: another operation
            return
        operation.answers[owner] = answer
        if not self.is_enough(who, operation):
            return
        newest = max(each[2] for each in operation.answers.values())
        if operation.reads and newest:
            operation.reads, operation.stamp, operation.answers = False, newest, {}
            self.check(newest, operation.floor)
            self.ask(who, operation)
            return
        who.operation = None
        if operation.reads:
            self.check(0, operation.floor)
        elif operation.one:
            self.done_at_one = max(self.done_at_one, operation.stamp)
        else:
            self.done = max(self.done, operation.stamp)

    def is_enough(self, who: Coordinator, operation: Operation) -> bool:
        ring, counted = operation.ring, operation.answers
        if self.without != "boots":
            counted = {n: a for n, a in counted.items() if a[0] >= who.boots.get(n, 0)}
        tables = [(ring.current, NonVoting.CURRENT)]
        if ring.is_changing and self.without != "both tables":
            tables.append((ring.target, NonVoting.TARGET))
        return all(
            sum(each in counted and not counted[each][1] & flag for each in owners)
            >= (1 if operation.one else quorum(len(owners)))
            for owners, flag in tables
        )

    # ------------------------------------------------------------------ promises

    def check(self, found: int, floor: int) -> None:
        """Check what a read found: `floor` is the newest write that had completed when it began."""
        if found < floor and not (found == 0 and any(each >= floor for each in self.deletes)):
            raise ViolationError(f"read {found}, though {floor} was done")

    def end(self) -> None:
        """End all faults and the current ring change, and check that completed writes are there."""
        self.mail.clear()
        self.apart = set()
        self.confirm()
        self.settle()
        while self.last.is_changing:
            self.decide()
            self.settle()
        for node in self.nodes.values():
            if node.held and node.name not in self.last.current:
                raise ViolationError(f"{node.name} holds a replica and is no owner")
        newest = max(self.nodes[each].held for each in self.last.current)
        self.check(newest, self.done)
        if not self.restarts:
            self.check(newest, self.done_at_one)

    def settle(self) -> None:
        """Let every node adopt the last ring and pull its replicas."""
        for node in self.nodes.values():
            if node.ring is not self.last:
                self.adopt(node, self.last, confirmed=True)
        for _ in range(3):
            for node in self.nodes.values():
                if node.voting.is_own(0):
                    for source in self.last.current:
                        if source != node.name:
                            self.on_pull(node.name, node.boot, self.last, source)
            self.arrive()
        if any(each.voting.recovering_bits or each.voting.unsynced for each in self.nodes.values()):
            raise ViolationError("a replica never comes to count")

    def arrive(self) -> None:
        """Deliver all messages that are on their way, the last one first."""
        while self.mail:
            handle, arguments = self.mail.pop()[1]
            handle(*arguments)


def play(seed: int, without: str = "", steps: int = 350, **options: Any) -> str:
    """Play one schedule and return the violation; empty if there was none."""
    world = World(seed, without, **options)
    try:
        world.run(steps)
        world.end()
    except ViolationError as violation:
        return str(violation)
    return ""
