"""Answers of the members of a cluster to control topics."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

import attrs

from cluster.core.failure_detector.members import ObservedState
from cluster.core.messages.operations import FailureDetail
from cluster.core.reserved_keys import database_label
from cluster.errors import ClusterError, InvalidValue
from cluster.net.dial_causes import DialCause, cause_of

ALIVE: Final = "alive"
"""The state of a reachable member, in the answers to `members`."""
_CORE: Final = ("ring_keeper", "peers", "replicator")
ESSENTIAL_ACTORS: Final = {"status": _CORE, "report": _CORE, "members": ("peers",), "stats": ()}
"""The topics that have partial answers, and the actors without which checks cannot use these."""


def has_partial_answer(topic: str, error: ClusterError) -> bool:
    """Whether asking again with `partial=1` avoids this error."""
    return error.detail == FailureDetail.ACTOR_STALLED and topic in ESSENTIAL_ACTORS


async def ask_or_partial(topic: str, ask: Callable[..., Awaitable[Any]]) -> Any:
    """Call `ask`, and again with `partial=1` if the node reports a stalled actor."""
    try:
        return await ask()
    except ClusterError as error:
        if not has_partial_answer(topic, error):
            raise
    return await ask(partial=1)


@attrs.frozen
class SurveyedMember:
    """A member of the cluster, as the first node that answered knows it."""

    id: str
    address: str
    """The address that it advertises to others."""
    is_owner: bool = True
    """Whether it is a ring member; any other node may have been replaced or removed, and is not
    missed."""
    state: str = ""
    """Its state, as that node sees it."""
    target: str = ""
    """A target that is not its address but has led to it; empty: there is none.

    It may lead to another node the next time, as the name of a service does.
    """

    def silence(self, error: str) -> str:
        """Describe a silent member: the error, and whether other nodes see it alive."""
        if self.state == ObservedState.LEFT:
            return "shut down" if self.is_owner else "has left, and owns nothing"
        return f"silent: {error}" + ("; other nodes see it alive" if self.state == ALIVE else "")


@attrs.frozen
class Answer:
    """The answer of one member: a body, or the reason why there is none."""

    member: SurveyedMember
    body: Any
    error: str = ""
    sent_s: float = 0.0
    """Wall clock of this machine when the question was sent, in seconds."""
    took_s: float = 0.0
    detail: int = 0
    """That of the error."""
    cause: DialCause = DialCause.OTHER
    """Why the asker could not connect to the member."""
    partial: Mapping[str, Any] | None = None
    """The answer of a node whose actors did not all respond. If it is usable, it is `body` too."""
    is_refusal: bool = False
    """Whether the error is that the member found the question invalid."""

    @classmethod
    def of(
        cls, member: SurveyedMember, topic: str, body: Any, sent_s: float, took_s: float
    ) -> "Answer":
        """Return the answer for a body, which may be partial."""
        if topic not in ESSENTIAL_ACTORS or not body.get("unanswered"):
            return cls(member, body, sent_s=sent_s, took_s=took_s)
        if missing := [each for each in ESSENTIAL_ACTORS[topic] if each in body["unanswered"]]:
            return cls(member, None, f"no answer from its actor {', '.join(missing)}", partial=body)
        return cls(member, body, sent_s=sent_s, took_s=took_s, partial=body)

    @classmethod
    def failed(cls, member: SurveyedMember, error: ClusterError) -> "Answer":
        """Return the answer for a question that has ended with an error."""
        text = str(error) or type(error).__name__
        failure = cls(member, None, text, detail=error.detail, cause=cause_of(error))
        return attrs.evolve(failure, is_refusal=isinstance(error, InvalidValue))


def holder_of_ordered(statuses: Sequence[Answer]) -> SurveyedMember | None:
    """Return a member that holds or refuses an ordered database; None if these are not used."""
    bodies = ((each.member, each.body or {}) for each in statuses)
    return next((x for x, body in bodies if body.get("ordered_records") or body.get("logs")), None)


def ordered_keys_at(
    node: str, databases: Iterable[Mapping[str, Any]], logs: Iterable[Mapping[str, Any]]
) -> int:
    """Count the keys of the readable ordered databases that a node owns."""
    owned = {each["database"] for each in logs if node in each["owners"]}
    return sum(each.get("keys", 0) for each in databases if each["database"] in owned)


def database_text(row: Mapping[str, Any]) -> str:
    """Describe one of the ordered databases in the answer to `databases`."""
    label = database_label(row["database"])
    if "error" in row:
        problem = "lost data" if row["is_damaged"] else row["error"]
        return f"database {label}: {problem}"
    keys = "1 key" if row["keys"] == 1 else f"{row['keys']} keys"
    return f"database {label}: {keys}, led by {row['leader']}"


def ring_text(ring: Mapping[str, Any], digits: int = 16) -> str:
    """Return epoch and digest of a ring as text."""
    return f"{ring['epoch']}/{ring['digest'][:digits]}" if ring["digest"] else "none yet"


def time_text(wall_ms: int) -> str:
    """Return a wall clock reading as date and time in UTC, rounded down to seconds."""
    return f"{datetime.fromtimestamp(wall_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def span_text(losses: Sequence[Mapping[str, int]]) -> str:
    """Return the span of time that covers the `loss` of each of some nodes, in whole seconds."""
    from_ms = min(each["from_ms"] for each in losses)
    until_ms = max(each["until_ms"] for each in losses)
    until = time_text(until_ms + 999)  # rounds up
    return f"from {time_text(from_ms)} to {until}" if from_ms else f"at any time up to {until}"


def incidents_in(answers: Sequence[Answer]) -> dict[str, Any]:
    """Return the `incidents` of each node's last answer that has them."""
    return {x.member.id: x.body["incidents"] for x in answers if "incidents" in (x.body or ())}
