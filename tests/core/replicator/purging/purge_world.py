"""A model: three owners of some keys, with writes, deletes, losses, late messages and restarts.

The tables, the purge and the refusals are the product's code; sending, comparing and recovering are
modelled in a few lines each. A write that two owners hold counts as done. From then on no two
owners together may have only older records of its key: a quorum would read these.
"""

import itertools
import random

import attrs

from cluster.core.messages.operations import FailureCode, Origin, ReplicaWrite
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.replicator.replication.context import Settings
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.replica import Replica
from cluster.core.storage import record as r
from cluster.core.storage.clock import HybridClock, hlc_of, is_ballot, stamp
from cluster.core.storage.merkle import LEAVES
from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.core.storage.table import RecordTable
from cluster.core.values import hash_of, partition_of
from tests.core.anti_entropy.digests import fold
from tests.core.replicator.replication.coordination import START_MS, view_of

TTL_MS = 20 * 60_000
OFFSET_MS = 500
VALID_MS = 60_000
WAITS_MS = (10, 1_000, 1_000, 2_000, 2_000, 5_000, 20_000, 70_000, 70_000, 300_000, 1_300_000)
NAMES = ("n1", "n2", "n3")
OUTSIDER = "n9"
KEYS = [b"key %d" % number for number in range(2)]
VIEW = view_of(3)


class ReturnedError(AssertionError):
    """A quorum can read something older than a completed write."""


@attrs.define
class Rules:
    """Rules that can be left out, to see that the model notices."""

    settle_ms: int = MESSAGE_LIFETIME_MS
    skips_strangers: bool = True
    """Owners refuse hints from a coordinator that owns no copy, since these may be of any age."""
    excepts: bool = True
    reads: int = 2
    """How often clients read, which repairs many copies."""


class Owner:
    def __init__(self, name, wall_ms, rules, is_current=lambda _node, _boot: True):
        self.name, self.boot = name, wall_ms << 16
        self.table = RecordTable(256)
        settings, clock = Settings(name, self.boot), HybridClock(OFFSET_MS)
        self.coordinator = Coordinator(settings, clock, self.table, lambda: 1)
        self.context = self.coordinator.context
        self.context.routes.set_view(VIEW)
        self.replica = Replica(self.context, tombstone_ttl_ms=TTL_MS)
        self.purge = TombstoneGc(
            name,
            self.table,
            self.context.promises,
            tombstone_ttl_ms=TTL_MS,
            offset_ms=OFFSET_MS,
            settle_ms=rules.settle_ms,
            is_current=is_current,
        )
        self.purge.set_view(VIEW)
        if not rules.skips_strangers:
            self.replica._fresh = lambda keys, *_: range(len(keys))

    def look(self, wall_ms):
        fold(self.table)
        self.purge.note_new_markers(wall_ms)

    def versions(self, keys=KEYS):
        return {key: r.version(record) for key in keys if (record := self.table.get(key))}


@attrs.define
class Comparison:
    first: str
    second: str
    boots: tuple
    at_ms: int
    seen: dict


