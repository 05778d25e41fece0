"""The first messages of a connection, which decide whether the two sides can communicate.

The dialler sends `Hello`, and the accepting side answers with `Welcome` or with a `Reject` that
gives the reason. The pure function `judge` makes that decision. Both sides then use the highest
protocol version that both support. Handshake messages always use version 1 frames.

Each side sends its release, and refuses one before `OLDEST_RELEASE`. Releases up to 0.9.0 send
none.

Peers must agree on everything that determines data placement: the cluster name, partition count and
replication factor. A client learns these from the `Welcome`. Clusters with identical settings are
distinguished by their cluster ids; see `core.ring.cluster_ids`.

To authenticate the dialler, a node first sends a `Challenge` and receives a `Proof`; see
`credentials`. Only diallers that sent a nonce support these two messages.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from cluster.core.ring.cluster_ids import Introduction, are_strangers
from cluster.core.ring.ring_spec import check_address
from cluster.core.types import CoreError, check_node_id

RELEASE: Final = (0, 12, 0)
OLDEST_RELEASE: Final = (0, 11, 0)
"""The oldest release whose nodes and clients can work with this one."""

PROTOCOL_VERSION_MIN: Final = 1
PROTOCOL_VERSION: Final = 1
"""The newest protocol version that this release supports."""

REQUEST_TAG_MAX: Final = 29
"""The highest client request tag that this release supports."""

NONCE_BYTES: Final = 32

ROLE_PEER: Final = "peer"
ROLE_CLIENT: Final = "client"

_CLONE_ADVICE: Final = "give the nodes of a clone only each other as --seed"


@attrs.frozen
class Hello:
    """Introduces the dialler.

    Fields that are not listed are reserved.

    Attributes:
        version_min: the dialler supports protocol versions from this to `version_max`.
        cluster: the cluster name; empty if a client accepts any cluster.
        role: "peer" for a node, "client" for anything else.
        id: node id; empty for a client.
        boot: a node's boot id, or a client's random 64-bit session id.
        virtual_nodes: number of partitions; like `replication_factor`, 0 for a client.
        address: the node's advertised `host:port`; empty for a client.
        nonce: a random value for this connection; empty if the dialler cannot authenticate.
        compression: the frame compression format that the dialler supports, if any; see
            `formats.frame_compression`.
        journal_boots: the boots in which the node used its loaded journal, in ascending order;
            empty if it started without records. See `peer_journals`.
        roots: the node's cluster ids, and the last known boot of the member being dialled.
        sought: that member's id; empty if no member is known at this address.
        is_to_seed: whether the node is dialling one of its seeds.
        journal_ends_ms: when the journal was last written in each of `journal_boots`.
        journal_position: one tuple of the journal's boot, its flush number and whether the node
            considers it intact; empty without a journal.
        runs_detector: whether the node answers SWIM probes.
        connected: the id and boot of the node's reachable peers, if it is dialling a seed.
        seeds: the addresses of its seeds, under the same conditions.
        release: the dialler's major, minor and patch number; empty up to release 0.9.0.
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
    connected: list[tuple[str, int]] = attrs.field(factory=list)
    seeds: list[str] = attrs.field(factory=list)
    release: list[int] = attrs.field(factory=list)

    def introduced(self, by: Introduction) -> "Hello":
        """Return a copy with the fields that depend on the address being dialled."""
        return attrs.evolve(
            self,
            roots=list(by.cluster_ids),
            sought=by.sought,
            is_to_seed=by.is_to_seed,
            connected=list(by.connected),
            seeds=list(by.seeds),
        )


@attrs.frozen
class Challenge:
    """Asks the dialler to prove its identity.

    Attributes:
        nonce: a random value for this connection.
        wants_token: whether the node needs the token itself, to pass unknown tokens to its token
            verifier. Clients never send it on a connection that others can read.
    """

    nonce: bytes
    wants_token: bool = False


