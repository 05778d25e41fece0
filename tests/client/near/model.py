"""A near cache beside keys whose history is known, with events in any order.

Operations begin, take effect, and are answered or fail, each step when the test decides; other
clients write, keys are evicted, time passes. The values that the cache serves are checked against
its guarantees.
"""

import random
from types import SimpleNamespace

from cluster.client.machine.links import Links
from cluster.client.machine.node_time import NodeTime
from cluster.client.machine.operation import DeleteOperation, ReadOperation, WriteOperation
from cluster.client.machine.seen_stamps import KEYS_REMEMBERED, SeenStamps
from cluster.client.near.near_cache import NearCache
from cluster.client.near.options import Near
from cluster.client.near.outcomes import ABSENT, MISSED
from cluster.client.values import ValueCodec
from cluster.core.storage import record as rec
from cluster.core.types import Level
from cluster.errors import Timeout
from tests.client.kit.fakes import WALL_MS, stamp_at

LEASE_S = 10.0
KEYS = (b"a", b"b")
STEPS = ("get", "get one", "set", "delete", "effect", "answer", "fail", "cancel", "other", "evict",
         "wait", "hit", "hit")  # fmt: skip
WAITS_S = (0.5, 3.0, 9.0, 30.0, 86_400.0)


class _Parked:
    def __await__(self):
        yield


class Pending:
    """An operation of the session that is not complete."""

    def __init__(self, operation, run, key):
        self.operation = operation
        self.run = run
        self.key = key
        self.version = None
        """The number of the version that it has read or written; None: it has not taken effect
        yet.
        """


class Town:
    """Keys with all of their versions, and one session with a near cache."""

    def __init__(self, *, entries=100, kind=NearCache, remembered=KEYS_REMEMBERED):
        self.now = 0.0
        self.served = 0
        self._count = 0
        self.session = SeenStamps(remembered)
        self.versions = {key: [(-1e9, None)] for key in KEYS}
        """For each key, its versions: when each was written, and its record."""
        self.seen = dict.fromkeys(KEYS, 0)
        """For each key, the newest version that an answer has shown to the session."""
        self.pending = []
        driver = SimpleNamespace(
            core=SimpleNamespace(
                session=self.session, time=NodeTime(Links(["n1:7946"], random.Random(1), {}, None))
            ),
            now=lambda: self.now,
            rng=random.Random(1),
            is_closed=False,
            deadline=lambda timeout_s: self.now + timeout_s,
            run=lambda _operation, _name: _Parked(),
        )
        near = Near(lease=LEASE_S, entries=entries)
        self.near = kind(near, driver, ValueCodec().decode, lambda: self.now, 0)

    def step(self, kind, key, choice):
        """Take one step; `choice`, from 0 to 1, selects among the possibilities."""
        self.now += 0.001
        match kind:
            case "get" | "get one":
                level = Level.ONE if kind == "get one" else Level.QUORUM
                self.start(ReadOperation(level, 0.0, [key]), key)
            case "set":
                self._count += 1
                body = b"\x02" + str(self._count).encode()
                self.start(WriteOperation(Level.QUORUM, 0.0, [key], [body]), key)
            case "delete":
                self.start(DeleteOperation(Level.QUORUM, 0.0, [key]), key)
            case "other":
                self._count += 1
                self._write(key, b"\x02" + str(self._count).encode())
            case "evict":
                self.versions[key].append((self.now, None))
            case "wait":
                self.now += WAITS_S[int(choice * len(WAITS_S))]
            case "hit":
                self._hit(key)
            case _ if self.pending:
                pending = self.pending[int(choice * len(self.pending))]
                getattr(self, f"_{kind}")(pending)

    # ---------------------------------------------------------------- the session

    def start(self, operation, key):
        """Begin an operation of the session; `step` continues it."""
        operation.marks = [self.session.mark_of(key)]
        run = self.near.run(operation)
        run.send(None)
        self.pending.append(Pending(operation, run, key))

    def _effect(self, pending):
        if pending.version is None:
            operation, key = pending.operation, pending.key
            if isinstance(operation, WriteOperation):
                self._write(key, operation.bodies[0])
            elif isinstance(operation, DeleteOperation):
                self._write(key, None)
            pending.version = len(self.versions[key]) - 1

    def _answer(self, pending):
        self._effect(pending)
        operation, key = pending.operation, pending.key
        _, record = self.versions[key][pending.version]
        if isinstance(operation, ReadOperation):
            if operation.level is Level.ONE:
                record = self.session.conclude(key, operation.marks[0], record)
            else:
                self.session.read([key], [record])
            operation.outcomes = [record]
        else:
            is_deleted = isinstance(operation, DeleteOperation)
            self.session.wrote([key], rec.stamp_of(record), 0, deleted=is_deleted)
            operation.outcomes = [rec.stamp_of(record)]
        self._end(pending)
        self.seen[key] = max(self.seen[key], pending.version)

    def _fail(self, pending):
        pending.operation.outcomes = [Timeout("the deadline passed")]
        self._end(pending)

    def _cancel(self, pending):
        self.pending.remove(pending)
        try:
            pending.run.throw(KeyboardInterrupt())
        except KeyboardInterrupt:
            return
        raise AssertionError("it was swallowed")

    def _end(self, pending):
        self.pending.remove(pending)
        try:
            pending.run.send(None)
        except StopIteration:
            return
        raise AssertionError("it goes on")

    # ---------------------------------------------------------------- the cluster

    def _write(self, key, body):
        stamp = stamp_at((WALL_MS << 16) + sum(map(len, self.versions.values())))
        record = rec.tombstone(stamp) if body is None else rec.make(stamp, body)
        self.versions[key].append((self.now, record))

    def _hit(self, key):
        value = self.near.get(key)
        if value is MISSED:
            return
        self.served += 1
        versions = self.versions[key]
        fitting = [at for at, (_, record) in enumerate(versions) if _value(record) == value]
        until = [versions[at + 1][0] if at + 1 < len(versions) else self.now for at in fitting]
        assert max(until) >= self.now - LEASE_S, "it was older than its lease"
        assert fitting[-1] >= self.seen[key], "the session had seen something newer"


def _value(record):
    if record is None or rec.is_tombstone(record):
        return ABSENT
    return rec.value_of(record).decode()


def random_steps(seed, count=60):
    """Return random arguments for calls of `Town.step`."""
    rng = random.Random(seed)
    return [(rng.choice(STEPS), rng.choice(KEYS), rng.random()) for _ in range(count)]
