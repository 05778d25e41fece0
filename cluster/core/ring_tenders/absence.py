"""Decides when the ring goes on without the copies of an absent member, and when it returns.

Nothing is purged while an owner is away, since its old records would come back with it. So when the
markers that wait for it take too much memory, the other members make it **void**: they replace it
by a placeholder, which no process runs. That is an ordinary ring change away from a dead member, so
no rule of safety is new:

* The remaining owners pull from each other, so each has every acknowledged write before the change
  is finished. The placeholder acknowledges nothing, so later writes are at a majority without it.
* The member owns nothing in the new ring. It drops its copies when it adopts that ring, and until
  then no other owner shares a ring with it.
* When it is reachable again, another ring change puts it back in the place of its placeholder.

Times and sizes decide only when a change is requested. Any member may request one; the consensus on
the ring lets one request win. docs/protocol/absence.md describes the whole course.
"""

from collections.abc import Collection
from typing import Final

import attrs

from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import VOID_ID_CHARS_MAX, RingMember
from cluster.core.ring_keeper.change_driver import AWAY_S
from cluster.core.values import NodeId, quorum

LONG_AWAY_S: Final = 60.0
"""Least absence for which a member becomes void. Markers wait longer than that for their purge
anyway, and a restart is shorter."""

RETURN_AGAIN_S: Final = 15.0
RETURN_AGAIN_S_MAX: Final = 600.0
"""How long a void member has to stay reachable after a return that failed. The time doubles with
each failure: every ring change makes purging begin again, which takes minutes."""


@attrs.frozen
class BeginChange:
    """A request to begin a change to these members, without the copies of the `removed` ones."""

    target: tuple[RingMember, ...]
    removed: tuple[NodeId, ...]


@attrs.frozen
class EndChange:
    """A request to cancel the change under way, and the reason for the log."""

    reason: str


@attrs.frozen(kw_only=True)
class Observation:
    """The state of the cluster as one node sees it now.

    Attributes:
        now_s: the time on the node's clock.
        reachable: the nodes that it reaches, and itself.
        lost: the nodes that no other member reaches either, as far as it knows.
        recovering: the nodes that lack copies after a restart.
        marker_bytes: memory of its tombstones, expiry markers and retired registers.
        is_hasty: whether to act at once, as if memory were short; only simulations set it.
    """

    now_s: float
    reachable: Collection[NodeId]
    lost: Collection[NodeId]
    recovering: Collection[NodeId]
    marker_bytes: int
    is_hasty: bool = False