@attrs.frozen
class Proof:
    """Proves the dialler's identity. All fields are empty for an anonymous client.

    Attributes:
        hint: lets the node look up the token; empty for a node.
        answer: the encrypted token, or a node's proof.
        token: the token itself, if it was requested and no one else can read it.
        session: the encrypted secret that lets a client resume its session, even with another
            token; empty if it has none.
    """

    hint: bytes = b""
    answer: bytes = attrs.field(default=b"", repr=False)
    token: str = attrs.field(default="", repr=False)
    session: bytes = attrs.field(default=b"", repr=False)


class Unnamed:
    """The `Credential` of an anonymous client, defined here to avoid importing `credentials`.

    Args:
        new_nonce: creates unpredictable nonces.
    """

    def __init__(self, new_nonce: Callable[[], bytes]) -> None:
        self.nonce: Final = new_nonce

    def prove(self, *_: object) -> tuple[Proof, tuple[bytes, ...]]:
        """Return an empty proof."""
        return Proof(), ()

    def objection(self, _: object) -> str:
        """Return "", because an anonymous client accepts any node."""
        return ""


@attrs.frozen
class Welcome:
    """Accepts a connection, and describes the node. Fields not listed are as in `Hello`.

    Attributes:
        version: the protocol version that both sides will use.
        node_id: the accepting node's id.
        value_max: largest value it stores, in bytes.
        frame_max: largest frame it accepts, in bytes.
        ring: its ring view as `RingView.as_wire`, or None while it has none.
        wall_ms: its machine's wall clock, or 0.
        request_tag_max: the highest client request tag that it supports. A higher tag would close
            the connection.
        seal: proves that the node knows the dialler's secret; empty if it gives no proof.
        compression: the format in which both sides may now compress frames, if any.
        takes_any_keys: whether a client may send it a whole batch, whichever nodes own the keys.
            False for nodes that refuse writes when full, since only an owner can refuse before
            anything is written.
        roots: its cluster ids and its boot.
        ticket_before: the ticket in the last frame of the client's session, or 0 if unknown.
        health_flags: as in the trailer of its frames to clients.
        distant: members that it knows to be far from the majority.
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
    release: list[int] = attrs.field(factory=list)


@attrs.frozen
class Reject:
    """Refuses a connection.

    Attributes:
        myself: whether a node dialled itself, for example through its seed list.
        known_boot: a later boot in which the dialler was already connected, or 0. For a refused
            journal, it is the dialler's current boot (rolled back) or an earlier one (outdated).
        namesake: the address of another running node with the dialler's id, if any.
        taken: whether the answering node has that id itself, and keeps it.
        is_unknown: whether the dialler was refused because it is not authenticated.
        is_full: whether the node has no room for another connection of this client.
    """

    reason: str
    myself: bool = False
    known_boot: int = 0
    namesake: str = ""
    taken: bool = False
    is_unknown: bool = False
    is_full: bool = False


@attrs.frozen(kw_only=True)
class LocalNode:
    """The data that a node sends about itself in a handshake, whether it dials or accepts.

    `value_max` and `frame_max` are in bytes. `address` is the advertised address. `machine_ms`
    reads the machine's wall clock; if it is None, no clock is sent. `compression` is the value of
    `--compression`. See `Hello` and `Welcome` for the other fields.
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
        """Return the `Hello` that this node sends when it dials another node."""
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
            compression=self.compression,
            journal_boots=list(self.journal_boots),
            journal_ends_ms=list(self.journal_ends_ms),
            journal_position=list(self.journal_position),
            runs_detector=self.runs_detector,
            release=list(RELEASE),
        )


