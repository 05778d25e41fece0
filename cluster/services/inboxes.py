"""The messages that each actor accepts, and typed refs to the actors.

mypy rejects code that sends an actor a message outside its inbox, and any actor that does not
handle its whole inbox. Each actor adds its private timer messages in its own module.
"""

from collections.abc import Callable, Collection
from typing import Any, Self, TypeAlias

import attrs

from actors import Ref
from cluster.core.journal.flushes import ChangesSaved, ChangesToSave, JournalQuestion
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.services.messages.anti_entropy import Burst, DigestHeard, MarkDirty, SyncNow
from cluster.services.messages.describe import Describe
from cluster.services.messages.failure_detector import (
    DegradedAlone,
    ForgetMember,
    IsDegraded,
    Leave,
    LinkTo,
    MemberVerdict,
    ProbeNow,
    SwimHeard,
)
from cluster.services.messages.front_door import (
    BootProven,
    Bound,
    DisconnectClients,
    Drain,
    GetClientAddresses,
    GetClients,
    GetHotKeys,
    KeysUsed,
    PeerConnection,
    RootsChanged,
    ShakinessChanged,
)
from cluster.services.messages.hint_queue import GetHints, HintsHeld, WaitDrained
from cluster.services.messages.history import GetHistory
from cluster.services.messages.journal import GetJournal, LogsUnsaved, SeriesChanged
from cluster.services.messages.link import (
    GetIntroduction,
    LinkDown,
    LinkFails,
    LinkIsSelf,
    LinkUp,
    NodeIdTaken,
)
from cluster.services.messages.peers import (
    ChannelsHeard,
    GetMembers,
    GetUnreachable,
    MembersChanged,
    MembersHeard,
    OrderedHeard,
    PeerNews,
    PeerProgress,
    PeersReset,
    PeerUp,
    ReplyOverdue,
    RepublishMembers,
    SeedsFound,
    SeedStandsFor,
)
from cluster.services.messages.rebalancer import (
    LookUpRoots,
    MergePage,
    PageMerged,
    PartitionsJudged,
    PartitionsPulled,
    PullPartitions,
    RootsFound,
    SubscribeToPulls,
    TransferHeard,
)
from cluster.services.messages.replicator import (
    AcknowledgeLoss,
    AwaitRows,
    AwaitSaved,
    BootsKnown,
    ClientBatch,
    ClientGone,
    ComparedEqual,
    CountKeys,
    Deliver,
    Delivered,
    DigestQuestion,
    FindLargeKeys,
    Followed,
    GetDigests,
    GetEvictions,
    GetLargestState,
    GetPurging,
    GetRecord,
    GetRecovery,
    GetReplicatorStatistics,
    GetRootSums,
    GetSlowRequests,
    MergeRecords,
    Missed,
    PeerBatch,
    ProbeDisk,
    RescueRecords,
    RowRoom,
    RowsHalted,
    RowsHeld,
    RowsLost,
    ScanKeys,
    UncertainWrites,
    WaitIdle,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import (
    CancelChange,
    ChangeRing,
    FrameObserved,
    GetRing,
    MemberMet,
    ReturnToRing,
    RingAsked,
    RingChanged,
    RingHeard,
    TargetProgress,
    VoteCast,
    VoteHeard,
    WaitRingHeard,
)

# --------------------------------------------------------------------------- the six subsystems

ToRingKeeper: TypeAlias = (
    # From this node.
    PeerNews
    | Bound
    | MemberMet
    | TargetProgress
    | ChangesSaved
    | Republish[RingChanged]
    # From peers.
    | FrameObserved
    | RingHeard
    | RingAsked
    | VoteHeard
    # Requests.
    | GetRing
    | ChangeRing
    | ReturnToRing
    | CancelChange
    | WaitRingHeard
    | Describe
)

ToReplicator: TypeAlias = (
    # From clients and peers.
    ClientBatch
    | ClientGone
    | Followed
    | PeerBatch
    | BootProven
    # About peers and ring.
    | PeerNews
    | PeerProgress
    | RingChanged
    | Republish[RingHeard]
    # From the hint queue and anti-entropy.
    | Deliver
    | DigestQuestion
    | GetRootSums
    | MergeRecords
    | ComparedEqual
    # From the rebalancer.
    | SubscribeToPulls
    | LookUpRoots
    | MergePage
    | PartitionsPulled
    # From the ordered databases.
    | RowsHeld
    | RowsLost
    | RowsHalted
    # For the journal.
    | JournalQuestion
    | ChangesSaved
    | VoteCast
    | RootsChanged
    # From the client ports, management and shutdown.
    | SlowRequest
    | GetSlowRequests
    | GetRecord
    | ScanKeys
    | CountKeys
    | AwaitSaved
    | ProbeDisk
    | RescueRecords
    | FindLargeKeys
    | GetDigests
    | GetEvictions
    | GetLargestState
    | GetPurging
    | GetRecovery
    | GetReplicatorStatistics
    | AcknowledgeLoss
    | WaitIdle
    | Describe
)

ToHintQueue: TypeAlias = (
    PeerNews
    | PeerProgress
    | RingChanged
    | Missed
    | Delivered
    | GetHints
    | WaitDrained
    | Describe
    | Republish[HintsHeld]
)

ToFailureDetector: TypeAlias = (
    LinkTo
    | ForgetMember
    | PeersReset
    | RingChanged
    | SwimHeard
    | ProbeNow
    | PeerProgress
    | Leave
    | IsDegraded
    | Describe
    | Republish[MemberVerdict]
)

ToAntiEntropy: TypeAlias = (
    PeerNews
    | RingChanged
    | DigestHeard
    | PeerProgress
    | Delivered
    | HintsHeld
    | MarkDirty
    | Missed
    | UncertainWrites
    | Burst
    | SyncNow
    | Describe
)

ToRebalancer: TypeAlias = (
    PeerNews
    | PeerProgress
    | PullPartitions
    | TransferHeard
    | RootsFound
    | PageMerged
    | PartitionsJudged
    | Describe
)

# --------------------------------------------------------------------------- the other actors

ToPeers: TypeAlias = (
    # From its links.
    LinkUp
    | LinkDown
    | LinkIsSelf
    | LinkFails
    | NodeIdTaken
    # From other actors.
    | Bound
    | PeerConnection
    | RootsChanged
    | MembersHeard
    | MemberVerdict
    | ReplyOverdue
    | SeedStandsFor
    | SeedsFound
    | RingChanged
    | Republish[PeerUp]
    | RepublishMembers
    # Requests.
    | GetIntroduction
    | GetMembers
    | GetUnreachable
)

ToJournal: TypeAlias = (
    ChangesToSave | SeriesChanged | LogsUnsaved | GetJournal | Republish[ChangesSaved]
)

ToFrontDoor: TypeAlias = (
    PeerNews
    | RingChanged
    | RootsChanged
    | ShakinessChanged
    | BootsKnown
    | KeysUsed
    | Republish[Bound]
    # Requests.
    | Drain
    | DisconnectClients
    | GetHotKeys
    | GetClients
    | GetClientAddresses
)

# `cluster.redis` defines the full inboxes of these two actors. Listed here are only the messages
# that they receive from outside that package.

StoreToOrdered: TypeAlias = (
    PeerNews
    | PeerProgress
    | RingChanged
    | OrderedHeard
    | Drain
    | DegradedAlone
    | AwaitRows
    | RowRoom
)
StoreToRedisPort: TypeAlias = (
    MembersChanged | ChannelsHeard | PeerProgress | Drain | GetClients | GetSlowRequests
)


@attrs.frozen(kw_only=True)
class NodeRefs:
    """Refs to a node's actors, named as in the supervision tree. Disabled actors are None.

    A ref is valid even before its actor starts and after it stops.
    """

    ring_keeper: Ref[ToRingKeeper]
    replicator: Ref[ToReplicator]
    hint_queue: Ref[ToHintQueue] | None
    failure_detector: Ref[ToFailureDetector] | None
    anti_entropy: Ref[ToAntiEntropy] | None
    rebalancer: Ref[ToRebalancer]

    peers: Ref[ToPeers]
    journal: Ref[ToJournal] | None
    front_door: Ref[ToFrontDoor]

    ordered: Ref[StoreToOrdered]
    resp: Ref[StoreToRedisPort] | None
    control: Ref[ChannelsHeard]
    history: Ref[GetHistory] | None

    @classmethod
    def found_by(cls, find: Callable[[str], Ref[Any]], absent: Collection[str]) -> Self:
        """Look up every actor by name, except those in `absent`."""
        names = attrs.fields_dict(cls)
        refs: dict[str, Any] = {name: None if name in absent else find(name) for name in names}
        return cls(**refs)
