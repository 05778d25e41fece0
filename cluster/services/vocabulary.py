"""The table of all decisions, problems and waits that a node traces.

Traces store the codes and `--json` prints them, so never change one. A problem's code is its name
in lowercase. Phrases can be reworded freely. Their subject is the node or its actor, and their
object the peers: n1 "keeps hints for" n3.
"""

import enum
from typing import Final

from actors.calls import Cause, Term, Vocabulary
from cluster.core.reserved_keys import NAME_PREFIXES, SHOWN_PREFIXES
from cluster.core.storage.record import LOCK_SUFFIX
from cluster.core.telemetry.calls import BEHIND_COMMIT


class _NamedCode(enum.Enum):
    def __init__(self, term: Term) -> None:
        self.code: Final = self.name.lower()
        self.term: Final = term


def _of_ring(phrase: str) -> Term:
    return Term(f"adopts ring {{}}{phrase}", kind="adopts_ring")


class Decision(enum.Enum):
    """Something that a node did or concluded at one moment, as its stored code and its term."""

    def __init__(self, code: str, term: Term) -> None:
        self.code: Final = code
        self.term: Final = term

    STARTS = "starts", Term("starts")
    MUST_EXIT = "must_exit", Term("must exit: {}")
    # Links and members
    CANNOT_REACH = "cannot_reach", Term("cannot reach")
    REACHES = "reaches", Term("reaches", ends=["cannot_reach"])
    LOOKUP_FAILED = "cannot_look_up", Term("cannot look up")
    HANDSHAKE_FAILED = "fails_the_handshake_with", Term("fails the handshake with")
    HANDSHAKE_DONE = (
        "completes_the_handshake_with",
        Term("completes the handshake with", ends=["fails_the_handshake_with"]),
    )
    DIAL_ERROR = (
        "meets_an_unforeseen_error_in_dialling",
        Term("meets an unforeseen error in dialling"),
    )
    PEER_INDIRECT = "needs_other_nodes_to_reach", Term("needs other nodes to reach")
    PEER_SUSPECT = "suspects", Term("suspects")
    PEER_DEAD = "declares_dead", Term("declares dead", hides_calls=True)
    PEER_ALIVE = (
        "declares_alive",
        Term("declares alive", ends=["needs_other_nodes_to_reach", "suspects", "declares_dead"]),
    )
    PEER_STOPPED = "notes_the_clean_shutdown_of", Term("notes the clean shutdown of")
    PEER_RESTARTED = (
        "notes_an_unclean_restart_of",
        Term("notes an unclean restart of", hides_calls=True),
    )
    # Clients
    REDIRECT_STARTED = "redirects_clients", Term("redirects clients, as its peers answer late")
    REDIRECT_ENDED = (
        "stops_redirecting_clients",
        Term("stops redirecting clients", ends=["redirects_clients"]),
    )
    CLIENTS_CUT_OFF = (
        "hears_that_clients_cannot_reach",
        Term("hears that clients cannot reach {} from"),
    )
    # Clients also complain briefly about a healthy node that waits for a failed one.
    CLIENTS_BACK = (
        "hears_that_clients_reach",
        Term(
            "hears that clients reach {} again from",
            ends=["hears_that_clients_cannot_reach"],
            blip_s=2.0,
        ),
    )
    MORE_CLIENT_REPORTS = (
        "hears_of_further_clients_that_lose_or_regain",
        Term("hears of further clients that lose or regain"),
    )
    CALLS_OMITTED = (
        "leaves_out_failed_calls",
        Term("leaves out failed calls, as there are too many"),
    )
    FLUSHES = "flushes", Term("deletes keys for {}")
    CONNECTIONS_REFUSED = (
        "refuses_many_connections",
        Term("refuses many connections", hides_calls=True),
    )
    # The ring
    RING_ADOPTED = "adopts_ring", _of_ring(" of")
    RING_ADDS = "begins_to_add", _of_ring(", a change that adds")
    RING_REMOVES = "begins_to_remove", _of_ring(", a change that removes")
    RING_VOIDS = "begins_to_void", _of_ring(", a change that voids the copies of")
    RING_REINSTATES = "begins_to_reinstate", _of_ring(", a change that gives copies back to")
    RING_REWEIGHS = "begins_to_reweigh", _of_ring(", a change that moves copies among")
    RING_CONFLICT = "refuses_the_conflicting_ring_of", Term("refuses the conflicting ring of")
    MEMBER_VOID = (
        "no_longer_counts_on_the_memory_or_disk_of",
        Term("no longer counts on the memory or disk of"),
    )
    MEMBER_REINSTATED = "counts_again_on", Term("counts again on")
    LEADS_DATABASE = "leads_database", Term("leads database {}", is_exclusive=True)
    STOPS_LEADING_DATABASE = (
        "stops_leading_database",
        Term("stops leading database {}", is_exclusive=True),
    )
    SEEKS_LEADER = "seeks_leader", Term("seeks another leader for database {}")
    COUNTS_AS_IN_SYNC = "counts_as_in_sync", Term("commits database {} together with")
    COPIES_DATABASE = "copies_database", Term("copies database {} to")
    MAY_HAVE_LOST_COMMITS = (
        "may_have_lost_commits",
        Term("may have lost the last commits of database {}"),
    )
    HAS_LOST_DATABASE = "has_lost_database", Term("finds no owner with the rows of database {}")
    CONVERTS_DATABASE = "converts_database", Term("converts the pages of database {} to a log")
    HALTS_DATABASE = "halts_database", Term("stops database {} after a failed assertion")
    FINDS_DIFFERENT_ROWS = (
        "finds_different_rows",
        Term("finds different rows of database {}", "on"),
    )
    # Transfers and recovery
    PULL_STARTED = "begins_to_pull_partitions", Term("begins to pull partitions")
    CHECK_STARTED = "begins_to_check_partitions", Term("begins to check partitions that it keeps")
    PULL_REFUSED = "refuses_to_pull_partitions", Term("refuses to pull partitions (--no-rebalance)")
    RECORDS_PULLED = "pulls_records_from", Term("pulls records from")
    MERGE_FAILED = "cannot_merge_pages_of", Term("cannot merge pages of")
    PULL_FINISHED = "has_all_its_partitions", Term("has all its partitions")
    PULL_ACCEPTED = (
        "accepts_pulled_partitions_as_complete",
        Term("accepts pulled partitions as complete"),
    )
    POSSIBLE_LOSS = "may_have_lost_writes_in_partitions", Term("may have lost writes in partitions")
    PARTITIONS_DROPPED = (
        "drops_partitions_that_it_no_longer_owns",
        Term("drops partitions that it no longer owns"),
    )
    DISK_SKIPPED = "goes_on_without_the_disk_of", Term("goes on without the disk of")
    STRAYS_KEPT = "sets_aside_possible_stray_writes", Term("sets aside possible stray writes")
    STRAYS_FORWARDED = "passes_on_stray_writes", Term("passes on stray writes")
    COPIES_SUPERSEDED = (
        "discards_copies_in_favour_of_those_of",
        Term("discards copies in favour of those of"),
    )
    COPIES_TOO_LARGE = (
        "discards_copies_that_do_not_fit_into_its_memory",
        Term("discards copies that do not fit into its memory"),
    )
    # Hints and comparisons
    HINT_REQUESTED = "asks_for_a_hint_for", Term("asks for a hint for")
    WRITE_ABANDONED = "gives_up_writing_to", Term("gives up writing to")
    HINTS_KEPT = "keeps_hints_for", Term("keeps hints for")
    HINTS_FORWARDED = (
        "passes_to_other_owners_the_hints_for",
        Term("passes to other owners the hints for"),
    )
    HINTS_REPLAYED = "replays_hints_to", Term("replays hints to")
    REPLAY_FAILED = (
        "fails_to_deliver_batches_of_hints_to",
        Term("fails to deliver batches of hints to"),
    )
    HINTS_DROPPED = "drops_hints", Term("drops hints ({})", "for")
    SYNC_MARKED = "marks_partitions_to_compare_with", Term("marks partitions to compare with")
    SYNC_EQUAL = "finds_partitions_equal_to_those_of", Term("finds partitions equal to those of")
    SYNC_PULLED = "pulls_newer_records_from", Term("pulls newer records from")
    SYNC_PUSHED = "pushes_newer_records_to", Term("pushes newer records to")
    SYNC_ABORTED = "ends_comparisons_early", Term("ends comparisons early ({}) with")
    # Memory and disk
    MEMORY_LOW = "finds_its_memory_running_out", Term("finds its memory running out")
    LIMIT_LOWERED = "holds_fewer_records", Term("holds fewer records, as its process is too large")
    RECORDS_EVICTED = "evicts_records", Term("evicts records, as its memory is full")
    WRITES_REFUSED = "refuses_writes", Term("refuses writes, as its memory is full")
    DISK_FULL = "finds_its_disk_full", Term("finds its disk full")
    DISK_FAILING = "finds_its_disk_failing", Term("finds its disk failing")
    DISK_RECOVERED = (
        "saves_to_its_disk_again",
        Term("saves to its disk again", ends=["finds_its_disk_failing", "finds_its_disk_full"]),
    )


