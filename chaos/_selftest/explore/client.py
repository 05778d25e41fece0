"""The core of the Python client on the direct path, in a shell that stands for its driver."""

import random
from collections.abc import Mapping
from math import inf
from typing import Final

from chaos._selftest.explore.calls import PlayedCall
from chaos._selftest.explore.network import Network, QueuedFrame, Signal
from chaos._selftest.explore.node import NodeHost
from cluster.client.machine.core import ClientCore
from cluster.client.machine.direct.cluster_clock import FALLS_MS_PER_S
from cluster.client.machine.operation import BatchOperation, ReadOperation
from cluster.core.storage.record import has_value
from cluster.wire.handshake import PROTOCOL_VERSION, REQUEST_TAG_MAX, Welcome

_PORT: Final = ":7000"


def address_of(name: str) -> str:
    """Return the address of a node; nothing ever dials it."""
    return name + _PORT


class ClientHost:
    """One session. Client `c2` has session id 2, and first hears the clock of node `n2`."""

    def __init__(self, network: Network, name: str, nodes: Mapping[str, NodeHost]) -> None:
        self.name, self.wake_at, self._network, self._nodes = name, inf, network, nodes
        self.calls: dict[BatchOperation, PlayedCall] = {}
        self._known: Final[dict[bytes, bytes]] = {}
        """By key, the last record with a value that it has read."""
        self._links: dict[str, NodeHost] = {}
        self._started_at: Final = network.now
        self.lag_ms = 0.0
        """How far delayed frames may have set its clock back."""
        session = int(name[1:])
        near = nodes.get(f"n{session}") or next(iter(nodes.values()))
        seeds = [each.address for each in near.view.members]
        rng = random.Random(session)  # noqa: S311 - jitter
        self.core = ClientCore(seeds, rng, network.now, direct=True, session_id=session)
        self.settle()
        self.take(QueuedFrame(near, self, near.timed().header(), [], network.now))

    def submit(self, call: PlayedCall) -> None:
        """Begin a call. A read of one key names the last value that it got, as a watch does."""
        batch = call.batch
        if isinstance(batch, ReadOperation) and len(batch.keys) == 1:
            batch.known = self._known.get(batch.keys[0], b"")
        self.calls[batch] = call
        self.core.submit(batch)

    def take(self, frame: QueuedFrame) -> None:
        """Handle a frame."""
        address = address_of(frame.sender.name)
        if self._links.get(address) is not frame.sender:
            return
        delay_ms = (self._network.now - frame.sent_at) * 1000
        fall_max_ms = (self._network.now - self._started_at) * FALLS_MS_PER_S
        self.lag_ms = max(self.lag_ms, min(delay_ms, fall_max_ms))
        if frame.messages and frame.messages[0] is Signal.CLOSED:
            self.cut(frame.sender.name)
        elif self.core.received(address, frame.header, frame.messages, self._network.now):
            self.core.send_now(address)

    def cut(self, node: str) -> None:
        """End the connection to a node, if there is one. Requests under way may still arrive."""
        if self._links.pop(address_of(node), None):
            self._network.queues.pop((node, self.name), None)
            self.core.disconnected(address_of(node), "closed", self._network.now)

    def tick(self) -> None:
        """Do what is due."""
        self.core.tick(self._network.now)

    def settle(self) -> None:
        """Carry out the actions of the core."""
        core, network = self.core, self._network
        while core.actions.dirty:
            closes, dials, flushes, completed = core.actions.take()
            for address, _ in closes:
                self.cut(address.removesuffix(_PORT))
            for address in dials:
                self._dial(address)
            for address in flushes:
                while out := address in self._links and core.flush(address, network.now):
                    network.post(self, self._links[address], out.header, out.messages)
            for batch in completed:
                call = self.calls.pop(batch)
                first = batch.outcomes[0]
                if isinstance(batch, ReadOperation) and type(first) is bytes and has_value(first):
                    self._known[batch.keys[0]] = first
                for operation, outcome in zip(call.operations, batch.outcomes, strict=True):
                    call.end(operation, outcome)
        self.wake_at = core.actions.wake_at

    def _dial(self, address: str) -> None:
        node = self._nodes.get(address.removesuffix(_PORT))
        if node is None:
            self.core.disconnected(address, "refused", self._network.now)
            return
        self._links[address] = node
        welcome = Welcome(
            PROTOCOL_VERSION, "default", node.name, node.boot, node.view.virtual_nodes, 1000,
            1 << 22, list(node.view.as_wire()), request_tag_max=REQUEST_TAG_MAX,
            takes_any_keys=True,
        )  # fmt: skip
        self.core.connected(address, welcome, self._network.now)
