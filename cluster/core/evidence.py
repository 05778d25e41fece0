"""The evidence for a decision: a reason, and the observations behind it in named fields.

A reason's name in lowercase is its code. Traces store the codes and the field names, and `--json`
prints them, so never rename either. The sentences can be reworded freely. Each continues the phrase
of a decision. Evidence never contains keys or values.
"""

import enum

import attrs

type Field = bool | int | float | str | tuple[str, ...] | None


class Reason(enum.Enum):
    """Why an actor made a decision, as a sentence that names its fields."""

    # The failure detector
    PROBE_FAILED = "no answer to a direct probe in {timeout_ms} ms, nor through {helpers}"
    LINK_DOWN = "no connection to it, and no answer through {helpers}"
    HELPERS_SILENT = "no answer in {waited_ms} ms from it, or from {helpers} (asked to probe it)"
    NO_HELPERS = "no answer in {waited_ms} ms, and no other node can be asked to probe it"
    REACHED_INDIRECTLY = "no direct answer in {waited_ms} ms, but {helpers} reached it"
    ACCUSED = "{accusers} could not reach it, and it has not refuted that"
    NOT_REFUTED = "it did not refute the suspicion of {accusers} within {waited_ms} ms"
    REPORTED = "reported by {sender}"
    ANSWERED = "it answered a probe in {took_ms} ms"
    REFUTED = "it refuted a suspicion (number {refutations} since its start)"
    STARTED = "it has a new boot id"
    NO_FAREWELL = "its boot id has changed, and it had not announced a shutdown"
    PEERS_LATE = "{late} answered late or not at all"
    PEERS_PROMPT = "no majority of its {running} running peers is late any more"
    # Hints
    UNREACHABLE = "it is unreachable"
    UNACKNOWLEDGED = "it is reachable, but did not acknowledge the write"
    AWAITS_RETURN = "it is unreachable, and gets them if it returns within {ttl_s} s"
    NOT_OWNER = "this node does not own the keys, but {keepers} do"
    REACHABLE = "it is reachable, and {left} hints are left"
    DELIVERY_FAILED = "the last batch failed ({failure}), and {left} hints are left"
    HINT_LIMIT = "the limit of {limit} is reached"
    HINTS_EXPIRED = "they are older than {ttl_s} s"
    OWNERS_CHANGED = "the owners have changed in ring {epoch}"
    NO_KEEPER = "this node does not own the keys, and reaches no owner to keep the hints"
    HINTS_REFUSED = "it refused the records as invalid or too old"
    RECORDS_GONE = "this node no longer has the records"
    MAILBOX_FULL = "they did not fit into the mailbox"
    ACTOR_CRASHED = "the hint queue lost them in a crash"
    # Comparisons
    HINTS_LOST = "hints for it were dropped"
    NO_HINTS = "it missed writes, and hints are disabled"
    UNCERTAIN_WRITES = "writes ended with an unknown outcome"
    MARKED = "compared because {marked} partitions were marked"
    SYNC_REQUESTED = "compared on request"
    IN_DOUBT = "compared after it was unreachable or differed"
    KEYS_DIFFERED = "{divergent} keys differed in the last comparison"
    FAILED = "{message}"
    # Pulls and recovery
    RECOVERING = "it owns them in ring {epoch}, and its replicas may lack writes"
    GAINED = "it gains them in ring {epoch}"
    OWNERS_CHANGE = "their owners change in ring {epoch}"
    SOURCE = "a source of the wanted partitions in ring {epoch}"
    PULLED = "{partitions} partitions pulled or checked in {took_ms} ms, with {records} records"
    ENOUGH_SOURCES = "enough of their owners in ring {epoch} have sent them"
    TOO_FEW_SOURCES = "too few of their owners in ring {epoch} still had a complete replica"
    OWNER_ABSENT = "it was still absent {waited_s} s after a majority of the owners restarted"
    OLDER_CLUSTER = "it bootstrapped a cluster of its own before it found ring {epoch}"
    STRAYS_PROVEN = "the other members have confirmed that their cluster is older than this boot"
    SUPERSEDED = "it continued without this node's last writes in {partitions} partitions"
    OTHERS_HAVE_ROOM = "the other owners have more memory than its {limit_bytes} bytes"
    # Ordered databases
    LEADER_LATE = "{leader} answers in {leader_ms} ms, and the other owners in {others_ms} ms"
    LEADER_SILENT = "{leader} has not answered {copies} copies of a batch"
    ONLY_SENDER = "all recent commands came from {successor}"
    LEADER_UNSUITED = "it is no owner, or has too little memory"
    LEADER_STOPS = "it is shutting down"
    # Memory
    MEMORY_FULL = "records take {held_bytes} bytes, and the limit is {limit_bytes}"
    LITTLE_FREE = "{free_bytes} of {limit_bytes} bytes are free"
    PROCESS_SIZE = "the process takes {resident_bytes} bytes for a --memory-max of {limit_bytes}"
    # The ring
    BOOTSTRAPPED = "bootstrapped"
    SAVED = "loaded from disk"
    VOTED = "proposed, and accepted by {voters}"
    CANCELLED = "the change is cancelled, as {cause}"
    RECEIVED = "received from {sender}"
    NEW_ADDRESS = "{sender} has a new address"
    VOIDED = "ring {epoch} excludes it after a long absence"
    RETURNED = "it has returned to ring {epoch}"

    def given(self, **fields: Field) -> Evidence:
        """Return this reason with its observations, which may exceed those in the sentence."""
        return Evidence(self, frozendict(fields))


@attrs.frozen
class Evidence:
    """A reason and its observations."""

    reason: Reason
    fields: frozendict[str, Field]

    @property
    def text(self) -> str:
        """The sentence for people."""
        return self.reason.value.format_map({name: _text(x) for name, x in self.fields.items()})


def _text(field: Field) -> str:
    if isinstance(field, tuple):
        return ",".join(field)
    return f"{field:,.10g}" if isinstance(field, int | float) else str(field)


def ms(seconds: float) -> int:
    """Convert seconds to whole milliseconds."""
    return round(seconds * 1000)