def client_hello(session_id: int, cluster: str = "", compression: str = "") -> Hello:
    """Return a client's `Hello`. `session_id` is 64 random bits; an empty `cluster` matches any."""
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
        release=list(RELEASE),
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
        known_boot: the highest boot in which the dialling node was ever connected, or 0.
        without_journal: the `Reject.known_boot` to send if the dialler's journal is refused, or 0.
        stops: whether this node is about to stop, so that another node may take its id.
        cluster_ids: this node's cluster ids and its boot.
        is_new: whether this node started empty and does not share a ring with other nodes yet.
    """
    if release := _unsupported_release(hello):
        dialler = f"node {hello.id:.80}" if hello.role == ROLE_PEER else "the client"
        return Reject(_upgrade_advice(dialler, release, f"node {mine.node_id}"))
    if _is_stranger(hello, mine, cluster_ids, is_new=is_new):
        return Reject(
            f"node {mine.node_id} at {mine.address} belongs to another cluster with the same "
            "name; if the two nodes belong together, give one of them the other as --seed"
        )
    if hello.cluster == mine.cluster and are_strangers(hello.roots, cluster_ids):
        if dict(hello.connected).get(mine.node_id, mine.boot) != mine.boot:
            return clone_refusal(mine, mine.node_id)
        # If this node has moved too, it may know the boot only from a more recent copy of a disk.
        if without_journal and known_boot >= min(cluster_ids):
            return Reject(
                f"the --data-dir of node {hello.id} is a copy, and its original has continued in "
                f"the cluster of node {mine.node_id}: {_CLONE_ADVICE}; or, to replace the "
                "original, start with an empty --data-dir"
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
        release=list(RELEASE),
    )


def clone_refusal(mine: LocalNode, doubled_id: str) -> Reject:
    """Refuse a stranger that is in touch with another node of this id; see `cluster_ids`."""
    return Reject(
        f"node {mine.node_id} at {mine.address} belongs to another cluster, which has its own node "
        f"{doubled_id}: {_CLONE_ADVICE}"
    )


def objection(welcome: Welcome, hello: Hello) -> str | None:
    """Return the dialler's reason to refuse a `Welcome`, or None."""
    if release := _unsupported_release(welcome):
        dialler = f"node {hello.id}" if hello.role == ROLE_PEER else "this client"
        return _upgrade_advice(f"node {welcome.node_id}", release, dialler)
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


def _unsupported_release(message: Hello | Welcome) -> str:
    """Name the sender's release if it is too old; otherwise return ""."""
    if tuple(message.release) >= OLDEST_RELEASE:
        return ""
    return _dotted(message.release) or "0.9.0 or earlier"


def _upgrade_advice(older: str, release: str, newer: str) -> str:
    return (
        f"{older} runs release {release}, but {newer} runs {_dotted(RELEASE)} and needs at least "
        f"{_dotted(OLDEST_RELEASE)}: upgrade one release at a time (docs/operating/upgrading.md)"
    )


def _dotted(release: Sequence[int]) -> str:
    return ".".join(map(str, release[: len(RELEASE)]))


def _is_stranger(
    hello: Hello, mine: LocalNode, cluster_ids: Sequence[int], *, is_new: bool
) -> bool:
    """Whether the dialler belongs to another cluster, which used to have a node at this address.

    A node that restarted empty has lost its cluster ids, so it accepts a dialler that seeks its id.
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
    """Refuse a node that has this node's id. `taken` says whether the dialler must exit.

    Of two nodes with the same id, the one with a ring keeps it. If neither has a ring, the lower
    address wins. Each node dials the other, so both learn the result.
    """
    if hello.boot == mine.boot:
        return Reject(f"that is myself: node {mine.node_id} dialled itself", myself=True)
    return Reject(
        f"node id {mine.node_id} is taken by the node at {mine.address}: "
        f"stop one of the two, or give it another --node-id",
        taken=keeps_id,
    )


def _boot_refusal(hello: Hello, mine: LocalNode, known_boot: int) -> Reject | None:
    """Refuse a node if a later boot of it is known, since its answers would be ignored."""
    if hello.boot >= known_boot:
        return None
    return Reject(
        f"node {mine.node_id} knows node {hello.id} in boot {known_boot:016x}, later than its "
        f"{hello.boot:016x}: its clock was ahead in an earlier run, or another node has its id",
        known_boot=known_boot,
    )


def _journal_refusal(hello: Hello, mine: LocalNode, without_journal: int) -> Reject | None:
    """Refuse a node that loaded an outdated journal, which could resurrect old values."""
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
