"""A model of owners that change while keys are written, deleted, compared and purged.

Tables, voting, purge and refusals are the product's code; sending, pulling, comparing and deciding
are modelled in a few lines each. Every node adopts the newest ring at its own time, and may miss
some. A write that a quorum holds counts as done: from then on no quorum may show anything older.
"""

import itertools
import random

import attrs

from cluster.core.messages.operations import Origin, ReplicaWrite
from cluster.core.owners.voting_copies import PulledFrom, VotingCopies
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.replicator.replication.context import Settings
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.replica import Replica
from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as r
from cluster.core.storage.clock import HybridClock, stamp
from cluster.core.storage.merkle import LEAVES
from cluster.core.storage.table import RecordTable
from cluster.core.values import hash_of, quorum
from tests.core.anti_entropy.digests import fold
from tests.core.replicator.purging.purge_world import (
    OFFSET_MS,
    OUTSIDER,
    TTL_MS,
    VALID_MS,
    ReturnedError,
)
from tests.core.replicator.replication.coordination import START_MS, view_of

FOUNDED = view_of(4)
NAMES = ("n1", "n2", "n3", "n4", "n5")
KEYS = (b"key",)
PARTITIONS = [FOUNDED.partition_of(key) for key in KEYS]
WAITS_MS = (10, 1_000, 1_000, 5_000, 20_000, 70_000, 70_000)
CURRENT, TARGET = 1, 2
"""Flags of an ack: the tables in which it has no vote."""


@attrs.define
class Rules:
    """Rules that can be left out, to see that the model notices."""

    keeps_moving: bool = True
    """Nothing is purged in a partition that is getting new owners."""
    skips_strangers: bool = True
    """Owners refuse hints from a coordinator that owns no copy, since these may be of any age."""
    drops: bool = True
    """Nodes drop copies of keys that they no longer own."""


class Hasty(TombstoneGc):
    """A purge that asks the current owners only, not the target owners."""

    def _others(self, partition):
        owners = self._view.table.rows[partition]
        others = [each for each in owners if each != self._node_id]
        return others if self._node_id in owners else None


class Node:
    def __init__(self, name, rules):
        self.name, self.boot = name, START_MS << 16
        self.table, self.voting = RecordTable(256), VotingCopies(name, 256)
        coordinator = Coordinator(
            Settings(name, self.boot), HybridClock(OFFSET_MS), self.table, lambda: 1
        )
        self.x = coordinator.context
        self.replica = Replica(self.x, self.voting, tombstone_ttl_ms=TTL_MS)
        kind = TombstoneGc if rules.keeps_moving else Hasty
        self.purge = kind(
            name, self.table, self.x.promises, tombstone_ttl_ms=TTL_MS, offset_ms=OFFSET_MS
        )
        if not rules.skips_strangers:
            self.replica._fresh = lambda keys, *_: range(len(keys))
        self.drops = rules.drops
        self.view = None
        self.heard = {}

    def adopt(self, view, wall_ms, founding):
        if self.view is not None and self.view.epoch == view.epoch:
            return
        self.view, self.heard = view, {}
        self.x.routes.set_view(view)
        for partition in self.voting.enter_ring(view, self.boot, founding):
            if self.drops:
                self.table.drop(partition)
        self.purge.set_view(view, wall_ms)

    def owns(self, key):
        return self.name in self.view.rows[self.view.partition_of(key)]

    def is_complete(self, key):
        return not self.voting.incomplete >> self.view.partition_of(key) & 1

    def look(self, wall_ms):
        fold(self.table)
        self.purge.note_new_markers(wall_ms)

    def version(self, key):
        record = self.table.get(key)
        return b"" if record is None else r.version(record)


@attrs.define
class Comparison:
    first: str
    second: str
    epoch: int
    at_ms: int
    seen: dict


