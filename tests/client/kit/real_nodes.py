"""A client in the explorer's world, for tests with keys of their own, and a look at messages."""

from types import SimpleNamespace
from unittest.mock import patch

from chaos._selftest.explore import client
from chaos._selftest.explore.node import Extension
from chaos._selftest.explore.world import World
from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import DeleteOperation, ReadOperation, WriteOperation
from cluster.core.types import Level


class Caller(Extension):
    """The client `c1` of a new world. It writes each key as its own value.

    Attributes:
        sent: its messages, each with the name of the node.
        missed: the nodes and keys for which any node would keep hints.
    """

    def __init__(self, nodes=3, *, direct=True):
        self.world = world = World(f"nodes={nodes} ring={'123456789'[:nodes]} partitions=256")
        self.play, self.sent, self.missed = world.play, [], []
        with patch.object(
            client, "ClientCore", lambda *a, **k: ClientCore(*a, **k | {"direct": direct})
        ):
            self.play("connect c1")
        self.host = world.clients["c1"]
        self.core = self.host.core
        self.get(b"first")
        world.network.on_post.append(self._note)
        for node in world.nodes.values():
            node.extensions.append(self)

    def _note(self, frame):
        if frame.sender is self.host:
            self.sent += [(frame.receiver.name, each) for each in frame.messages]

    def settled(self, effects):
        for node, missed in effects.missed.items() if effects else ():
            self.missed += [(node, key) for key in missed.keys]
        return False

    @property
    def direct(self):
        return self.core._direct

    @property
    def now(self):
        return self.world.network.now

    def owners_of(self, key):
        return set(self.world.view.owners_of(key))

    def cut_off(self, *names):
        """From now on these nodes get no frames of the client."""
        self.play(";".join(f"hold c1 {name}" for name in names))

    def settle(self):
        self.host.settle()
        self.world.network.drain()

    def submit(self, batch):
        self.host.submit(SimpleNamespace(batch=batch, operations=batch.keys, end=lambda *_: None))
        self.settle()
        return batch

    def set(self, *keys, level=Level.QUORUM, timeout=2.0):
        bodies = [b"\x01" + key for key in keys]
        return self.submit(WriteOperation(level, self.now + timeout, [*keys], bodies, 0))

    def delete(self, *keys):
        return self.submit(DeleteOperation(Level.QUORUM, self.now + 2.0, [*keys]))

    def get(self, *keys, level=Level.QUORUM, timeout=2.0):
        return self.submit(ReadOperation(level, self.now + timeout, [*keys]))
