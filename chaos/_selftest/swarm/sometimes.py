"""Rare paths that a batch of runs should take at least once.

A simulation that never restamps a write proves nothing about restamping. Each entry names a counter
of the nodes, a rare branch of the rules (`Rare`), or a buggify site. One that stays at zero is
reported by name: either the faults are too mild, or the path no longer exists.

Left out are paths that no plan can reach:

* Stamps that are refused for being too far ahead (`stamps_skewed`, `replica_refused_skewed`). Nodes
  use the clock that most members agree on, so none of them creates such a stamp. Only foreign
  senders do, and `tests/core/replicator/requests` plays them.
* Evictions of keys that are checked. Evictions that a node makes just before it ends,
  or while it is unreachable, stay unknown, and no checker could tell them from a loss. So plans
  that evict check only state; the scenarios `memory_full` and `restarts_when_full` check the rest.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from chaos._selftest.swarm.draw import SITES
from cluster.core.rare_branches import Rare

RARE_PATHS: Final[Mapping[str, str]] = {
    "restamps": "a write is done again above a higher stamp",
    "writes_asked_first": "a write asks a quorum before it gets its stamp",
    "write_backs": "a read brings the newest value to a majority before it answers",
    "read_repairs": "a read brings the newest value to owners that are behind",
    "resends": "what was not answered is sent again",
    "requests_repeated": "a repeat of a client is answered from memory",
    "requests_unavailable": "a quorum is known to be out of reach",
    "requests_timed_out": "a quorum is not reached in time",
    "requests_overloaded": "a node refuses for having too much to do",
    "requests_expired": "a request arrives after its deadline",
    "answers_late": "an answer comes after the end of its round",
    "answers_refused": "a replica refuses",
    "clock_refused": "a clock is too far ahead to be believed",
    "replica_expired": "a message between nodes comes too late to be worked on",
    "replica_records_behind": "a write meets a newer one",
    "writes_held": "an owner gets a write later, together with others",
    "rounds_let_go": "a write is done while an owner stays behind",
    "register_successors": "who wrote a register last writes it again without asking",
    "register_accepts_late": "an owner gets what the others have accepted before",
    "register_prepares": "a proposer asks for promises",
    "register_duels": "proposers stand in each other's way",
    "hypercache_dist_requests_shed_total": "a request is refused after a wait of half its time",
    "hypercache_dist_repair_keys_total": "comparing copies finds an owner behind, and repairs it",
    "hypercache_dist_repair_cut_off_total": "a comparison of copies is cut off",
    "hypercache_dist_repair_marked_total": "a missing write brings a comparison forward",
    "hypercache_dist_members_voided_total": "the ring goes on without the copies of a member",
    "hypercache_dist_hints_replayed_total": "a node gets what it missed",
    "hypercache_dist_hints_dropped_total": "a hint is too many or too old",
    "hypercache_dist_copies_dropped_total": "the ring changes, and a node drops what others own",
    "hypercache_dist_transfer_throttled_total": "copies move slower, for clients or by option",
    "hypercache_dist_resp_transactions_total": "a Redis client executes a transaction",
    "hypercache_dist_resp_own_reads_total": "a Redis client wants to read the copy of its node",
    "hypercache_dist_resp_slow_requests_total": "a slow key holds up several Redis clients",
    "hypercache_dist_ordered_takeovers_total": "a node becomes the leader of an ordered database",
    "hypercache_dist_ordered_repeats_total": "a leader answers a batch that was executed before",
    "hypercache_dist_ordered_large_answers_total": "a large answer travels ahead of its commit",
    "hypercache_dist_ordered_refused_full_total": "an ordered database has no room",
    "hypercache_dist_ordered_events_total": "a leader sends keyspace events",
    "hypercache_dist_resp_event_subscribers_cut_off_total": "keyspace events may be missing",
}
"""Counters, with what has happened if they are above 0."""


def never_taken(
    counters: Mapping[str, float], *, sites: Iterable[str] = sorted(SITES)
) -> list[str]:
    """Return the rare paths that no run took, by the sums of their counters."""
    missed = [f"{name}: {text}" for name, text in RARE_PATHS.items() if not counters.get(name)]
    branches = {f"branch {each.name}": each.value for each in Rare}
    missed += [f"{name}: {text}" for name, text in branches.items() if not counters.get(name)]
    quiet = [f"site {site}" for site in sites if not counters.get(f"site {site}")]
    return missed + [f"{site}: it misbehaves" for site in quiet]
