"""Clients on the direct path, connected to the cores of real nodes; time is a number.

Frames are delayed and keep their order; connections break; nodes restart without their memory and
recover their copies from the others. From the moment when a write was acknowledged, or read, every
read must show it or something newer.
"""

import random
from functools import partial
from math import inf

import attrs

from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import DeleteOperation, ReadOperation, WriteOperation
from cluster.core.messages.operations import DirectRequest
from cluster.core.requests.direct import DirectOwner
from cluster.core.storage.record import stamp_of, value_of
from cluster.core.values import Level
from cluster.wire.client_messages import FrameHeader, RingRequest, RingState
from cluster.wire.handshake import PROTOCOL_VERSION, REQUEST_TAG_MAX, Welcome
from tests.core.replication.coordination import Cluster

KEYS = [b"a", b"b", b"c", b"d"]


@attrs.define(eq=False)
class Done:
    """An operation on one key, with its outcome."""

    operation: object
    key: bytes
    begun: float
    value: bytes = b""
    ended: float = inf
    stamp: bytes = b""


class Caller:
    """A client and its connections."""

    def __init__(self, world, number, *, direct):
        self.world, self.number = world, number
        self.session_id = random.Random(number).getrandbits(64)
        self.open = {}
        """For each address, the number of the connection, and when the last frame in each
        direction arrives.
        """
        self.connections = 0
        self.told = {}
        """For each address, the digest of the ring that was sent last."""
        self.wake_at = inf
        self.written = 0
        self.is_dead = False
        self.waiting = {}
        seeds = [member.address for member in world.view.members]
        self.core = ClientCore(
            seeds, random.Random(number), world.now, direct=direct, session_id=self.session_id
        )
        self.settle()

    @property
    def direct(self):
        return self.core._direct

    def submit(self, operation, values=()):
        values = values or [b""] * len(operation.keys)
        pairs = zip(operation.keys, values, strict=True)
        done = [Done(operation, key, self.world.now, value) for key, value in pairs]
        self.waiting[operation] = done
        self.world.history += done
        self.core.submit(operation)
        self.settle()
        return operation

    def set(self, *keys, level=Level.QUORUM, timeout=2.0, ttl_ms=0):
        deadline, first = self.world.now + timeout, self.written
        self.written += len(keys)
        values = [b"%d/%d" % (self.number, each) for each in range(first, self.written)]
        bodies = [b"\x01" + value for value in values]
        return self.submit(WriteOperation(level, deadline, [*keys], bodies, ttl_ms), values)

    def delete(self, *keys, level=Level.QUORUM, timeout=2.0):
        return self.submit(DeleteOperation(level, self.world.now + timeout, [*keys]))

    def get(self, *keys, level=Level.QUORUM, timeout=2.0):
        return self.submit(ReadOperation(level, self.world.now + timeout, [*keys]))

    def die(self):
        """End in the middle of an operation; messages already sent may still arrive."""
        self.is_dead = True

    def settle(self):
        actions, now = self.core.actions, self.world.now
        if self.is_dead:
            return
        while actions.dirty:
            closes, dials, flushes, completed = actions.take()
            for address, reason in closes:
                self.lose(address, reason)
            for address in dials:
                self.world.at(now + self.way(), lambda address=address: self.connect(address))
            for address in flushes:
                self.flush(address)
            for operation in completed:
                self.complete(operation)
        if actions.wake_at < self.wake_at:
            self.wake_at = wake_at = actions.wake_at
            self.world.at(wake_at, lambda: self.tick(wake_at))

    def complete(self, operation):
        for done, outcome in zip(self.waiting.pop(operation), operation.outcomes, strict=True):
            self.note(operation, done, outcome)

    def note(self, operation, done, outcome):
        if isinstance(outcome, Exception):
            return
        done.ended = self.world.now
        if isinstance(operation, ReadOperation):
            done.stamp = b"" if outcome is None else stamp_of(outcome)
            done.value = b"" if outcome is None else value_of(outcome)
        else:
            done.stamp = outcome

    def tick(self, wake_at):
        if self.wake_at == wake_at and not self.is_dead:
            self.wake_at = inf
            self.core.tick(self.world.now)
            self.settle()

    def way(self, address=""):
        """Return how long a frame to or from a node takes; the node may be far away."""
        lag_s = self.world.lag_s.get(self.world.at_address(address).id, 0.0) if address else 0.0
        return self.world.rng.uniform(*self.world.delay_s) + lag_s

    def connect(self, address):
        node = self.world.at_address(address)
        if self.is_dead:
            return
        if (self.number, node.id) in self.world.apart:
            self.core.disconnected(address, "refused", self.world.now)
        else:
            self.connections += 1
            self.open[address] = [self.connections, 0.0, 0.0]
            view = node.coordinator.view
            self.told[address] = view.digest
            welcome = Welcome(
                PROTOCOL_VERSION, "default", node.id, node.boot, view.virtual_nodes,
                1000, 1 << 22, list(view.as_wire()), request_tag_max=REQUEST_TAG_MAX,
                takes_any_keys=True,
            )  # fmt: skip
            self.core.connected(address, welcome, self.world.now)
        self.settle()

    def lose(self, address, reason="lost"):
        self.open.pop(address, None)
        self.core.disconnected(address, reason, self.world.now)

    def arrival(self, address, direction):
        """Return when a frame that is sent now arrives. Frames do not overtake each other."""
        connection = self.open[address]
        connection[direction] = max(connection[direction], self.world.now + self.way(address))
        return connection[direction]

    def flush(self, address):
        while address in self.open:
            flush = self.core.flush(address, self.world.now)
            if flush is None:
                return
            connection = address, self.open[address][0], self.world.at_address(address)
            arrive = partial(self.world.receive, self, *connection, flush)
            self.world.at(self.arrival(address, 1), arrive)

    def hear(self, node, messages):
        """Deliver a node's messages to the client, over the present connection."""
        address = self.world.address_of(node.id)
        if address not in self.open:
            return
        number, view = self.open[address][0], node.coordinator.view
        clock = node.clock.read(self.world.wall_ms(node))
        header = FrameHeader(clock, view.epoch, view.digest)

        def arrive():
            is_there = address in self.open and self.open[address][0] == number
            if is_there and not self.is_dead and (self.number, node.id) not in self.world.apart:
                if self.core.received(address, header, messages, self.world.now):
                    self.core.send_now(address)
                self.settle()

        self.world.at(self.arrival(address, 2), arrive)


