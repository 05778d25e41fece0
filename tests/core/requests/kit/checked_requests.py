"""Random requests and random faults, with answers that are checked as they arrive.

A read never returns an older version than was acknowledged, or read, before it began. A new expiry
of a key counts as a version, too.
"""

from cluster.core.messages.operations import (
    Expire,
    FailureCode,
    ReadReply,
    Refused,
    TouchReply,
    WriteReply,
)
from cluster.core.storage import record as rec
from cluster.core.values import Level

KEYS = [b"a", b"b", b"c"]


class Checker:
    """Checks that a read never returns an older record than was known when the read began."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.known = dict.fromkeys(KEYS, b"")
        self.open = {}
        self.refused_values = set()
        self.counts = {"write": 0, "read": 0, "failed": 0}
        cluster.on_reply = self.on_reply

    def begin(self, kind, request_id, keys, value=None):
        self.open[request_id] = (kind, keys, {key: self.known[key] for key in keys}, value)

    def on_reply(self, reply):
        kind, keys, bounds, value = self.open.pop(reply.request_id)
        if isinstance(reply, Refused):
            self.counts["failed"] += 1
            if reply.code is FailureCode.UNAVAILABLE and kind == "write":
                self.refused_values.add(value)
            return
        self.counts[kind] += 1
        failed = {failure.index for failure in reply.failures}
        for index, (key, stamp) in enumerate(zip(keys, stamps_of(reply, keys), strict=True)):
            if index not in failed:
                is_read = isinstance(reply, ReadReply)
                assert not is_read or stamp >= bounds[key], f"a read of {key!r} went backwards"
                self.seen(key, stamp)

    def seen(self, key, stamp):
        self.known[key] = max(self.known[key], stamp)


def stamps_of(reply, keys):
    """Return the stamp with which each key was found or written."""
    if isinstance(reply, TouchReply):
        return reply.stamps
    if isinstance(reply, ReadReply):
        return [b"" if record is None else rec.stamp_of(record) for record in reply.records]
    assert isinstance(reply, WriteReply)
    restamped = dict(reply.restamped)
    return [restamped.get(index, reply.stamp) for index in range(len(keys))]


def step(cluster, checker, number):
    rng = cluster.rng
    node = rng.choice(list(cluster.nodes))
    keys = rng.sample(KEYS, rng.choice([1, 1, 2, 3]))
    kind = rng.choice(["write", "write", "read", "read", "read", "delete", "touch", "expire"])
    timeout_s = rng.choice([0.3, 1.0, 2.0])
    # The reply may come before the submit returns, so the id is known before.
    request_id = next(cluster._requests)
    cluster._requests = iter(range(request_id, 1 << 40))
    value = b"%d" % number
    checker.begin("write" if kind in ("write", "delete") else "read", request_id, keys, value)
    if kind == "write":
        cluster.write(node, dict.fromkeys(keys, value), timeout_s=timeout_s)
    elif kind == "delete":
        cluster.delete(node, keys, timeout_s=timeout_s)
    elif kind == "touch":
        cluster.touch(node, keys, 60_000, timeout_s=timeout_s)
    elif kind == "expire":
        deadline, ttl_ms = cluster.now + timeout_s, rng.choice([0, 1_000, 60_000])
        cluster.submit(node, Expire(next(cluster._requests), Level.QUORUM, deadline, keys, ttl_ms))
    else:
        cluster.read(node, keys, timeout_s=timeout_s)
    cluster.run(rng.choice([0.0, 0.0, 0.002, 0.01, 0.05]))


def trouble(cluster):
    """Sometimes change the faults of the network, and which peers nodes take for reachable."""
    rng = cluster.rng
    if rng.random() < 0.1:
        cluster.drop = rng.choice([0.0, 0.1, 0.4])
        cluster.duplicate = rng.choice([0.0, 0.3])
        cluster.delay_s = (0.001, rng.choice([0.002, 0.05, 0.5]))
    if rng.random() < 0.08:
        pairs = [(a, b) for a in cluster.nodes for b in cluster.nodes if a != b]
        cluster.cut = set(rng.sample(pairs, rng.randrange(len(pairs) // 2)))
    if rng.random() < 0.08:
        a, b = rng.sample(list(cluster.nodes), 2)
        node = cluster.nodes[a]
        if rng.random() < 0.4:
            node.coordinator.peer_down(b)
        else:
            node.coordinator.peer_up(b, cluster.nodes[b].boot)
        cluster.pump(node)
