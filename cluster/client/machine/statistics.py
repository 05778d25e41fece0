"""The counters and connection states of a client, as `statistics()` returns them."""

from typing import TYPE_CHECKING

import attrs

if TYPE_CHECKING:
    from cluster.client.machine.links import ClientLink


@attrs.frozen(kw_only=True)
class LinkStatistics:
    """The connection to one address.

    Attributes:
        address: `host:port`.
        node_id: the node at this address; empty while there is no connection.
        state: `down`, `dialling`, `up` or `closing`.
        reason: why there is no connection; empty while it is up.
        waiting: requests that have not been sent yet.
        outstanding: requests that have been sent but not yet answered.
        silent: whether the node has not answered for a while, so that others are asked first.
        away: whether the last attempt to connect has failed, or the node was silent when its
            connection ended.
        distance_s: the round-trip time that routing assumes; 0 if it is below 10 ms.
    """

    address: str
    node_id: str
    state: str
    reason: str
    waiting: int
    outstanding: int
    silent: bool
    away: bool = False
    distance_s: float = 0.0


@attrs.define(kw_only=True)
class LoadStatistics:
    """Counts the problems that `get_or_load` tolerated by still returning a value.

    Attributes:
        without_cluster: values that were loaded because the cluster did not answer, or had no room
            for the lease.
        not_stored: values that were not stored because they were too large or of an unsupported
            type, or because the cluster was full or did not answer.
        unreadable: stored values that could not be decoded, and were loaded again.
        failed_refreshes: failed attempts to reload a stale value.
        last_fault: the text of the last of these errors.
        superseded: values that were not stored because their key was written or deleted, or had
            expired, while they were loaded.
    """

    without_cluster: int = 0
    not_stored: int = 0
    unreadable: int = 0
    failed_refreshes: int = 0
    last_fault: str = ""
    superseded: int = 0


@attrs.frozen(kw_only=True)
class NearStatistics:
    """The counters of the near cache.

    A shared cache reports the hits, misses, ages and polls of this client; its other fields are 0.

    Attributes:
        hits: keys that were served from the near cache.
        misses: keys that had to be read from the nodes.
        renewed: misses that refreshed an entry shortly before its lease ended.
        ended_by_lease: entries that were read again because their lease had ended.
        ended_by_write: entries that were removed because this client wrote the key.
        ended_by_push: entries that were removed because of an invalidation from a node.
        ended_for_room: entries that were removed to make room for others.
        entries: keys in the near cache.
        bytes: the memory that these entries use.
        age_mean_s: average age in seconds of the values served, counted from when the nodes were
            asked.
        age_max_s: age in seconds of the oldest value that was ever served.
        polls: how often this client has polled the nodes for a shared cache.
        failed_polls: polls that did not bring the cache up to date with every node.
    """

    hits: int
    misses: int
    renewed: int = 0
    ended_by_lease: int = 0
    ended_by_write: int = 0
    ended_by_push: int = 0
    ended_for_room: int = 0
    entries: int = 0
    bytes: int = 0
    age_mean_s: float
    age_max_s: float
    polls: int = 0
    failed_polls: int = 0

    @property
    def hit_rate(self) -> float:
        """The fraction of keys that were served from the near cache; 0 before the first read."""
        return self.hits / (self.hits + self.misses) if self.hits else 0.0


@attrs.frozen(kw_only=True)
class Statistics:
    """The counters and connections of a client.

    Attributes:
        in_flight: operations whose callers are waiting.
        completed: requests that were answered without any refusal.
        late_replies: answers that arrived after their callers had stopped waiting.
        moved_keys: keys that were moved to another node after a refusal, a stale answer or a clean
            shutdown.
        retried_keys: keys that were retried after a pause.
        retries_refused: retries that were not made because the retry budget was used up.
        resent_writes: writes sent again to the same node, after a broken connection or a loss.
        ring_epoch: epoch of the ring by which requests are routed; 0 if no ring is known.
        ring_conflicts: rings that belonged to another cluster, or differed from the known ring
            despite having the same epoch.
        clock: the highest clock reading that the session has seen.
        session_keys: keys whose newest seen stamp is remembered.
        links: the connection to each known address.
        loads: problems that `get_or_load` tolerated.
        near: counters of the near cache, or None if the client has none.
        direct: operations that were started on the direct path: the client asked the owners itself.
        unreported_calls: slow or failed calls that were not reported because of the rate limit.
        handed_over: how often a coordinator had to continue an operation of the direct path.
        failed_watch_reads: reads by `watch` that failed and were retried.
        inquiries: how often a node was asked whether it still has overdue requests.
        lost_requests: requests that were resent because they or their answers were lost.
        overload_pauses: how often this client has paused after a refusal by an overloaded cluster.
    """

    in_flight: int
    completed: int
    late_replies: int
    moved_keys: int
    retried_keys: int
    retries_refused: int
    resent_writes: int
    ring_epoch: int
    ring_conflicts: int
    clock: int
    session_keys: int
    links: tuple[LinkStatistics, ...]
    loads: LoadStatistics = attrs.field(factory=LoadStatistics)
    near: NearStatistics | None = None
    direct: int = 0
    unreported_calls: int = 0
    handed_over: int = 0
    failed_watch_reads: int = 0
    inquiries: int = 0
    lost_requests: int = 0
    overload_pauses: int = 0


def of_link(link: "ClientLink") -> LinkStatistics:
    """Return the statistics of one link."""
    return LinkStatistics(
        address=link.address,
        node_id=link.node_id if link.is_up else "",
        state=link.state.name.lower(),
        reason=link.reason,
        waiting=len(link.outbox),
        outstanding=link.outstanding,
        silent=link.silent,
        away=link.is_away,
        distance_s=link.distance_s,
    )
