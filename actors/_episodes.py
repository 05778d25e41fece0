"""Converts the trace records that belong in the story to episodes, which have named fields."""

import json
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, Final

import attrs

from actors._fields import (
    ACTOR,
    AT,
    BYTES,
    INCARNATION,
    KIND,
    OUTCOME,
    QUEUE_LEN,
    TOOK,
    TYPE,
    WAITED,
    Record,
)
from actors._old_phrases import code_and_subject
from actors._vocabulary import Vocabulary

STALL: Final = "stands_still"
_INTERNAL: Final = frozenset({"origin", "code", "subject", "shares"})
EVIDENCE_MAX: Final = 100
REASONS_SHOWN: Final = 3
NAMES_MAX: Final = 5


@attrs.frozen(kw_only=True)
class Episode:
    """An event in the story, or several that share a line.

    Attributes:
        nodes: In the order in which they first made the decision.
        what: The phrase for people. Nothing may depend on it.
        kind: The code for programs. Related codes may share one.
        times: How often a flapping problem occurred. The last time began at `last_since_s`.
        origin: The kind of its trace record.
        subject: The variable part of the phrase, such as a number.
        evidence: The latest for each node, peers and reason. Each entry has these three, a `text`
            for people, and the reason's own fields.
        shares: Each node's part of `amount`, if there are several nodes.
    """

    since_s: float
    until_s: float
    nodes: list[str]
    actor: str
    what: str
    peers: list[str] = attrs.field(factory=list)
    amount: int = 0
    kind: str
    detail: str = ""
    times: int = 1
    last_since_s: float | None = None
    origin: str
    code: str = attrs.field(default=attrs.Factory(lambda self: self.kind, takes_self=True))
    subject: str = ""
    evidence: list[dict[str, Any]] = attrs.field(factory=list)
    shares: dict[str, int] = attrs.field(factory=dict)

    @property
    def why(self) -> str:
        """The first evidence for each reason, with where it applies unless that is everywhere."""
        first = {each["reason"]: each["text"] for each in reversed(self.evidence)}
        reasons = dict.fromkeys(each["reason"] for each in self.evidence)
        return "; ".join(self._qualified(first[each]) for each in [*reasons][:REASONS_SHOWN])

    def _qualified(self, text: str) -> str:
        alike = [each for each in self.evidence if each["text"] == text]
        if len(alike) == EVIDENCE_MAX:
            return text
        nodes = list(dict.fromkeys(each["node"] for each in alike))
        peers = list(dict.fromkeys(peer for each in alike for peer in each["peers"]))
        where = [f"at {names_text(nodes)}"] if len(nodes) < len(self.nodes) else []
        where += [f"for {names_text(peers)}"] if len(peers) < len(self.peers) else []
        return f"{text} ({', '.join(where)})" if where else text

    def evidence_with(self, later: "Episode") -> list[dict[str, Any]]:
        """Return the evidence of a line that also includes a later episode."""
        both = (*self.evidence, *later.evidence)
        return [*{(x["node"], x["reason"], *x["peers"]): x for x in both}.values()][:EVIDENCE_MAX]

    def shifted(self, by_s: float) -> "Episode":
        """Return the episode on another clock."""
        last_s = None if self.last_since_s is None else self.last_since_s + by_s
        since_s, until_s = self.since_s + by_s, self.until_s + by_s
        return attrs.evolve(self, since_s=since_s, until_s=until_s, last_since_s=last_s)

    def as_row(self) -> dict[str, Any]:
        """Return the fields that `--json` prints."""
        row = attrs.asdict(self, filter=lambda field, _: field.name not in _INTERNAL)
        return row | {"why": self.why}


def names_text(names: list[str], separator: str = ",") -> str:
    """List the first few names."""
    text = separator.join(names[:NAMES_MAX])
    return text if len(names) <= NAMES_MAX else f"{text} and {len(names) - NAMES_MAX} more"


