"""Nodes with a log on a store, disks and a network that do their worst, in simulated time.

Requests take effect at any time, also long after they have failed. Messages are lost, repeated and
reordered. Links break, the owners change, and nodes stand still, lose power, lose their disks or
get old ones back.
"""

import random
from abc import ABC, abstractmethod
from collections import Counter
from functools import partial
from heapq import heappop, heappush
from itertools import count

from chaos._selftest.explore.log_disk import ModelDisk, loaded
from cluster.core.log.owners import DatabaseOwners
from cluster.core.messages import operations as op
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, execute_steps
from tests.core.log.kit.wake_ups import run_and_check

DATABASE = 16
NODES = ("n1", "n2", "n3")
WALL_MS = 1_700_000_000_000


class LogWorld(ABC):
    """Nodes, their store, their disks and their network. A subclass supplies the application.

    Each of `events` is a time, a number that breaks ties, a function and its arguments.
    `still_until` has the time until which each node stands still, and `views` its owners.
    """

    def __init__(self, seed, names=NODES, owners=NODES, *, has_disks=False, **host_options):
        self.host_options, self.names, self.has_disks = host_options, names, has_disks
        self.rng, self.now, self.is_hostile = random.Random(seed), 0.0, True
        self.records, self.stamps, self.events, self.order = {}, count(1), [], count()
        self.nodes, self.still_until = {}, dict.fromkeys(names, 0.0)
        self.history, self.log_events = [], Counter()
        self.owners = DatabaseOwners(owners, owners)
        self.views = dict.fromkeys(names, self.owners)
        self.logs, self.disks = {name: {} for name in names}, {name: {} for name in names}
        self.backups, self.broken_links = {}, set()
        for name in names:
            self.restart(name)

    @abstractmethod
    def new_node(self, **host_fields):
        """Return a node whose `LogHost` has these fields."""

    @abstractmethod
    def displace(self, name, leader):
        """Let a node look for another leader than this one."""

    def restart(self, name):
        """Restart the actor of a node, which keeps its logs."""
        if name in self.nodes:
            self.nodes[name].scheduler.close()

        def open_disk(database, _, report):
            def save_next():
                disk.save_next()
                if self.rng.random() < 0.1:
                    disk.compact()

            saved = self.disks[name].setdefault(database, [])
            disk = ModelDisk(
                saved, report, lambda: self.later(self.at, self.nodes[name], save_next)
            )
            return disk

        self.nodes[name] = self.new_node(
            node=name,
            rng=random.Random(self.rng.random()),
            clock=lambda: self.now,
            reachable=[each for each in self.names if self.is_linked(name, each)],
            members=lambda: self.names,
            owners=lambda _: self.views[name],
            logs=self.logs[name],
            open_disk=open_disk if self.has_disks else None,
            record_event=lambda _, event, __: self.log_events.update([event.name]),
            **self.host_options,
        )
        self.at(self.nodes[name])

    def cut_power(self, name):
        self.logs[name] = {db: loaded(saved) for db, saved in self.disks[name].items() if saved}
        self.restart(name)

    def lose_disk(self, name):
        self.disks[name] = {}
        self.cut_power(name)

    def back_up(self, name):
        self.backups[name] = [*self.disks[name].get(DATABASE, ())]

    def restore(self, name):
        """Restart a node with the disk that it had at `back_up`."""
        self.disks[name] = {DATABASE: [*self.backups[name]]}
        self.cut_power(name)

    def is_linked(self, name, peer):
        return name != peer and frozenset((name, peer)) not in self.broken_links

    def toggle_link(self, first, second):
        """Break or mend a link. Its nodes notice that a little later, and still reach the store."""
        self.broken_links ^= {frozenset((first, second))}
        for name, peer in ((first, second), (second, first)):
            node = self.nodes[name]
            self.later(self.at, node, partial(self.notice_link, node, peer))

    def notice_link(self, node, peer):
        reachable, is_linked = node._host.reachable, self.is_linked(node._host.node, peer)
        if is_linked and peer not in reachable:
            reachable.append(peer)
            node.on_link_changed(peer)
        elif not is_linked and peer in reachable:
            reachable.remove(peer)
            node.on_down(peer)

    def is_caught_up(self, name):
        replica = self.nodes[name].replicas.get(DATABASE)
        return replica is not None and replica.is_caught_up and self.views[name] == self.owners

    def use_owners(self, current, target):
        """Decide the owners. Each node learns that a little later."""
        self.owners = DatabaseOwners(current, target, self.owners.epoch + 1)
        for name in self.names:
            self.later(self.tell_owners, name)

    def tell_owners(self, name):
        if self.still_until[name] > self.now:
            event = self.still_until[name], next(self.order), self.tell_owners, (name,)
            heappush(self.events, event)
        else:
            self.views[name] = self.owners
            self.at(self.nodes[name], self.nodes[name].on_ring_changed)

    def later(self, function, *arguments):
        """Schedule a call within 10 ms; a hostile world delays a few by up to 12 s."""
        is_late = self.is_hostile and self.rng.random() < 0.02
        delay_s = self.rng.uniform(0, 12) if is_late else self.rng.uniform(0, 0.01)
        heappush(self.events, (self.now + delay_s, next(self.order), function, arguments))

    def copies(self):
        """Draw how often a message arrives: once, or in a hostile world rarely never or twice."""
        return self.rng.choices([1, 0, 2], [30, 1, 1])[0] if self.is_hostile else 1

    def at(self, node, function=lambda: None):
        """Call `function` at a node, run the node, and schedule what it sends.

        The call is dropped if the node has restarted, and put off while it stands still.
        """
        name = node._host.node
        if self.nodes[name] is not node:
            return
        if self.still_until[name] > self.now:
            event = self.still_until[name], next(self.order), self.at, (node, function)
            heappush(self.events, event)
            return
        node.scheduler.set_time(self.now, WALL_MS + int(1000 * self.now))
        function()
        for receiver, parts in self.run_node(node).items():
            for part in parts * self.copies():
                self.later(self.deliver, name, receiver, part)
        for request in reversed(node.scheduler.take_requests()):
            self.later(self.serve, node, request)

    def run_node(self, node):
        return run_and_check(node)

    def deliver(self, sender, receiver, part):
        node = self.nodes[receiver]
        if self.is_linked(sender, receiver):
            self.at(node, lambda: node.on_part(sender, part))

    def step_of(self, request):
        return AtomicStep(None, 0, Act[request.kind.name], request.bodies[0], request.conditions[0])

    def serve(self, node, request):
        """Execute a node's request at the store, and schedule the reply unless it is lost."""
        stamp, number = next(self.stamps).to_bytes(8) + bytes(8), request.request_id
        if isinstance(request, op.Read):
            reply = op.ReadReply(number, [*map(self.records.get, request.keys)], [], 1, 1)
        else:
            (key,) = request.keys
            step = self.step_of(request)
            record, ((_, result),) = execute_steps([step], self.records.get(key), stamp, WALL_MS)
            self.records[key] = record or self.records.get(key)
            reply = op.AtomicReply(number, [result.stamp], [result.record], [], 1, 1)
        if self.is_hostile and isinstance(request, op.Atomic) and self.rng.random() < 0.03:
            reply = op.Refused(number, op.FailureCode.UNAVAILABLE, "safety rests on no refusal")
        if self.copies():
            self.later(self.at, node, lambda: node.scheduler.on_reply(reply))

    def run_for(self, seconds):
        until = self.now + seconds
        while True:
            wakes = [
                (max(node.scheduler.wake_at, self.still_until[name]), -1, self.at, (node,))
                for name, node in self.nodes.items()
            ]
            event = min(self.events[:1] + wakes, key=lambda each: each[:2])
            due_at, order, function, arguments = event
            if due_at > until:
                self.now = until
                return
            if order >= 0:  # the wake-up of a node has -1, and is not in the list
                heappop(self.events)
            self.now = max(self.now, due_at)
            function(*arguments)

    def heal(self):
        """Stop all faults, and wait until every delayed message has arrived."""
        self.is_hostile = False
        for link in [*self.broken_links]:
            self.toggle_link(*sorted(link))
        self.run_for(40)

    def restart_all(self):
        for name in self.names:
            (self.cut_power if self.has_disks else self.restart)(name)


def world_of(seed, world_class):
    """Return a world with 1 to 5 owners and a spare node. With an odd seed, they have disks."""
    replicas = (3, 3, 1, 3, 5, 2)[seed // 2 % 6]
    names = tuple(f"n{number + 1}" for number in range(max(3, replicas + 1)))
    return world_class(seed, names, names[:replicas], has_disks=bool(seed % 2))
