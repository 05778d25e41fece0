"""Messages to and from the front door, and to client sessions."""

from typing import Final, TypeAlias

import attrs

from actors import Request
from cluster.core.messages.invalidations import Changed
from cluster.core.messages.operations import ClientReply, ReplicaReply
from cluster.core.ring.cluster_ids import ClusterIds
from cluster.core.telemetry.hot_keys import HotKey
from cluster.wire.client_messages import FrameHeader


@attrs.frozen
class Bound:
    """Reports that the node is listening. `address` is its advertised address."""

    address: str


@attrs.frozen
class PeerConnection:
    """Reports that a connection from a peer was accepted (`up`) or has ended."""

    node_id: str
    boot: int
    address: str
    up: bool
    runs_detector: bool = False


@attrs.frozen
class RootsChanged:
    """Reports this node's address and cluster ids. The receiver merges the ids with its own."""

    address: str
    cluster_ids: ClusterIds


@attrs.frozen
class ShakinessChanged:
    """Tells the front door which health flags to send to clients."""

    is_degraded: bool
    distant: frozenset[str]
    """The nodes that clients should treat as distant; see `Prober.distant`."""


@attrs.frozen
class BootProven:
    """Reports a peer's boot, proven in a handshake; see `KnownBoots.note_proven`."""

    node_id: str
    boot: int
    began_empty: bool


@attrs.frozen
class Drain(Request[None]):
    """Asks the front door to reject new requests because the node is shutting down.

    It answers once every admitted request has been passed to the replicator. The Redis port and the
    `ordered` actor also accept this message, and answer once their clients have all their replies.
    """


@attrs.frozen
class DisconnectClients(Request[None]):
    """Asks the front door, after `Drain`, to close the connections of all clients cleanly.

    Attributes:
        idle: whether all admitted requests have been answered. If so, the final message tells each
            client that its unanswered requests were not executed.
    """

    idle: bool


@attrs.frozen
class GetHotKeys(Request[list[HotKey]]):
    """Asks the front door for the most frequently used keys, in descending order."""

    limit: int = 20


@attrs.frozen
class ConnectedClient:
    """One client connection.

    Attributes:
        address: the client's address.
        identity: the name of its identity; empty if it is anonymous.
        connected_s: seconds since the connection was accepted.
        in_flight: number of unanswered requests.
        protocol: `websocket` or `redis`.
        name: the name that a Redis client has given itself.
    """

    address: str
    identity: str
    connected_s: float
    in_flight: int
    protocol: str = "websocket"
    name: str = ""


@attrs.frozen
class GetClients(Request[list[ConnectedClient]]):
    """Asks the front door or the Redis port for its clients, newest first."""


@attrs.frozen
class GetClientAddresses(Request[dict[int, str]]):
    """Asks the front door for the client address behind each of these trace ids, where known."""

    chains: tuple[int, ...]


@attrs.define  # not frozen: one is created per frame, and frozen ones cost three times as much
class Replies:
    """Replies for one client session, to be sent in order."""

    header: FrameHeader
    replies: list[ClientReply | ReplicaReply]
    size_bytes: int = 0
    """Approximate size of the replies, filled in when they are sent to the session."""


@attrs.frozen
class CloseSlowClient:
    """Tells a session that its mailbox overflowed, usually because its client reads too slowly."""


ToSession: TypeAlias = Replies | CloseSlowClient
"""The messages that the replicator sends to a client's session."""


@attrs.frozen
class KeysUsed:
    """Reports the keys of one sampled Redis request, for `core.telemetry.hot_keys`."""

    keys: list[bytes]
    is_write: bool


@attrs.frozen
class SendInvalidations:
    """Asks a session to send an invalidation to its client's near cache."""

    message: Changed


OVER: Final = SendInvalidations(Changed(0, b""))
"""Tells the client that it will receive no more invalidations."""
