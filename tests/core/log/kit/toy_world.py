"""Worlds of toy nodes, and their clients."""

from cluster.core.log.host import LogCounts, LogHost, LogLimits
from cluster.core.log.memory import RowMemory
from tests.core.log.kit.tables import rows_of
from tests.core.log.kit.toy import Operation, ToyApplication, ToyNode, packed
from tests.core.log.kit.world import DATABASE, LogWorld

LIMITS = LogLimits(value_max=2000, timeout_s=1.0, part_bytes=400, entries_bytes=4_000)


class ToyWorld(LogWorld):
    """A hostile world. `history` has all operations."""

    def new_node(self, limits=LIMITS, **host_fields):
        application, counts = ToyApplication(), LogCounts()
        return ToyNode(
            LogHost(application=application, limits=limits, counts=counts, **host_fields)
        )

    def displace(self, name, leader):
        self.at(self.nodes[name], lambda: self.nodes[name].campaign(leader))

    def leaders(self):
        """Return the nodes that believe that they lead, in the order of their terms."""
        terms = {name: node.replication.term for name, node in self.nodes.items() if node.rows}
        return sorted(terms, key=terms.get)

    def submit(self, name, operation):
        operation.began = self.now
        self.history.append(operation)
        self.at(self.nodes[name], lambda: self.nodes[name].submit(operation))
        return operation

    def start_write(self, name, key, value, takes_s=0.0):
        return self.submit(name, Operation(key, b"%d" % len(self.history), value, takes_s))

    def run_until(self, is_done, seconds=10):
        until = self.now + seconds
        while not is_done():
            assert self.now < until, f"no progress in {seconds} s"
            self.run_for(0.002)

    def elect(self, name, avoided=None):
        """Let a node campaign until some node serves in a new term, and return that one."""
        term = max(node.replica.promised for node in self.nodes.values())

        def has_succeeded():
            if any(self.nodes[each].replication.term > term for each in self.leaders()):
                return True
            if not any(x.replication and x.replication.term > term for x in self.nodes.values()):
                self.displace(name, avoided)
            return False

        self.run_until(has_succeeded)
        return self.leaders()[-1]

    def write(self, key, value):
        """Write at the latest leader, and wait for the answer."""
        operation = self.start_write(self.leaders()[-1], key, value)
        self.run_until(lambda: operation.answer)

    def read(self, key):
        operation = self.submit(self.leaders()[-1], Operation(key))
        self.run_until(lambda: operation.answer)
        return operation.answer[1]

    def replica(self, name):
        return self.nodes[name].replica

    def rows(self, name):
        return rows_of(self.logs[name][DATABASE].table)


class ScriptedWorld(ToyWorld):
    """A world in which nothing fails by itself.

    `sent` has the sender, the receiver and each message. `is_lost` selects those that are dropped.
    The nodes in `overrun` have too little memory, and those in `full` have used theirs up.
    """

    def __init__(self, **options):
        self.sent, self.is_lost, self.overrun = [], lambda *_: False, set()
        self.full, self.growth_bytes, self.room_bytes = set(), 1_000_000, 1_000_000
        super().__init__(0, **options)
        self.is_hostile = False

    def new_node(self, **host_fields):
        name = host_fields["node"]
        memory = RowMemory(
            is_overrun=lambda: name in self.overrun,
            is_full=lambda: name in self.full,
            growth_bytes=lambda: self.growth_bytes,
            room_bytes=lambda: self.room_bytes,
        )
        node = super().new_node(memory=memory, **host_fields)

        def watched(receiver, database, message, send=node._host.outbox.send):
            self.sent.append((name, receiver, message))
            if not self.is_lost(name, receiver, message):
                send(receiver, database, message)

        node._host.outbox.send = watched
        return node

    def inject(self, sender, receiver, message):
        self.deliver(sender, receiver, packed(message))

    def fill(self):
        """Write so much that a copy has many parts, and an owner that misses it needs one."""
        for number in range(20):
            self.write(b"k%d" % number, bytes(1900))


def led_by_n1(**options):
    """Return a scripted world in which n1 leads, n1 and n2 are the members, and `a` is 1."""
    world = ScriptedWorld(**options)
    world.is_lost = lambda sender, receiver, _: (sender, receiver) == ("n3", "n1")
    world.elect("n1")
    world.write(b"a", b"1")
    world.is_lost = lambda *_: False
    world.run_for(1)
    assert world.replica("n1").members == ("n1", "n2")
    return world