class World:
    def __init__(self, seed, rules=None):
        self.rules = rules or Rules()
        self.rng = random.Random(seed)
        self.wall_ms, self.count = START_MS, 0
        self.view = FOUNDED
        self.nodes = {name: Node(name, self.rules) for name in NAMES}
        self.founding = {name: node.boot for name, node in self.nodes.items()}
        for name in NAMES:
            self.adopt(name)
        self.changes = 0
        self.done, self.newest = {}, b""
        self.in_flight, self.hints, self.comparisons = [], [], []
        for _ in range(20):
            self.pull_all()

    def run(self, steps):
        steps_of = {
            self.write: 5, self.read: 2, self.arrive: 3, self.hint: 2, self.begin: 3,
            self.finish: 3, self.compare_all: 6, self.work: 6, self.wait: 5, self.change: 1,
            self.take_over: 4, self.pull: 8, self.pull_all: 1, self.forget: 2,
        }  # fmt: skip
        for _ in range(steps):
            self.rng.choices(list(steps_of), list(steps_of.values()))[0]()
            for node in self.nodes.values():
                node.look(self.wall_ms)
            self.check()

    def stride(self, steps):
        """Run in long steps: each completes a ring change, a write, or a purge."""
        for _ in range(steps):
            kinds = (self.write, self.hint, self.forget, self.change_at_once)
            self.rng.choices(kinds, (3, 2, 2, 2))[0]()
            for node in self.nodes.values():
                node.look(self.wall_ms)
            self.check()

    # ------------------------------------------------------------------ the ring

    def change_at_once(self):
        """Decide the next ring, and let all nodes adopt it and pull their copies."""
        self.change()
        for name in NAMES:
            self.adopt(name)
        for _ in range(3):
            for name in NAMES:
                self.pull(name)

    def change(self):
        """Begin, cancel or finish a ring change; it can be finished once all target owners are
        synced.
        """
        ring = self.view
        if not ring.is_changing:
            names = self.rng.sample(NAMES, self.rng.choice((3, 4)))
            members = [each for each in view_of(5).members if each.id in names]
            self.view = RingView.of(begin(ring, members))
        elif self.rng.random() < 0.2:
            self.view = RingView.of(cancel(ring))
        elif all(self.is_synced(each.id) for each in ring.target):
            self.view = RingView.of(finish(ring))
            self.changes += 1

    def is_synced(self, name):
        node = self.nodes[name]
        bits = node.voting.unsynced
        return node.view is self.view and not any(bits >> each & 1 for each in PARTITIONS)

    def take_over(self):
        self.adopt(self.rng.choice(NAMES))

    def adopt(self, name):
        self.nodes[name].adopt(self.view, self.wall_ms, self.founding)

    def pull(self, puller=""):
        """Let a node pull a partition from its current owners, if all have the newest ring."""
        node = self.nodes[puller or self.rng.choice(NAMES)]
        partition = self.rng.choice(PARTITIONS)
        voting = node.voting
        if (
            node.view is not self.view
            or not (voting.recovering_bits | voting.unsynced) >> partition & 1
        ):
            return
        for name in self.view.table.rows[partition]:
            source = self.nodes[name]
            if name == node.name or source.view is not self.view or self.rng.random() < 0.3:
                continue
            voting.accept_writes(name)
            for key in KEYS:
                record = source.table.get(key)
                if record is not None and self.view.partition_of(key) == partition:
                    node.table.apply(key, record)
            is_warming = bool(source.voting.recovering_bits >> partition & 1)
            node.heard.setdefault(partition, {})[name] = PulledFrom(source.boot, is_warming)
        voting.try_complete(partition, node.heard.get(partition, {}), lambda *_: True)

    def pull_all(self):
        for _ in range(20):
            self.take_over()
            self.pull()

    # ------------------------------------------------------------------ writes and reads

    def write(self):
        key = self.rng.choice(KEYS)
        self.count += 1
        stamped = stamp(self.wall_ms << 16 | self.count & 0xFFFF, 1)
        body, soon_ms = b"\x01%d" % self.count, self.wall_ms + self.rng.choice((10, 1_000, 30_000))
        made = (r.make(stamped, body), r.make(stamped, body, soon_ms))
        record = self.newest = self.rng.choice(made)
        for name in self.view.rows[self.view.partition_of(key)]:
            if self.rng.random() < 0.8:
                self.deliver(name, key, record, Origin.CLIENT)
            else:
                self.lose(name, key, record)

    def lose(self, name, key, record):
        if self.rng.random() < 0.5:
            self.in_flight.append((self.wall_ms + VALID_MS, self.view.epoch, key, record, ""))
        if self.rng.random() < 0.5:
            self.hints.append((name, key, record))

    def is_quorum(self, key, names, flags, view):
        """Whether these owners are a majority in both tables, counting only answers with a vote."""
        current, target = view.owner_sets[view.groups[view.partition_of(key)]]
        return all(
            sum(name in names and not flags[name] & flag for name in owners) >= quorum(len(owners))
            for owners, flag in ((current, CURRENT), (target, TARGET))
        )

    def deliver(self, name, key, record, origin, sender=OUTSIDER):
        node = self.nodes[name]
        node.x.wall_ms = self.wall_ms
        message = ReplicaWrite(1, 1e9, [key], [record], [], origin)
        node.replica.write(message, same_ring=node.view is self.view, sender=sender)

    def read(self):
        """Ask some owners that vote, and send the newest record to those that lack it."""
        key = self.rng.choice(KEYS)
        owners = [name for name in self.view.rows[self.view.partition_of(key)] if self.counts(name)]
        newest = max((self.nodes[name].table.get(key) or b"" for name in owners), default=b"")
        if newest:
            for name in owners:
                if self.rng.random() < 0.5:
                    self.deliver(name, key, newest, Origin.REPAIR)

    def counts(self, name):
        return self.nodes[name].view is self.view

    def arrive(self):
        """Deliver a late message. A client's write may have been resent, so it reaches any
        present owner.
        """
        if not self.in_flight:
            return
        at = self.rng.randrange(len(self.in_flight))
        until, epoch, key, record, name = self.in_flight.pop(at)
        owners = self.view.rows[self.view.partition_of(key)]
        if self.wall_ms > until or (name and epoch != self.view.epoch):
            return
        origin = Origin.REPAIR if name else Origin.CLIENT
        self.deliver(name or self.rng.choice(owners), key, record, origin)

    def hint(self):
        """Let a node that is no owner replay a hint, perhaps twice, if the hinted peer owns the
        key.
        """
        if self.hints:
            name, key, record = self.hints.pop(self.rng.randrange(len(self.hints)))
            if name in self.view.rows[self.view.partition_of(key)]:
                self.deliver(name, key, record, Origin.HINT)

    # ------------------------------------------------------------------ comparing, forgetting

    def begin(self, pair=None):
        first, second = pair or self.rng.sample(NAMES, 2)
        one = self.nodes[first]
        seen = {key: one.version(key) for key in KEYS if one.owns(key) and one.is_complete(key)}
        epoch = one.view.epoch
        self.comparisons.append(Comparison(first, second, epoch, self.wall_ms, seen))

    def finish(self, at=None):
        if not self.comparisons:
            return
        done = self.comparisons.pop(self.rng.randrange(len(self.comparisons)) if at is None else at)
        one, other = self.nodes[done.first], self.nodes[done.second]
        if not done.epoch == one.view.epoch == other.view.epoch:
            return
        both = [key for key in done.seen if other.owns(key) and other.is_complete(key)]
        apart = []
        for key in both:
            mine, its = done.seen[key], other.version(key)
            if mine != its and (min(mine, its) or not self.is_over(max(mine, its))):
                apart.append(hash_of(key) >> self.view.shift - (LEAVES.bit_length() - 1))
                self.repair(one, other, key)
        partitions = sorted({self.view.partition_of(key) for key in both})
        for node, peer in ((one, other), (other, one)):
            node.look(self.wall_ms)
            node.purge.compared(
                peer.name, done.at_ms, partitions, apart, self.wall_ms, peer.boot, []
            )

    def repair(self, one, other, key):
        for source, target in ((one, other), (other, one)):
            record = source.table.get(key)
            if record is not None and self.rng.random() < 0.7 and target.view is self.view:
                self.deliver(target.name, key, record, Origin.REPAIR, source.name)
            elif record is not None:
                late = (self.wall_ms + VALID_MS, source.view.epoch, key, record, target.name)
                self.in_flight.append(late)

    def compare_all(self, names=NAMES):
        for pair in itertools.combinations(names, 2):
            self.begin(pair)
            self.finish(-1)

    def work(self):
        for node in self.nodes.values():
            node.table.expire(self.wall_ms, 1000)
            node.look(self.wall_ms)
            while node.purge.work(self.wall_ms, 1):
                pass

    def forget(self):
        """Purge expired records, if nothing prevents it; some nodes may not take part."""
        names = self.rng.choice((NAMES, self.view.table.rows[PARTITIONS[0]]))
        for wait_ms in (2_000, 70_000):
            self.wall_ms += wait_ms
            self.compare_all(names)
        self.work()

    def wait(self):
        self.wall_ms += self.rng.choice(WAITS_MS)

    def is_over(self, version):
        return version[16:17] == b"\x40" and (
            int.from_bytes(version[17:], "big") + OFFSET_MS < self.wall_ms
        )

    # ------------------------------------------------------------------ what must hold

    def check(self):
        for key in KEYS:
            for view in {node.view.epoch: node.view for node in self.nodes.values()}.values():
                self.note_done(key, view)
            done = self.done.get(key)
            flags = self.flags(key, self.view)
            for count in range(1, len(flags) + 1) if done else ():
                for asked in itertools.combinations(flags, count):
                    if self.is_quorum(key, asked, flags, self.view):
                        self.check_answer(key, done, asked)

    def flags(self, key, view):
        """Return, for each owner with this ring, in which tables its answer has no vote."""
        nodes = [self.nodes[name] for name in view.rows[view.partition_of(key)]]
        answering = [each for each in nodes if each.view is view and each.replica.answers([key])]
        return {each.name: each.replica.non_voting_in([key]) for each in answering}

    def note_done(self, key, view):
        flags = self.flags(key, view)
        held = {name: self.nodes[name].table.get(key) or b"" for name in flags}
        for record in set(held.values()):
            names = [name for name in held if held[name] >= record]
            if record > self.done.get(key, b"") and self.is_quorum(key, names, flags, view):
                self.done[key] = record

    def check_answer(self, key, done, asked):
        shown = max(self.nodes[name].table.get(key) or b"" for name in asked)
        if shown[:16] >= done[:16]:
            return
        ended = not r.is_visible(done, self.wall_ms) or self.newest > done
        if not ended or (shown and r.is_visible(shown, self.wall_ms)):
            raise ReturnedError(f"{key!r}: {asked} show {shown!r}, {done!r} was done")