class ProblemCode(_NamedCode):
    """A condition that a node records again and again while it lasts."""

    ACTOR_STUCK = Term("is stuck", hides_calls=True)
    ACTOR_SLOW = Term("is slow")
    QUORUM_LOST = Term("lacks a quorum")
    REQUESTS_FAIL = Term("sees requests fail")
    LATE_PROBES = Term("gets late answers", "from")
    LONG_ROUND_TRIP = Term("has long round trips", "with")
    LOW_BANDWIDTH = Term("has too little bandwidth", "with")
    SHORT_OF_CPU = Term("is short of CPU time")
    OFTEN_STALLS = Term("often stalls")
    OVERLOADED = Term("refuses requests")
    LONG_SCRIPT = Term("runs a long script")
    LONG_COMMAND = Term("runs a long command")
    STALLED_QUEUE = Term("has a queue that nobody takes from")
    FLUSHED_QUEUE = Term("loses queues to a flush")
    NO_LUA = Term("refuses scripts")
    WRONG_CLOCK = Term("has a wrong clock")
    PLUGIN_FAILS = Term("has a failing plug-in")
    CONTAINER_FULL = Term("is near its memory limit")
    CONNECTIONS_FULL = Term("is near its connection limit", hides_calls=True)
    CANNOT_ACCEPT = Term("cannot accept connections", hides_calls=True)
    LARGE_WRITES = Term("is flooded with large values")
    SLOW_DISK = Term("has a slow disk")
    DISK_BEHIND = Term("is not saving to its disk")
    HINTS_STUCK = Term("cannot deliver hints")
    NOT_COMPARED = Term("does not compare its replicas")
    CERTIFICATE_EXPIRES = Term("needs a new certificate")
    OPTIONS_DIFFER = Term("has different options", "from")
    EVENT_OPTIONS_DIFFER = Term("has different event options", "from", kind="options_differ")
    RELEASES_DIFFER = Term("runs a different release", "from")
    REDIS_WRONG_DATABASE = Term("refuses Redis commands")
    REDIS_NO_SUCH_DATABASE = Term("refuses Redis commands")
    REDIS_TOO_LARGE = Term("refuses Redis commands")
    REDIS_UNKNOWN = Term("refuses Redis commands")
    REDIS_CLIENT_LEFT = Term("refuses Redis commands")
    REDIS_UNSUPPORTED = Term("refuses Redis commands")
    CLIENT_LOGIN = Term("refuses logins")
    CLIENT_PERMISSION = Term("refuses calls for lack of permission")
    CLIENT_CONNECTION = Term("refuses connections")
    CLIENT_DISCONNECT = Term("disconnects clients")
    CLIENT_CONTENTION = Term("sees calls fail because of contention")
    CLIENT_CALL = Term("sees calls fail")
    INJECTED_FAULT = Term("has an injected fault: {}")


