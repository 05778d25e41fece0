"""Messages to and from the front door, and to the sessions of clients."""

from typing import Final, TypeAlias

import attrs

from actors import Request
from cluster.core.messages.following import Changed
from cluster.core.messages.operations import ClientReply, ReplicaReply
from cluster.core.ring.cluster_ids import ClusterIds
from cluster.core.telemetry.hot_keys import HotKey
from cluster.wire.client_messages import FrameHeader


@attrs.frozen
class Bound:
    """Reports that the node listens; other nodes dial `address`."""

    address: str


@attrs.frozen
class PeerConnection:
    """Reports that a connection from a peer was accepted (`up`) or has ended."""

    node_id: str
    boot: int
    address: str
    up: bool
    changes_ring: bool = True
    """Whether the peer's release supports rings that change."""
    keeps_hints: bool = True
    """Whether it keeps hints for coordinators that own no replica."""
    has_ordered: bool = True
    """Whether it knows ordered databases."""
    tag_max: int = 0
    """See `Hello`."""
    knows_void: bool = True
    """Whether it purges and recovers without the replicas of void members."""


@attrs.frozen
class RootsChanged:
    """Tells an actor cluster ids of the node at this address, which it merges with its own."""

    address: str
    cluster_ids: ClusterIds


@attrs.frozen
class ShakinessChanged:
    """Tells the front door which health flags to send to clients."""

    is_degraded: bool
    distant: frozenset[str]
    """See `Prober.distant`."""


@attrs.frozen
class BootProven:
    """Tells the replicator what a handshake has shown; see `KnownBoots.note_proven`."""

    node_id: str
    boot: int
    began_empty: bool


@attrs.frozen
class Drain(Request[None]):
    """Asks the front door to accept no new requests, since the node is about to stop.

    Once it answers, every admitted request is with the replicator. The Redis port and the actor
    `ordered` take it, too, and answer when their clients have all answers.
    """


@attrs.frozen
class DisconnectClients(Request[None]):
    """Asks the front door, after `Drain`, to close the connections of all clients cleanly.

    Attributes:
        idle: whether no admitted request is unanswered. If so, the last message says that every
            request without an answer was not executed.
    """

    idle: bool


@attrs.frozen
class GetHotKeys(Request[list[HotKey]]):
    """Asks the front door for the keys that clients use most, most used first."""

    limit: int = 20


@attrs.frozen
class ConnectedClient:
    """One connection of a client.

    Attributes:
        address: its end of the connection.
        identity: its name; empty if it is anonymous.
        connected_s: seconds since the connection was accepted.
        in_flight: requests that are not answered yet.
        protocol: `websocket`, or `redis`.
    """

    address: str
    identity: str
    connected_s: float
    in_flight: int
    protocol: str = "websocket"


@attrs.frozen
class GetClients(Request[list[ConnectedClient]]):
    """Asks the front door, or the port for Redis clients, for its clients, the latest first."""


@attrs.frozen
class GetClientAddresses(Request[dict[int, str]]):
    """Asks the front door where the requests with these chains came from, as far as it knows."""

    chains: tuple[int, ...]


@attrs.define  # made for every frame: frozen ones cost three times as much
class Replies:
    """Replies for one client session, written in this order."""

    header: FrameHeader
    replies: list[ClientReply | ReplicaReply]
    size_bytes: int = 0
    """About how many bytes the replies hold; known once they are on their way to the session."""
    disk_s: float = 0.0
    """How long they have waited for this node's disk."""


@attrs.frozen
class CloseSlowClient:
    """Tells a client session that it did not take a message: its client reads too slowly."""


ToSession: TypeAlias = Replies | CloseSlowClient
"""What the replicator sends to the actor that takes the replies for a client."""


@attrs.frozen
class KeysUsed:
    """Reports the keys of one request of Redis clients, a sample that stands for several requests.

    See `core.telemetry.hot_keys`.
    """

    keys: list[bytes]
    is_write: bool


@attrs.frozen
class SendInvalidations:
    """Gives the session of a client with a near cache an invalidation to send."""

    message: Changed


OVER: Final = SendInvalidations(Changed(0, b""))
"""Ends the client's invalidations: it gets no more."""