class DirectWorld(Cluster):
    """Nodes with clients that use the direct path, coordinators, or both."""

    def __init__(self, nodes=3, seed=0, *, direct=(True, True, False), **options):
        self.owners = {}
        self.callers = {}
        self.apart = set()
        """Pairs of a client's number and a node's id between which no messages arrive."""
        self.history = []
        super().__init__(nodes, seed, **options)
        self.delay_s = (0.0005, 0.004)
        self.boots = max(node.boot for node in self.nodes.values())
        for number, how in enumerate(direct, 1):
            caller = Caller(self, number, direct=how)
            self.callers[caller.session_id] = caller
        self.run(0.5)
        for caller in self.callers.values():  # so that it has heard the clocks of nodes
            caller.get(KEYS[0])
        self.run(0.5)

    def start(self, node_id, boot, skew_ms=0):
        node = super().start(node_id, boot, skew_ms)
        self.owners[node_id] = DirectOwner(node.coordinator.context, node.replica)
        return node

    def restart(self, node_id):
        """Restart a node, and copy to it the records of all others, as if it had recovered."""
        skew_ms, self.boots = self.nodes[node_id].skew_ms, self.boots + 1000
        node = self.start(node_id, self.boots, skew_ms)
        for other in self.nodes.values():
            if other is not node:
                for partition in range(self.view.virtual_nodes):
                    for key, record in other.table.partition(partition).items():
                        node.table.apply(key, record)
        self.meet(node)
        for caller in self.callers.values():
            caller.lose(self.address_of(node_id))
            caller.settle()

    def cut_off(self, caller, node_id):
        """From now on drop all messages between a client and a node."""
        self.apart.add((caller.number, node_id))

    def mend(self):
        """Connect all clients and nodes again, by new connections where messages were dropped."""
        pairs, self.apart = self.apart, set()
        for number, node_id in sorted(pairs):
            caller = next(each for each in self.callers.values() if each.number == number)
            if self.address_of(node_id) in caller.open:
                caller.lose(self.address_of(node_id))
                caller.settle()

    def at_address(self, address):
        return next(node for node in self.nodes.values() if self.address_of(node.id) == address)

    def address_of(self, node_id):
        return f"127.0.0.1:{7000 + int(node_id[1:])}"

    def receive(self, caller, address, number, node, flush):
        """Handle a frame of a client at a node."""
        is_there = address in caller.open and caller.open[address][0] == number
        if (
            not is_there
            or self.nodes[node.id] is not node
            or (caller.number, node.id) in self.apart
        ):
            return
        node.clock.observe_client(flush.header.clock, self.wall_ms(node))
        context, requests, view = node.coordinator.context, [], node.coordinator.view
        same_ring = flush.header.digest == view.digest
        if any(isinstance(message, RingRequest) for message in flush.messages):
            caller.told[address] = 0
        if not same_ring and caller.told[address] != view.digest:
            caller.told[address] = view.digest
            caller.hear(node, [RingState(list(view.as_wire()))])
        for message in flush.messages:
            if isinstance(message, DirectRequest):
                owner = self.owners[node.id]
                reply = owner.serve(caller.session_id, message, same_ring=same_ring)
                if reply is not None:
                    context.answer(caller.session_id, reply)
            elif not isinstance(message, RingRequest):
                requests.append(message)
        node.coordinator.submit(caller.session_id, requests)
        self.pump(node)

    def let_out(self, node):
        replies = node.coordinator.context.replies
        for session_id in [each for each in replies if each in self.callers]:
            self.callers[session_id].hear(node, replies.pop(session_id))
        super().let_out(node)

    def check(self):
        """Check that each operation is newer than all that had completed before it; return
        their number.
        """
        newest = dict.fromkeys(KEYS, b"")
        writers = {done.value: done.key for done in self.history if done.value}
        ended = sorted((done for done in self.history if done.ended < inf), key=lambda d: d.ended)
        at = 0
        for done in sorted(ended, key=lambda done: done.begun):
            while ended[at].ended < done.begun:
                newest[ended[at].key] = max(newest[ended[at].key], ended[at].stamp)
                at += 1
            floor = newest[done.key]
            if isinstance(done.operation, ReadOperation):
                assert done.stamp >= floor, f"{done} is older than {floor.hex()}"
                assert not done.value or writers[done.value] == done.key
            else:
                assert done.stamp > floor, f"{done} is older than {floor.hex()}"
        return len(ended)