class World:
    keys = KEYS

    def __init__(self, seed, rules=None):
        self.rules = rules or Rules()
        self.rng = random.Random(seed)
        self.wall_ms, self.count = START_MS, 0
        self.owners = {name: self.start(name) for name in NAMES}
        self.done = {}
        self.in_flight = []
        self.hints = []
        self.comparisons = []

    def start(self, name):
        return Owner(name, self.wall_ms, self.rules, self.is_current)

    def is_current(self, name, boot):
        return self.owners[name].boot == boot

    # ------------------------------------------------------------------ steps

    def run(self, steps):
        for _ in range(steps):
            step = self.rng.choices(
                (self.write, self.read, self.arrive, self.hint, self.begin, self.finish,
                 self.compare_all, self.work, self.wait, self.restart),
                (5, self.rules.reads, 3, 1, 3, 3, 9, 6, 6, 0.2),
            )[0]  # fmt: skip
            step()
            for owner in self.owners.values():
                owner.look(self.wall_ms)
            self.check()

    def write(self):
        key = self.rng.choice(KEYS)
        self.count += 1
        stamped = stamp(self.wall_ms << 16 | self.count & 0xFFFF, 1)
        body = b"\x01%d" % self.count
        record = self.rng.choice(
            (
                r.tombstone(stamped),
                r.make(stamped, body),
                r.make(stamped, body, self.wall_ms + self.rng.choice((1_000, 30_000))),
                r.make(stamped, body, self.wall_ms + 1_000),
            )
        )
        for name in NAMES:
            if self.rng.random() < 0.7:
                self.deliver(name, key, record, Origin.CLIENT, OUTSIDER)
            else:
                self.lose(name, key, record)

    def lose(self, name, key, record):
        """Let a write arrive late, or as a hint from a node that is no owner, or never."""
        late = (self.wall_ms + VALID_MS, name, key, record, Origin.CLIENT)
        if self.rng.random() < 0.5:
            self.in_flight.append(late)
        if self.rng.random() < 0.5:
            self.hints.append((name, key, record))

    def read(self):
        """Compare two owners; send the newest record to those that lack it, at once or late."""
        key, names = self.rng.choice(self.keys), self.rng.sample(NAMES, 2)
        newest = max(self.owners[name].table.get(key) or b"" for name in names)
        if newest:
            for name in NAMES:
                origin = self.rng.choice((Origin.REPAIR, Origin.WRITE_BACK))
                if self.rng.random() < 0.5:
                    self.deliver(name, key, newest, origin, OUTSIDER)
                else:
                    self.late(name, key, newest, origin)

    def late(self, name, key, record, origin):
        if self.rng.random() < 0.5:
            self.in_flight.append((self.wall_ms + VALID_MS, name, key, record, origin))

    def arrive(self):
        if self.in_flight:
            until, name, key, record, origin = self.in_flight.pop(
                self.rng.randrange(len(self.in_flight))
            )
            if self.wall_ms <= until:
                self.deliver(name, key, record, origin, OUTSIDER)

    def hint(self):
        if self.hints:
            name, key, record = self.hints.pop(self.rng.randrange(len(self.hints)))
            self.deliver(name, key, record, Origin.HINT, OUTSIDER)

    def deliver(self, name, key, record, origin, sender):
        message = ReplicaWrite(1, 1e9, [key], [record], [], origin)
        owner = self.owners[name]
        owner.context.wall_ms = self.wall_ms
        answer = owner.replica.write(message, same_ring=True, sender=sender)
        assert answer.refused in {0, FailureCode.TOO_OLD}

    def begin(self):
        first, second = self.rng.sample(NAMES, 2)
        boots = (self.owners[first].boot, self.owners[second].boot)
        seen = self.owners[first].versions(self.keys)
        self.comparisons.append(Comparison(first, second, boots, self.wall_ms, seen))

    def finish(self, which=None):
        if not self.comparisons:
            return
        at = self.rng.randrange(len(self.comparisons)) if which is None else which
        done = self.comparisons.pop(at)
        one, other = self.owners[done.first], self.owners[done.second]
        if done.boots != (one.boot, other.boot):
            return
        theirs = other.versions(self.keys)
        excepted, lacking = [], []
        for key in self.keys:
            mine, its = done.seen.get(key, b""), theirs.get(key, b"")
            if mine == its:
                continue
            if not min(mine, its) and self.is_over(max(mine, its)):
                lacking += [self.leaf_of(key)] * is_ballot(max(mine, its))
                continue
            excepted.append(self.leaf_of(key))
            if self.rng.random() < 0.8:
                self.repair(one, other, key)
        partitions = sorted({partition_of(key, VIEW.shift) for key in self.keys})
        but = excepted if self.rules.excepts else []
        for owner, peer in ((one, other), (other, one)):
            owner.look(self.wall_ms)
            told = (peer.name, done.at_ms, partitions, but, self.wall_ms, peer.boot, lacking)
            owner.purge.compared(*told)

    def compare_all(self):
        for first, second in itertools.combinations(NAMES, 2):
            boots = (self.owners[first].boot, self.owners[second].boot)
            seen = self.owners[first].versions(self.keys)
            self.comparisons.append(Comparison(first, second, boots, self.wall_ms, seen))
            self.finish(-1)

    def repair(self, one, other, key):
        for source, target in ((one, other), (other, one)):
            record = source.table.get(key)
            if record is not None and self.rng.random() < 0.7:
                self.deliver(target.name, key, record, Origin.REPAIR, source.name)
            elif record is not None:
                until = self.wall_ms + VALID_MS
                self.in_flight.append((until, target.name, key, record, Origin.REPAIR))

    def work(self):
        for owner in self.owners.values():
            owner.table.expire(self.wall_ms, 1000)
            owner.look(self.wall_ms)
            while owner.purge.work(self.wall_ms, 1):
                pass

    def wait(self):
        self.wall_ms += self.rng.choice(WAITS_MS)

    def restart(self):
        """Restart an owner with empty memory, and give it the records of the other two before
        it votes.
        """
        name = self.rng.choice(NAMES)
        self.wall_ms += 1
        fresh = self.start(name)
        for other in NAMES:
            if other != name:
                table = self.owners[other].table
                for key in self.keys:
                    if (record := table.get(key)) is not None:
                        fresh.table.apply(key, record)
        self.owners[name] = fresh

    # ------------------------------------------------------------------ what must hold

    def leaf_of(self, key):
        return hash_of(key) >> VIEW.shift - (LEAVES.bit_length() - 1)

    def is_over(self, version):
        if version[16:17] == b"\x80":
            return (hlc_of(version) >> 16) + TTL_MS < self.wall_ms
        if version[16:17] == b"\x40":
            return int.from_bytes(version[17:], "big") + OFFSET_MS < self.wall_ms
        return False

    def check(self):
        for key in KEYS:
            held = [owner.table.get(key) or b"" for owner in self.owners.values()]
            pairs = [max(one, other) for one, other in itertools.combinations(held, 2)]
            done = self.done[key] = max(self.done.get(key, b""), sorted(held)[1])
            if not done:
                continue
            ended = r.is_tombstone(done) or r.is_expired(done, self.wall_ms)
            for shown in pairs:
                if shown[:16] < done[:16] and (shown or not ended):
                    raise ReturnedError(f"{key!r}: {shown!r} is shown, {done!r} was done")

    def settle(self):
        """Let every owner compare with every other, for long enough to purge."""
        self.in_flight.clear()
        self.hints.clear()
        self.comparisons.clear()
        for step_ms in (1_000, 1_000, TTL_MS + 60_000, 1_000, 80_000, 1_000, 80_000, 80_000):
            self.wall_ms += step_ms
            for _ in range(8):
                self.compare_all()
                while self.in_flight:
                    self.arrive()
            self.wall_ms += 1
            self.work()
            self.check()
