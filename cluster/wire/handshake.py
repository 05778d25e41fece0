"""The first messages of a connection, which decide whether the two sides can communicate.

The side that dialled sends `Hello`. The side that accepted answers `Welcome`, or `Reject` with the
reason. `judge` makes that decision as a pure function. Both sides then use the highest protocol
version that both support, so neighbouring releases work together, and a cluster is upgraded node by
node. Handshake messages themselves always travel in frames of version 1.

A peer must agree on everything that decides where data is placed: cluster name, number of
partitions, replication factor. A client learns these from the `Welcome`. Clusters that agree on all
of that are told apart by their cluster ids, see `core.ring.cluster_ids`.

A node that wants to authenticate the dialler sends a `Challenge` in between, and gets a `Proof`;
see `credentials`. Only diallers that have sent a nonce know these two messages.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from cluster.core.ring.cluster_ids import Introduction, are_strangers
from cluster.core.ring.ring_spec import check_address
from cluster.core.values import CoreError, check_node_id

PROTOCOL_VERSION_MIN: Final = 1
PROTOCOL_VERSION: Final = 1
"""The newest protocol version that this release supports."""

REQUEST_TAG_MAX: Final = 29
"""The highest tag of client requests that this release knows."""
POPULAR_KEYS_TAG: Final = 94
"""The tag of a message between nodes that release 0.4.0 does not know."""
RELAYED_REPLY_TAG: Final = 96
"""Nodes whose `Hello.tag_max` is lower take no part in pulls through a relay."""
PEER_TAG_MAX: Final = 96
"""The highest tag of messages between nodes that this release knows."""

NONCE_BYTES: Final = 32

ROLE_PEER: Final = "peer"
ROLE_CLIENT: Final = "client"


@attrs.frozen
class Hello:
    """Introduces the side that dials.

    Attributes:
        version_min: oldest protocol version the dialler supports.
        version_max: newest protocol version the dialler supports.
        cluster: name of the cluster; empty for a client that accepts any.
        role: "peer" for a node, "client" for anything else.
        id: node id; empty for a client.
        boot: boot id of a node; a random 64-bit session id for a client.
        virtual_nodes: number of partitions; 0 for a client.
        replication_factor: replicas of a record; 0 for a client.
        address: where a node can be dialled, `host:port`; empty for a client.
        changes_ring: whether a node supports ring changes, and the messages that decide them. Nodes
            that do not must not be sent such messages.
        nonce: drawn for this connection; empty for a release that cannot prove its identity.
        compression: format in which the dialler can compress and decompress frames; see
            `formats.frame_compression`. Empty if there is none.
        keeps_hints: whether a node keeps hints for coordinators that own no replica. Nodes that do
            not must not be sent `DirectMissed`.
        journal_boots: the boots in which a node has used the journal that it has loaded, ascending;
            empty if it began without records. See `peer_journals`.
        journal_end_ms: until when that journal was written, in milliseconds since the epoch.
        has_ordered: whether a node knows ordered databases. Nodes that do not must not be sent
            `OrderedPart`.
        tag_max: the highest tag of messages that a node knows; 0 up to release 0.2.0.
        roots: the cluster ids of a node, and the boot in which it knows the member that it dials;
            empty up to release 0.3.0.
        sought: id of that member; empty if the node knows of none at this address.
        is_to_seed: whether a node dials one of its seeds.
        knows_void: whether a node purges and recovers without the replicas of void members; false
            up to release 0.4.0.
        journal_ends_ms: until when the journal was written in each of `journal_boots`; empty up to
            release 0.5.0.
        journal_position: one item with the boot and flush number of that journal's position, and
            whether the node takes it to be whole; empty without one, and up to release 0.6.0.
        runs_detector: whether a node answers SWIM probes; false up to release 0.8.0.
    """

    version_min: int
    version_max: int
    cluster: str
    role: str
    id: str
    boot: int
    virtual_nodes: int
    replication_factor: int
    address: str
    changes_ring: bool = False
    nonce: bytes = b""
    compression: str = ""
    keeps_hints: bool = False
    journal_boots: list[int] = attrs.field(factory=list)
    journal_end_ms: int = 0
    has_ordered: bool = False
    tag_max: int = 0
    roots: list[int] = attrs.field(factory=list)
    sought: str = ""
    is_to_seed: bool = False
    knows_void: bool = False
    journal_ends_ms: list[int] = attrs.field(factory=list)
    journal_position: list[tuple[int, int, bool]] = attrs.field(factory=list)
    runs_detector: bool = False

    def journal_end_by_boot(self) -> dict[int, int]:
        """Return until when the journal was written in each of its boots, at the latest."""
        told = dict(zip(self.journal_boots, self.journal_ends_ms, strict=False))
        return {boot: told.get(boot, self.journal_end_ms) for boot in self.journal_boots}

    def introduced(self, by: Introduction) -> "Hello":
        """Return the `Hello` of a node for one address."""
        return attrs.evolve(
            self, roots=list(by.cluster_ids), sought=by.sought, is_to_seed=by.is_to_seed
        )


@attrs.frozen
class Challenge:
    """Asks the dialler to prove its identity.

    Attributes:
        nonce: drawn for this connection.
        wants_token: whether the node needs the token itself, because its token verifier checks
            tokens that the node does not know. Clients never send it on a connection that others
            can read.
    """

    nonce: bytes
    wants_token: bool = False


@attrs.frozen
class Proof:
    """Proves the identity of the dialler; all fields are empty for an anonymous client.

    Attributes:
        hint: lets the node find the token; empty for a node.
        answer: the encrypted token, or the proof of a node.
        token: the token itself, if it is requested and no one else can read it.
        session: the encrypted secret with which a client can resume its session, even with another
            token; empty if it has none.
    """

    hint: bytes = b""
    answer: bytes = attrs.field(default=b"", repr=False)
    token: str = attrs.field(default="", repr=False)
    session: bytes = attrs.field(default=b"", repr=False)


class Unnamed:
    """The `Credential` of an anonymous client, which has to load no other module for it.

    Args:
        new_nonce: creates unpredictable nonces.
    """

    def __init__(self, new_nonce: Callable[[], bytes]) -> None:
        self.nonce: Final = new_nonce

    def prove(self, *_: object) -> tuple[Proof, tuple[bytes, ...]]:
        """An empty proof."""
        return Proof(), ()

    def objection(self, _: object) -> str:
        """Empty: an anonymous client accepts any node."""
        return ""


@attrs.frozen
class Welcome:
    """Accepts a connection, and describes the node and the cluster.

    Attributes:
        version: the protocol version that both sides will use.
        cluster: name of the cluster.
        node_id: the node that accepted.
        boot: its boot id.
        virtual_nodes: number of partitions in the cluster.
        value_max: largest value it stores, bytes.
        frame_max: largest frame it accepts, bytes.
        ring: its ring view as `RingView.as_wire`, or None while it has none.
        replication_factor: replicas of a record in the cluster; 0 from releases without this field.
        wall_ms: the clock of its machine; 0 from releases without this field.
        request_tag_max: the highest tag of client requests that it knows. A client must not send
            higher ones: they would end the connection.
        seal: proves that the node knows the dialler's secret; empty if it gives no proof.
        compression: format in which both sides may compress frames from now on; empty if there is
            none.
        takes_any_keys: whether a client may send it a whole batch, whichever nodes own the keys.
            False from releases that need a round for each set of owners, and from nodes that refuse
            writes when they are full: only an owner can do that before anything is written.
        roots: its cluster ids and its boot; empty up to release 0.3.0.
        ticket_before: that of the last frame of a client's session; 0: none is known.
        health_flags: as in the trailer of its frames to clients; 0 up to release 0.5.0.
        distant: members that it knows to be far from the majority; empty up to release 0.6.0.
        runs_detector: as in `Hello`.
    """

    version: int
    cluster: str
    node_id: str
    boot: int
    virtual_nodes: int
    value_max: int
    frame_max: int
    ring: list[Any] | None
    replication_factor: int = 0
    wall_ms: int = 0
    request_tag_max: int = 6
    seal: bytes = b""
    compression: str = ""
    takes_any_keys: bool = False
    roots: list[int] = attrs.field(factory=list)
    ticket_before: int = 0
    health_flags: int = 0
    distant: list[str] = attrs.field(factory=list)
    runs_detector: bool = False


@attrs.frozen
class Reject:
    """Refuses a connection.

    Attributes:
        reason: message for users.
        myself: whether a node has dialled itself, as seed lists may cause.
        known_boot: a later boot in which the dialling node was already connected; 0 if there is
            none. Its own boot means that its journal is rolled back, an earlier one that it is
            outdated.
        namesake: address of another running node with the id of the dialling one; empty if there is
            none.
        taken: whether the node that answers has that id itself, and keeps it.
        is_unknown: whether the dialler was refused because it is not authenticated.
    """

    reason: str
    myself: bool = False
    known_boot: int = 0
    namesake: str = ""
    taken: bool = False
    is_unknown: bool = False


@attrs.frozen(kw_only=True)
class LocalNode:
    """The data that a node sends about itself in a handshake, as dialler or as accepting node.

    `value_max` and `frame_max` are in bytes. `address` is where other nodes dial this one.
    `machine_ms` reads the clock of its machine; with None, the clock is not sent. `compression` is
    the option `--compression`. The other fields are those of `Hello` and `Welcome`.
    """

    cluster: str
    node_id: str
    boot: int
    virtual_nodes: int
    replication_factor: int
    value_max: int
    frame_max: int
    address: str
    version_min: int = PROTOCOL_VERSION_MIN
    version_max: int = PROTOCOL_VERSION
    machine_ms: Callable[[], int] | None = None
    compression: str = ""
    journal_boots: Sequence[int] = ()
    journal_ends_ms: Sequence[int] = ()
    journal_position: Sequence[tuple[int, int, bool]] = ()
    takes_any_keys: bool = False
    runs_detector: bool = False

    def hello(self) -> Hello:
        """The `Hello` that this node sends when it dials another."""
        return Hello(
            version_min=self.version_min,
            version_max=self.version_max,
            cluster=self.cluster,
            role=ROLE_PEER,
            id=self.node_id,
            boot=self.boot,
            virtual_nodes=self.virtual_nodes,
            replication_factor=self.replication_factor,
            address=self.address,
            changes_ring=True,
            compression=self.compression,
            keeps_hints=True,
            journal_boots=list(self.journal_boots),
            journal_end_ms=max(self.journal_ends_ms, default=0),
            has_ordered=True,
            tag_max=PEER_TAG_MAX,
            knows_void=True,
            journal_ends_ms=list(self.journal_ends_ms),
            journal_position=list(self.journal_position),
            runs_detector=self.runs_detector,
        )


def client_hello(session_id: int, cluster: str = "", compression: str = "") -> Hello:
    """The `Hello` of a client; `session_id` is 64 random bits, `cluster` is empty for any."""
    return Hello(
        version_min=PROTOCOL_VERSION_MIN,
        version_max=PROTOCOL_VERSION,
        cluster=cluster,
        role=ROLE_CLIENT,
        id="",
        boot=session_id,
        virtual_nodes=0,
        replication_factor=0,
        address="",
        compression=compression,
    )


def judge(
    hello: Hello,
    mine: LocalNode,
    ring: list[Any] | None = None,
    known_boot: int = 0,
    without_journal: int = 0,
    *,
    stops: bool = False,
    cluster_ids: Sequence[int] = (),
    is_new: bool = False,
) -> Welcome | Reject:
    """Decide whether to accept a `Hello`.

    Args:
        hello: introduces the dialler.
        mine: describes this node.
        ring: the ring view for the `Welcome`, as `RingView.as_wire`.
        known_boot: the highest boot in which the dialling node was ever connected; 0 for never.
        without_journal: `Reject.known_boot` if the journal that it has loaded is refused, else 0.
        stops: whether this node is about to stop, so that another node may take its id.
        cluster_ids: the cluster ids of this node and its boot.
        is_new: whether it has started empty, and shares no ring with other nodes yet.
    """
    if _is_stranger(hello, mine, cluster_ids, is_new=is_new):
        return Reject(
            f"node {mine.node_id} at {mine.address} belongs to another cluster with the same "
            "name; if the two nodes belong together, give one of them the other as --seed"
        )
    keeps_id = not stops and (ring is not None or mine.address < hello.address)
    refusal = _refusal(hello, mine, known_boot, without_journal, keeps_id=keeps_id)
    if refusal is not None:
        return refusal
    return Welcome(
        version=min(hello.version_max, mine.version_max),
        cluster=mine.cluster,
        node_id=mine.node_id,
        boot=mine.boot,
        virtual_nodes=mine.virtual_nodes,
        value_max=mine.value_max,
        frame_max=mine.frame_max,
        ring=ring,
        replication_factor=mine.replication_factor,
        wall_ms=0 if mine.machine_ms is None else mine.machine_ms(),
        request_tag_max=REQUEST_TAG_MAX,
        compression=mine.compression if hello.compression == mine.compression else "",
        takes_any_keys=mine.takes_any_keys,
        roots=list(cluster_ids),
        runs_detector=mine.runs_detector,
    )


def objection(welcome: Welcome, hello: Hello) -> str | None:
    """Why the dialler refuses a `Welcome`; None if it accepts it. Correct nodes are accepted."""
    if not hello.version_min <= welcome.version <= hello.version_max:
        return (
            f"node {welcome.node_id} chose protocol version {welcome.version}, supported here: "
            f"{hello.version_min} to {hello.version_max}"
        )
    if hello.cluster and welcome.cluster != hello.cluster:
        return (
            f"node {welcome.node_id} belongs to cluster {welcome.cluster!r}, not {hello.cluster!r}"
        )
    if hello.role == ROLE_PEER and welcome.virtual_nodes != hello.virtual_nodes:
        return (
            f"node {welcome.node_id} has {welcome.virtual_nodes} virtual nodes, "
            f"this one has {hello.virtual_nodes}"
        )
    return None


def _is_stranger(
    hello: Hello, mine: LocalNode, cluster_ids: Sequence[int], *, is_new: bool
) -> bool:
    """Whether a node has come by an address that its cluster no longer has.

    A member that has restarted empty has lost its cluster ids, so its id has to be enough.
    """
    if hello.is_to_seed or (is_new and hello.sought == mine.node_id):
        return False
    return hello.cluster == mine.cluster and are_strangers(hello.roots, cluster_ids)


def _refusal(
    hello: Hello, mine: LocalNode, known_boot: int, without_journal: int, *, keeps_id: bool
) -> Reject | None:
    if hello.version_max < mine.version_min or hello.version_min > mine.version_max:
        return Reject(
            f"no common protocol version: {hello.version_min} to {hello.version_max} there, "
            f"{mine.version_min} to {mine.version_max} at node {mine.node_id}"
        )
    if hello.role not in (ROLE_PEER, ROLE_CLIENT):
        return Reject(f"role must be {ROLE_PEER!r} or {ROLE_CLIENT!r}, not {hello.role!r:.80}")
    peer = hello.role == ROLE_PEER
    if hello.cluster != mine.cluster and (peer or hello.cluster):
        return Reject(
            f"node {mine.node_id} belongs to cluster {mine.cluster!r}, not {hello.cluster!r:.80}"
        )
    if not peer:
        return None
    if hello.id == mine.node_id:
        return _namesake_refusal(hello, mine, keeps_id=keeps_id)
    return (
        _peer_refusal(hello, mine)
        or _boot_refusal(hello, mine, known_boot)
        or _journal_refusal(hello, mine, without_journal)
    )


def _namesake_refusal(hello: Hello, mine: LocalNode, *, keeps_id: bool) -> Reject:
    """Refuse a node with this node's id, and tell it whether it has to exit (`taken`).

    Of two nodes with the same id, the one with a ring keeps it; if neither has one, the one with
    the lower address. Each node dials the other, so that both learn the result.
    """
    if hello.boot == mine.boot:
        return Reject(f"that is myself: node {mine.node_id} dialled itself", myself=True)
    return Reject(
        f"node id {mine.node_id} is taken by the node at {mine.address}: "
        f"stop one of the two, or give it another --node-id",
        taken=keeps_id,
    )


def _boot_refusal(hello: Hello, mine: LocalNode, known_boot: int) -> Reject | None:
    """Refuse a boot if a later one of the same node was seen: its answers count nowhere."""
    if hello.boot >= known_boot:
        return None
    return Reject(
        f"node {mine.node_id} knows node {hello.id} in boot {known_boot:016x}, later than its "
        f"{hello.boot:016x}: its clock was ahead in an earlier run, or another node has its id",
        known_boot=known_boot,
    )


def _journal_refusal(hello: Hello, mine: LocalNode, without_journal: int) -> Reject | None:
    """Refuse a node that has loaded an old journal: values could come back."""
    if not without_journal:
        return None
    return Reject(
        f"node {mine.node_id} knows of changes that the --data-dir of node {hello.id} lacks: "
        "the records there are out of date",
        known_boot=without_journal,
    )


def _peer_refusal(hello: Hello, mine: LocalNode) -> Reject | None:
    try:
        check_node_id(hello.id)
    except CoreError as error:
        return Reject(str(error))
    if hello.virtual_nodes != mine.virtual_nodes:
        return Reject(
            f"node {mine.node_id} has {mine.virtual_nodes} virtual nodes, not {hello.virtual_nodes}"
        )
    if hello.replication_factor != mine.replication_factor:
        return Reject(
            f"node {mine.node_id} has replication factor {mine.replication_factor}, "
            f"not {hello.replication_factor}"
        )
    try:
        check_address(hello.address)
    except CoreError as error:
        return Reject(f"node {hello.id} advertises no usable address: {error}")
    return None
