"""The messages that the replicator sends itself. Most come from timers.

Traces and timer keys identify a message by the `__name__` of its class. The names in traces are a
released interface, so `_traced_as` sets each class's `__name__` to its released name.
"""

from collections.abc import Callable
from typing import TypeAlias

import attrs

from actors import Ref
from cluster.services.decisions import SumsDue
from cluster.services.messages.front_door import SendInvalidations


def _traced_as[T](name: str) -> Callable[[type[T]], type[T]]:
    def rename(message_class: type[T]) -> type[T]:
        message_class.__name__ = name
        return message_class

    return rename


@_traced_as("_Tick")
@attrs.frozen
class TickDue:
    """A deadline, resend or other task of the coordinator is due."""


@_traced_as("_AnswerDue")
@attrs.frozen
class JournalAnswerDue:
    """The answer to the journal's pending request may be due."""


@_traced_as("_Answer")
@attrs.frozen
class DigestQueriesDue:
    """The next slice of queued digest queries is due."""


@_traced_as("_Calm")
@attrs.frozen
class BurstCheckDue:
    """Time to check for a write burst, and to register new deletes and expiries."""


@_traced_as("_Build")
@attrs.frozen
class DigestRebuildDue:
    """The next slice of stale digests is due to be rebuilt."""


@_traced_as("_News")
@attrs.frozen
class RecoveryReportsDue:
    """Reports of recovering replicas are due to be sent to peers."""


@_traced_as("_CheckNeed")
@attrs.frozen
class VoidCheckDue:
    """Time to check whether void members must return."""


@_traced_as("_WaitOver")
@attrs.frozen
class OwnerWaitEnded:
    """The wait for the other owners to start has timed out."""


@_traced_as("_Expire")
@attrs.frozen
class ExpirySweepDue:
    """The next slice of expired values is due to be removed."""


@_traced_as("Evict")
@attrs.frozen
class EvictionDue:
    """The next slice of eviction is due."""


@_traced_as("_Report")
@attrs.frozen
class PopularityReportDue:
    """The next report of popular keys is due."""


@_traced_as("_Purge")
@attrs.frozen
class PurgeDue:
    """The next slice of deleted and expired records is due to be purged."""


@_traced_as("_FreeDropped")
@attrs.frozen
class FreeDroppedDue:
    """The next slice of the records of dropped replicas is due to be freed."""


@_traced_as("_PassOnStrays")
@attrs.frozen
class StrayWritesDue:
    """The next batch of stray writes is due to be forwarded."""


@_traced_as("_Tell")
@attrs.frozen
class InvalidationsDue:
    """The next slice of near cache invalidations is due."""


@_traced_as("_Gone")
@attrs.frozen
class FollowerGone:
    """The session of a client with a near cache has ended."""

    session: "Ref[SendInvalidations]"


@attrs.frozen
class RowsArrived:
    """This node has the rows of an ordered database, as of the ring of this epoch."""

    epoch: int
    database: int


InternalMessage: TypeAlias = (
    TickDue
    | JournalAnswerDue
    | DigestQueriesDue
    | BurstCheckDue
    | DigestRebuildDue
    | RecoveryReportsDue
    | VoidCheckDue
    | OwnerWaitEnded
    | ExpirySweepDue
    | EvictionDue
    | PopularityReportDue
    | PurgeDue
    | FreeDroppedDue
    | StrayWritesDue
    | InvalidationsDue
    | FollowerGone
    | RowsArrived
    | SumsDue
)
