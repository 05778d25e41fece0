"""A small simulation for failure detectors: events and a network with faults, without nodes.

Every pair has a connection, up as long as both ends run. If it ends, the detector is notified, as
`peers` does it in a node.
"""

import heapq
import random
from collections import Counter

from cluster.core.failure_detector.detector import Swim
from cluster.core.failure_detector.members import ObservedState, SwimSettings
from cluster.core.messages.swim import MemberState
from cluster.core.types import COUNTER_BITS
from cluster.wire.codec import Codec

WALL_MS = 1_700_000_000_000
LATENCY_S = 0.001


class Node:
    def __init__(self, name, boot, swim):
        self.name, self.boot, self.swim = name, boot, swim
        self.verdicts = []
        """Each verdict, with its time."""
        self.wake_at = None
        self.paused = False
        self.held = []
        self.lag_s = 0.0
        self.busy_until = 0.0
        self.sent = Counter()
        self.left = False

    def state(self, name):
        member = self.swim.members.known[name]
        return member.observed_state

    def seen(self, state, of=None):
        """Return when this node first saw a member in this state."""
        found = [
            at for at, v in self.verdicts if v.observed_state is state and of in (None, v.node_id)
        ]
        return found[0] if found else None


class World:
    def __init__(self, count, seed=1, measure=False, **settings):
        self.now = 0.0
        self.rng = random.Random(seed)
        self.settings = SwimSettings(**{"members_max": max(256, count)} | settings)
        self.queue = []
        self.number = 0
        self.loss = 0.0
        self.cuts = set()
        self.codec = Codec() if measure else None
        self.nodes = {}
        for number in range(1, count + 1):
            self.add(f"n{number:04}")
        for node in self.nodes.values():
            for other in self.nodes.values():
                if other is not node:
                    self.acquaint(node, other)

    # ------------------------------------------------------------------ nodes

    def boot_now(self):
        return (WALL_MS + int(self.now * 1000)) << COUNTER_BITS | self.rng.getrandbits(16)

    def add(self, name):
        boot = self.boot_now()
        rng = random.Random(self.rng.getrandbits(64))
        node = self.nodes[name] = Node(
            name, boot, Swim(name, boot, self.settings, rng, now=self.now)
        )
        self.do(node, node.swim.begin(self.now))
        return node

    def acquaint(self, node, other):
        """Make a node know another one, as greeting and probing would."""
        member = node.swim.members.introduce(other.name, other.boot)
        node.swim.members.met(other.name, other.boot, 0).linked = True
        assert member.in_touch

    def link(self, name):
        """Connect a node with all others that run, in both directions."""
        node = self.nodes[name]
        for other in list(self.nodes.values()):
            if other is not node:
                self.do(node, node.swim.linked(other.name, other.boot, self.now))

    def kill(self, name, silently=False):
        """End a node; its connections end, too, unless its machine has vanished silently."""
        del self.nodes[name]
        if not silently:
            for node in self.nodes.values():
                self.at(LATENCY_S, self.unlink, node, name)

    def unlink(self, node, name):
        self.do(node, node.swim.unlinked(name, self.now))

    def restart(self, name):
        node = self.add(name)
        self.link(name)
        for other in list(self.nodes.values()):
            if other is not node:
                self.do(other, other.swim.linked(name, node.boot, self.now))
        return node

    def pause(self, name):
        self.nodes[name].paused = True

    def resume(self, name):
        """Resume a node: its timers fire first, then it reads the waiting messages."""
        node = self.nodes[name]
        node.paused = False
        self.wake(node, node.wake_at)
        held, node.held = node.held, []
        for sender, boot, message in held:
            self.hear(node, sender, boot, message)

    # ------------------------------------------------------------------ network

    def split(self, *sides):
        for one in sides:
            for other in sides:
                if one is not other:
                    self.cuts |= {(a, b) for a in one for b in other}

    def at(self, delay_s, call, *arguments):
        self.number += 1
        heapq.heappush(self.queue, (self.now + delay_s, self.number, call, arguments))

    def do(self, node, output):
        if self.nodes.get(node.name) is not node:
            return
        for target, message in output.sends:
            node.sent["messages"] += 1
            if self.codec is not None:
                node.sent["bytes"] += len(self.codec.encode_message(message, 0.0))
            self.send(node, target, message)
        node.verdicts += [(self.now, verdict) for verdict in output.verdicts]
        node.left |= output.has_left
        if output.wake_at != node.wake_at:
            node.wake_at = output.wake_at
            self.at(max(0.0, output.wake_at - self.now), self.wake, node, output.wake_at)

    def send(self, node, target, message):
        lost = (node.name, target) in self.cuts or (self.loss and self.rng.random() < self.loss)
        other = self.nodes.get(target)
        if not lost and other is not None:
            delay_s = LATENCY_S + node.lag_s * self.rng.random() + other.lag_s * self.rng.random()
            self.at(delay_s, self.hear, other, node.name, node.boot, message)

    def hear(self, node, sender, boot, message):
        if self.nodes.get(node.name) is not node:
            return
        if node.paused:
            node.held.append((sender, boot, message))
            return
        wall_ms = WALL_MS + int(self.now * 1000)
        self.do(node, node.swim.on_message(sender, boot, message, self.now, wall_ms))

    def wake(self, node, due):
        if self.nodes.get(node.name) is node and node.wake_at == due and not node.paused:
            node.wake_at = None
            self.do(node, node.swim.wake(self.now))

    def run(self, seconds):
        end = self.now + seconds
        while self.queue and self.queue[0][0] <= end:
            self.now, _, call, arguments = heapq.heappop(self.queue)
            call(*arguments)
        self.now = end

    # ------------------------------------------------------------------ looking

    def all_see(self, name, state):
        return all(n.state(name) is state for n in self.nodes.values() if n.name != name)

    def all_alive(self):
        return all(self.all_see(name, ObservedState.ALIVE) for name in self.nodes)

    def deaths(self):
        return [
            (at, node.name, verdict)
            for node in self.nodes.values()
            for at, verdict in node.verdicts
            if verdict.observed_state is ObservedState.DEAD
        ]

    def states(self, name):
        return [
            MemberState(node.swim.members.known[name].state).name
            for node in self.nodes.values()
            if node.name != name
        ]
