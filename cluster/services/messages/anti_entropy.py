"""Messages to anti-entropy: reports of replicas that may differ, and replies from peers."""

import attrs

from actors import Request
from cluster.core.messages.digests import Compared, DigestReply, RecordsReply


@attrs.frozen
class DigestHeard:
    """Forwards another owner's reply or comparison result to `anti_entropy`."""

    sender: str
    boot: int
    message: DigestReply | RecordsReply | Compared
    clock: int = 0
    """The latest clock reading received from the sender; see `core.owners.peer_journals`."""


@attrs.frozen
class Burst:
    """Tells `anti_entropy` that a burst of writes has begun or ended.

    A node is in a burst if it receives more changes in about 4 s than it has records; see
    `core.storage.merkle`.
    """

    goes_on: bool


@attrs.frozen
class MarkDirty:
    """Tells `anti_entropy` that a peer may lack writes that no hint covers.

    The writes belong to `partitions`. Partitions that the two nodes do not share are ignored.
    """

    node_id: str
    partitions: tuple[int, ...]


@attrs.frozen
class SyncRow:
    """The result of a requested comparison with one peer.

    Attributes:
        node: the peer.
        outcome: a `comparison.SessionResult` outcome, `unreachable` or `under way`.
        reason: why the comparison ended early or a repair failed, if known.
        divergent: number of keys that were outdated or missing on either node.
        pulled: number of records that this node lacked.
        pushed: number of records that the peer lacked.
        took_s: duration in seconds.
    """

    node: str
    outcome: str
    reason: str = ""
    divergent: int = 0
    pulled: int = 0
    pushed: int = 0
    took_s: float = 0.0


@attrs.frozen
class SyncNow(Request["list[SyncRow]"]):
    """Asks `anti_entropy` to compare replicas with all peers now, and to answer within `wait_s`.

    Unfinished comparisons continue in the background.
    """

    wait_s: float
