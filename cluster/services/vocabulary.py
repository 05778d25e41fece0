"""The table of all decisions, problems and waits that a node traces.

A member's name in lowercase is its code. Traces store it and `--json` prints it, so never rename a
member. Phrases can be reworded freely. Their subject is the node or its actor, and their object the
peers: n1 "keeps hints for" n3.
"""

import enum
from typing import Final

from actors.calls import Cause, Term, Vocabulary
from cluster.core.storage.record import LOCK_SUFFIX


class _Code(enum.Enum):
    @property
    def code(self) -> str:
        """The code in the trace."""
        return self.name.lower()


def _of_ring(phrase: str) -> Term:
    return Term(f"adopts ring {{}}{phrase}", kind="adopts_ring")


class Decision(_Code):
    """Something that a node did or concluded at one moment."""

    STARTS = Term("starts")
    MUST_EXIT = Term("must exit: {}")
    # Links and members
    CANNOT_REACH = Term("cannot reach")
    REACHES = Term("reaches", ends=["cannot_reach"])
    CANNOT_LOOK_UP = Term("cannot look up")
    FAILS_THE_HANDSHAKE_WITH = Term("fails the handshake with")
    COMPLETES_THE_HANDSHAKE_WITH = Term(
        "completes the handshake with", ends=["fails_the_handshake_with"]
    )
    MEETS_AN_UNFORESEEN_ERROR_IN_DIALLING = Term("meets an unforeseen error in dialling")
    NEEDS_OTHER_NODES_TO_REACH = Term("needs other nodes to reach")
    SUSPECTS = Term("suspects")
    DECLARES_DEAD = Term("declares dead", hides_calls=True)
    DECLARES_ALIVE = Term(
        "declares alive", ends=["needs_other_nodes_to_reach", "suspects", "declares_dead"]
    )
    NOTES_THE_CLEAN_SHUTDOWN_OF = Term("notes the clean shutdown of")
    NOTES_AN_UNCLEAN_RESTART_OF = Term("notes an unclean restart of", hides_calls=True)
    # Clients
    REDIRECTS_CLIENTS = Term("redirects clients, as its peers answer late")
    STOPS_REDIRECTING_CLIENTS = Term("stops redirecting clients", ends=["redirects_clients"])
    HEARS_THAT_CLIENTS_CANNOT_REACH = Term("hears that clients cannot reach {} from")
    # Clients also complain briefly about a healthy node that waits for a failed one.
    HEARS_THAT_CLIENTS_REACH = Term(
        "hears that clients reach {} again from",
        ends=["hears_that_clients_cannot_reach"],
        blip_s=2.0,
    )
    HEARS_OF_FURTHER_CLIENTS_THAT_LOSE_OR_REGAIN = Term(
        "hears of further clients that lose or regain"
    )
    LEAVES_OUT_FAILED_CALLS = Term("leaves out failed calls, as there are too many")
    REFUSES_MANY_CONNECTIONS = Term("refuses many connections", hides_calls=True)
    # The ring
    ADOPTS_RING = _of_ring(" of")
    BEGINS_TO_ADD = _of_ring(", a change that adds")
    BEGINS_TO_REMOVE = _of_ring(", a change that removes")
    BEGINS_TO_VOID = _of_ring(", a change that voids the copies of")
    BEGINS_TO_REINSTATE = _of_ring(", a change that gives copies back to")
    BEGINS_TO_REWEIGH = _of_ring(", a change that moves copies among")
    REFUSES_THE_CONFLICTING_RING_OF = Term("refuses the conflicting ring of")
    NO_LONGER_COUNTS_ON_THE_MEMORY_OR_DISK_OF = Term("no longer counts on the memory or disk of")
    COUNTS_AGAIN_ON = Term("counts again on")
    LEADS_DATABASE = Term("leads database {}", is_exclusive=True)
    STOPS_LEADING_DATABASE = Term("stops leading database {}", is_exclusive=True)
    COUNTS_AS_IN_SYNC = Term("commits database {} together with")
    COPIES_DATABASE = Term("copies database {} to")
    MAY_HAVE_LOST_COMMITS = Term("may have lost the last commits of database {}")
    HAS_LOST_DATABASE = Term("finds no owner with the rows of database {}")
    CONVERTS_DATABASE = Term("converts the pages of database {} to a log")
    # Transfers and recovery
    BEGINS_TO_PULL_PARTITIONS = Term("begins to pull partitions")
    REFUSES_TO_PULL_PARTITIONS = Term("refuses to pull partitions (--no-rebalance)")
    PULLS_RECORDS_FROM = Term("pulls records from")
    CANNOT_MERGE_PAGES_OF = Term("cannot merge pages of")
    HAS_ALL_ITS_PARTITIONS = Term("has all its partitions")
    ACCEPTS_PULLED_PARTITIONS_AS_COMPLETE = Term("accepts pulled partitions as complete")
    MAY_HAVE_LOST_WRITES_IN_PARTITIONS = Term("may have lost writes in partitions")
    DROPS_PARTITIONS_THAT_IT_NO_LONGER_OWNS = Term("drops partitions that it no longer owns")
    GOES_ON_WITHOUT_THE_DISK_OF = Term("goes on without the disk of")
    SETS_ASIDE_POSSIBLE_STRAY_WRITES = Term("sets aside possible stray writes")
    PASSES_ON_STRAY_WRITES = Term("passes on stray writes")
    DISCARDS_COPIES_IN_FAVOUR_OF_THOSE_OF = Term("discards copies in favour of those of")
    DISCARDS_COPIES_THAT_DO_NOT_FIT_INTO_ITS_MEMORY = Term(
        "discards copies that do not fit into its memory"
    )
    # Hints and comparisons
    ASKS_FOR_A_HINT_FOR = Term("asks for a hint for")
    GIVES_UP_WRITING_TO = Term("gives up writing to")
    KEEPS_HINTS_FOR = Term("keeps hints for")
    PASSES_TO_OTHER_OWNERS_THE_HINTS_FOR = Term("passes to other owners the hints for")
    REPLAYS_HINTS_TO = Term("replays hints to")
    FAILS_TO_DELIVER_BATCHES_OF_HINTS_TO = Term("fails to deliver batches of hints to")
    DROPS_HINTS = Term("drops hints ({})", "for")
    MARKS_PARTITIONS_TO_COMPARE_WITH = Term("marks partitions to compare with")
    FINDS_PARTITIONS_EQUAL_TO_THOSE_OF = Term("finds partitions equal to those of")
    PULLS_NEWER_RECORDS_FROM = Term("pulls newer records from")
    PUSHES_NEWER_RECORDS_TO = Term("pushes newer records to")
    ENDS_COMPARISONS_EARLY = Term("ends comparisons early ({}) with")
    # Memory and disk
    FINDS_ITS_MEMORY_RUNNING_OUT = Term("finds its memory running out")
    HOLDS_FEWER_RECORDS = Term("holds fewer records, as its process is too large")
    EVICTS_RECORDS = Term("evicts records, as its memory is full")
    REFUSES_WRITES = Term("refuses writes, as its memory is full")
    FINDS_ITS_DISK_FULL = Term("finds its disk full")
    FINDS_ITS_DISK_FAILING = Term("finds its disk failing")
    SAVES_TO_ITS_DISK_AGAIN = Term(
        "saves to its disk again", ends=["finds_its_disk_failing", "finds_its_disk_full"]
    )


class ProblemCode(_Code):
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

OWN_REQUEST: Final = "internal"
"""Replaces the operation in the end record of a request that the node made for itself."""

VOCABULARY: Final = Vocabulary(
    {each.code: each.value for each in (*Decision, *ProblemCode)} | _WAITS | _OBJECTIONS,
    entry_actors=["front_door", "replicator"],
    peer_actors=["peers"],
    requests=["ClientRequest"],
    own_requests=[OWN_REQUEST],
    direct_requests=["DirectRead", "DirectWrite"],
    hedged_requests=["Read"],
    idle_waits=["blocked"],
    contention_waits=["contention"],
    resource_waits=["disk", "journal"],
    objections=_OBJECTIONS,
    refusals=["unavailable"],
    bulk_deletes=["clear"],
    lock_suffixes=[LOCK_SUFFIX.decode()],
    omissions=[Decision.LEAVES_OUT_FAILED_CALLS.code],
)