def story_outcome(
    peers: Iterable[str] = (),
    subject: str = "",
    detail: str = "",
    evidence: Mapping[str, Any] | None = None,
) -> str:
    """Return the `outcome` of a decision or problem whose `type` is a code of the vocabulary.

    `evidence` has a code as its `reason`, a sentence as its `text`, and any other JSON fields.
    """
    named = [each for each in peers if each]
    fields = {"peers": named, "subject": subject, "detail": detail, "evidence": evidence}
    return json.dumps({name: value for name, value in fields.items() if value})


def episode_of(node: str, record: Record, vocabulary: Vocabulary) -> Episode:
    """Convert a decision, problem, fault, crash, restart or stall."""
    origin = record[KIND]
    if origin == "fault":
        return _of_fault(record)
    actor = record[ACTOR].removeprefix(f"/{node}").removeprefix("/")
    episode = partial(Episode, nodes=[node], actor=actor, origin=origin)
    instant = partial(episode, since_s=record[AT], until_s=record[AT], amount=1)
    if origin == "fail":
        return instant(kind="actor_crashed", what="crashes", detail=record[OUTCOME])
    if origin == "restart":
        return instant(kind="restarts_this_actor", what="restarts this actor")
    until_s = record[AT] - record[WAITED]
    since_s = until_s - record[TOOK]
    if origin == "note":
        return episode(since_s=since_s, until_s=until_s, kind=STALL, what="stands still")
    fields = _named_fields(node, record, vocabulary) or _old_fields(record, since_s)
    return episode(since_s=since_s, until_s=until_s, amount=record[BYTES], **fields)


def _named_fields(node: str, record: Record, vocabulary: Vocabulary) -> dict[str, Any] | None:
    """Decode a record that has a code and a `story_outcome`; None if it has not."""
    try:
        fields = {"peers": [], "subject": "", "detail": ""} | json.loads(record[OUTCOME])
        peers = list(map(str, fields["peers"]))
        evidence = [
            x | {"node": node, "peers": peers, "reason": str(x["reason"]), "text": str(x["text"])}
            for x in filter(None, [fields.get("evidence")])
        ]
    except ValueError, TypeError, KeyError, RecursionError:
        return None
    code, subject = record[TYPE], str(fields["subject"])
    term = vocabulary.term(code)
    return {
        "code": code,
        "kind": term.kind or code,
        "what": term.text(subject, has_peers=bool(peers)),
        "subject": subject,
        "peers": peers,
        "detail": str(fields["detail"]),
        "evidence": evidence,
    }


def _old_fields(record: Record, since_s: float) -> dict[str, Any]:
    """Decode a record that has a phrase, and that an old node may have merged with others."""
    fields: dict[str, Any]
    if record[KIND] == "problem":
        what, names, detail = (*record[OUTCOME].split("; ", 2), "", "")[:3]
        fields = {"kind": record[TYPE], "subject": what, "detail": detail}
    else:
        what, names = record[TYPE], record[OUTCOME]
        fields = dict(zip(("kind", "subject"), code_and_subject(what), strict=True))
    if repeats := record[QUEUE_LEN]:
        fields |= {"times": 1 + repeats, "last_since_s": since_s + record[INCARNATION] / 1000}
    return fields | {"what": what, "peers": names.split(",") if names else []}


def _of_fault(record: Record) -> Episode:
    """Convert a fault to an episode of the affected node, or of the message's sender."""
    at_s = record[AT] - record[WAITED]
    episode = partial(Episode, origin="fault", kind="fault", subject=record[OUTCOME], since_s=at_s)
    verb, _, fault = record[OUTCOME].partition(": ")
    sender, _, receiver = record[ACTOR].partition(">")
    if receiver:
        what = f"has background messages {verb} (fault: {fault})"
        return episode(until_s=at_s, nodes=[sender], actor="", what=what, amount=1)
    node, _, actor = record[ACTOR].removeprefix("/").partition("/")
    what = f"is {verb} (fault: {fault})"
    return episode(until_s=at_s + record[TOOK], nodes=[node], actor=actor, what=what)