_WAITS: Final = {
    "disk": Term("the disk of {}", cause=Cause.DISK),
    "journal": Term("the journal of {} (not its disk)"),
    "contention": Term("other changes of the same key (contention)"),
    "backoff": Term("the next attempt (backoff)"),
    "blocked": Term("an element (a blocking pop)"),
    "loader": Term("the loader"),
    "setup": Term("the client's own setup (connecting or importing)", cause=Cause.CONNECTING),
    "a connection": Term("a connection", cause=Cause.CONNECTING, is_indirect=True),
}
"""Clients report these codes too. Any other wait is shown as it was recorded."""
_OBJECTIONS: Final = {
    "refused": Term("refused"),
    "newer": Term("has a newer record"),
    "expired": Term("not answered: too late, or the replica is not ready"),
}

_ROUTINE: Final = (
    Decision.HINT_REQUESTED, Decision.HINTS_KEPT, Decision.HINTS_FORWARDED, Decision.HINTS_REPLAYED,
    Decision.SYNC_MARKED, Decision.SYNC_EQUAL, Decision.SYNC_PULLED, Decision.SYNC_PUSHED,
    Decision.PULL_STARTED, Decision.CHECK_STARTED, Decision.RECORDS_PULLED, Decision.PULL_FINISHED,
    Decision.PULL_ACCEPTED, Decision.PARTITIONS_DROPPED,
)  # fmt: skip
"""Hints, comparisons and transfers that go as planned."""

OWN_REQUEST: Final = "internal"
"""Replaces the operation in the end record of a request that the node made for itself."""

VOCABULARY: Final = Vocabulary(
    {each.code: each.term for each in (*Decision, *ProblemCode)} | _WAITS | _OBJECTIONS,
    entry_actors=["front_door", "replicator"],
    peer_actors=["peers"],
    requests=["ClientRequest"],
    own_requests=[OWN_REQUEST],
    direct_requests=["DirectRead", "DirectWrite"],
    hedged_requests=["Read"],
    idle_waits=["blocked"],
    contention_waits=["contention"],
    queue_waits=[BEHIND_COMMIT],
    resource_waits=["disk", "journal"],
    objections=_OBJECTIONS,
    refusals=["unavailable"],
    bulk_deletes=["clear"],
    lock_suffixes=[LOCK_SUFFIX.decode()],
    key_prefixes=map(bytes.decode, NAME_PREFIXES.values()),
    key_aliases=map(bytes.decode, SHOWN_PREFIXES.values()),
    omissions=[Decision.CALLS_OMITTED.code],
    routine=[each.code for each in _ROUTINE],
)