class AbsenceWatch:
    """Follows the absences of members, and finds the ring change that is due for them."""

    def __init__(self, marker_bytes_max: float, *, has_memory_limit: bool) -> None:
        """Start without any absence.

        Args:
            marker_bytes_max: the option `--tombstone-bytes-max`; infinite: request no voiding.
            has_memory_limit: whether markers beyond that size take the room of values.
        """
        self._marker_bytes_max: Final = marker_bytes_max
        self._has_memory_limit: Final = has_memory_limit
        self._epoch = 0
        self._lost_since: dict[NodeId, float] = {}
        """By lost member: since when it is lost in the current ring."""
        self._back_since: dict[NodeId, float] = {}
        """By reachable void member: since when it is reachable in the current ring."""
        self._usual_bytes: dict[NodeId, int] = {}
        """By member: the memory of the markers when it was last reachable."""

    def due(self, view: RingView, seen: Observation) -> BeginChange | EndChange | None:
        """Take an observation, and return the request that follows from it, if any."""
        self._note(view, seen)
        away_s = {node: seen.now_s - since for node, since in self._lost_since.items()}
        away = {node for node, seconds in away_s.items() if seconds >= AWAY_S or seen.is_hasty}
        is_pressing = any(
            seen.is_hasty or self._presses(node, away_s[node], seen) for node in away - view.void
        )
        if view.is_changing:
            return _why_cancel(view, seen, away, is_pressing=is_pressing)
        is_needed = not away.issubset(view.void)
        patience_s = 0.0 if is_needed or seen.is_hasty else _return_patience_s(view)
        has_returned = any(seen.now_s - since >= patience_s for since in self._back_since.values())
        if (is_pressing or has_returned) and _are_others_ready(view, seen, away):
            return change_without(view, away)
        return None

    def _note(self, view: RingView, seen: Observation) -> None:
        """Note which members are lost or back, and the usual memory of the markers."""
        if view.epoch != self._epoch:
            # Each ring gets its time: a change that was cancelled does not begin again at once.
            self._epoch = view.epoch
            self._lost_since.clear()
            self._back_since.clear()
        members = [each.id for each in view.members]
        self._lost_since = {
            node: self._lost_since.get(node, seen.now_s) for node in members if node in seen.lost
        }
        self._back_since = {
            node: self._back_since.get(node, seen.now_s)
            for node in view.void.intersection(seen.reachable)
        }
        self._usual_bytes = {
            node: seen.marker_bytes if node in seen.reachable else self._usual_bytes.get(node, 0)
            for node in members
        }

    def _presses(self, node: NodeId, away_s: float, seen: Observation) -> bool:
        """Whether the markers have grown so much in a member's absence that purging must go on."""
        allowed_bytes = self._usual_bytes[node] + self._marker_bytes_max / 2
        if self._has_memory_limit:
            allowed_bytes = min(allowed_bytes, self._marker_bytes_max)
        return away_s >= LONG_AWAY_S and seen.marker_bytes > allowed_bytes


def _return_patience_s(view: RingView) -> float:
    """Return how long a void member has to be reachable before its return begins."""
    # The table has taken effect one epoch after its number. Each cancelled change has added two.
    failures = (view.epoch - view.table_number - 1) // 2
    if not failures:
        return 0.0
    return min(RETURN_AGAIN_S * 2.0 ** min(failures - 1, 10), RETURN_AGAIN_S_MAX)


def _why_cancel(
    view: RingView, seen: Observation, away: set[NodeId], *, is_pressing: bool
) -> EndChange | None:
    """Cancel a change that is needless, or that waits for an absent member and stops purging."""
    void_after = {each.id for each in view.target if each.is_void}
    if returned := (void_after - view.void).intersection(seen.reachable):
        return EndChange(f"{', '.join(sorted(returned))} has returned in time")
    staying = {each.id for each in view.target} - void_after
    sources = {each.id for each in view.members if each.owner_id not in view.removed}
    awaited = away & (staying | sources)
    keeps_members = [each.id for each in view.target] == [each.id for each in view.members]
    is_automatic = keeps_members and void_after != view.void
    could_go_on = _are_others_ready(view, seen, away) and change_without(view, away) is not None
    if awaited and (is_automatic or (is_pressing and could_go_on)):
        return EndChange(f"it cannot end without {', '.join(sorted(awaited))}")
    return None


def _are_others_ready(view: RingView, seen: Observation, away: set[NodeId]) -> bool:
    """Whether all other members are reachable, and have their copies if one is to become void."""
    others = {each.id for each in view.members} - away
    if not others.issubset(seen.reachable):
        return False
    return away <= view.void or others.isdisjoint(seen.recovering)


def change_without(view: RingView, away: Collection[NodeId]) -> BeginChange | None:
    """Return the change after which exactly these members are void.

    None if the others are no majority of the ring, or of the owners of some partition.
    """
    if len(view.members) - len(away) < quorum(len(view.members)):
        return None
    absent_owners = {each.owner_id for each in view.members if each.id in away}
    for owners in view.table.group_sets:
        if len(owners) - len(absent_owners.intersection(owners)) < view.quorum_size:
            return None
    if any(len(node) > VOID_ID_CHARS_MAX for node in away):
        return None
    target = tuple(attrs.evolve(each, is_void=each.id in away) for each in view.members)
    return BeginChange(target, tuple(sorted(away)))
