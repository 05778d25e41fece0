"""Data of `hypercache doctor`: the answers of the nodes, and the findings of its checks."""

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.core.telemetry.history import Sample
from cluster.management.diagnosis.answers import Answer


class Check(enum.StrEnum):
    """The checks that other modules refer to. Programs rely on the values, so never reword one."""

    ACCEPTS = "nodes accept connections"
    ACTORS = "actors are healthy"
    ADMISSIONS = "connections are admitted"
    BANDWIDTH = "links have enough bandwidth"
    CERTIFICATES = "certificates last"
    CHANGE = "a change of the ring goes on"
    CLIENTS = "clients reach every member"
    CLIENTS_WAIT = "Redis clients wait for their writes"
    CLOCKS = "clocks agree"
    COMPARISONS = "copies are compared"
    CONNECTIONS = "there is room for connections"
    CONSUMERS = "queues are consumed"
    CONTAINERS = "nodes fit into their containers"
    CONTENTION = "no calls fail by contention"
    CPU = "nodes are not overloaded"
    CRASHES = "nodes keep running"
    DISCONNECTS = "clients stay connected"
    DISKS = "disks keep what nodes hold"
    DISTANCE = "nodes are close to each other"
    EVENT_OPTIONS = "one setting for keyspace events"
    FAULTS = "no faults are injected"
    FLUSHES = "no queues are flushed"
    HEADROOM = "the others can take the load of a node"
    HINTS = "missed writes arrive"
    LARGE_WRITES = "large values are written sparingly"
    LINKS = "every member reaches every other"
    LOGINS = "clients can log in"
    LUA = "scripts can run"
    MEMBERS = "members answer"
    OPTIONS = "nodes have the same options"
    ORDERED = "ordered databases"
    PACE = "nodes answer quickly"
    PERMISSIONS = "clients have permission"
    PLUGINS = "plug-ins work"
    PROBES = "probes are answered in time"
    QUORUMS = "keys can be read and written"
    READY = "nodes are ready"
    REFUSALS = "no requests are refused for overload"
    RELEASES = "one release"
    REQUESTS = "requests succeed"
    RINGS = "one ring on all nodes"
    SCRIPTS = "scripts are short"
    STALLS = "nodes do not stall"
    SUSPICIONS = "no running node is taken for dead"
    TARGETS = "targets answer"


@attrs.frozen
class Finding:
    """The result of one check: whether it passed, what was seen, and advice if it did not."""

    check: str = attrs.field(converter=str)
    """The name of the check, for programs: the same whatever the result, and in every release."""
    ok: bool
    seen: str
    advice: str = ""
    is_warning: bool = False
    """Whether the cluster works, but what was seen deserves a look."""
    headline: str = attrs.field(kw_only=True)
    """The result in a few words, for people: the problem, or what holds if there is none."""
    nodes: tuple[str, ...] = attrs.field(default=(), kw_only=True)
    """The affected nodes; empty if the check does not list them."""
    caused_by: str = attrs.field(default="", converter=str, kw_only=True)
    """The check that found the probable root cause; empty if no other finding explains this one."""

    def about(self, nodes: Iterable[str]) -> "Finding":
        """Return this finding with its affected nodes; a check that passed has none."""
        return self if self.word == "ok" else attrs.evolve(self, nodes=tuple(dict.fromkeys(nodes)))

    @property
    def word(self) -> str:
        """The word at the start of its line."""
        if not self.ok:
            return "WRONG"
        return "LOOK" if self.is_warning else "ok"


NAMED_MAX: Final = 5
"""Most nodes that a finding describes one by one."""
HEADLINE_NODES_MAX: Final = 3
"""Most nodes that a headline names."""

WORDS: Final = ("WRONG", "LOOK", "ok")
"""The words of findings, the gravest first."""


@attrs.frozen
class Survey:
    """The answers of all nodes."""

    unreachable: Sequence[Answer]
    """The failed questions to targets."""
    statuses: Sequence[Answer]
    """Answers to `status` from every member that any target knows."""
    members: Sequence[Answer]
    """Answers to `members` from those that answered `status`."""
    rings: Sequence[Answer] = ()
    """Their answers to `ring`."""
    stats: Sequence[Answer] = ()
    """Their answers to `stats`."""
    databases: Answer | None = None
    """The answer of one of them to `databases`, if it holds records of ordered ones."""
    samples: Mapping[str, Sequence[Sample]] = attrs.field(factory=dict)
    """By node id: the samples of its last ten minutes, oldest first."""
    partitions: Mapping[str, Any] | None = None
    """The answer of one of them to `partitions`, if owners `may_share_hosts`."""
    asker: str = ""
    """The node that asked on behalf of its console; empty for `hypercache doctor`."""
    large_writes: Mapping[str, Mapping[str, Any]] = attrs.field(factory=dict)
    """By node id: its answer to `large_writes`, if it is flooded and the asker may know."""
    failure_reasons: Mapping[str, Sequence[str]] = attrs.field(factory=dict)
    """By `FailureKind`: the recent reasons and clients, latest first, if the asker may know."""
    incidents: Mapping[str, Sequence[Mapping[str, Any]]] = attrs.field(factory=dict)
    """By node id: the fields of each `Incident`, with keys and clients if the asker may know."""


def named(nodes: Iterable[str], between: str = "; ") -> str:
    """Join texts that are each about one node; of many, only the first ones, and the number."""
    texts = list(nodes)
    more = len(texts) - NAMED_MAX
    if more <= 1:
        return between.join(texts)
    return f"{between.join(texts[:NAMED_MAX])} and {more} more"


def grouped(by_node: Mapping[str, str]) -> str:
    """Return each of the values that nodes have reported, with the ids of these nodes."""
    groups = []
    for value in sorted(set(by_node.values())):
        node_ids = [node_id for node_id, reported in by_node.items() if reported == value]
        groups.append(f"{value}: {named(node_ids, ', ')}")
    return "; ".join(groups)


def share_text(part: float) -> str:
    """Return a share of all keys in words."""
    if part >= 1:
        return "all keys"
    return f"{100 * part:.0f} % of the keys" if part >= 0.01 else "less than 1 % of the keys"  # noqa: PLR2004 - one percent


def nodes_that(ids: Iterable[str], one: str, several: str) -> str:
    """Return a headline about some nodes, with the predicate for one node or for several."""
    names = list(dict.fromkeys(ids))
    if len(names) == 1:
        return f"Node {names[0]} {one}"
    if len(names) <= HEADLINE_NODES_MAX:
        return f"Nodes {', '.join(names)} {several}"
    return f"{len(names)} nodes {several}"


def judged(
    check: str,
    wrong: str,
    advice: str,
    well: str = "all",
    *,
    headline: str,
    passed: str = "",
    is_warning: bool = False,
) -> Finding:
    """Make a finding from the problem that a check has seen, if any.

    Args:
        check: name of the check.
        wrong: the problem; empty: there is none.
        advice: what to do about the problem.
        well: what was seen if there is no problem.
        headline: the problem in a few words.
        passed: the headline if there is no problem; empty: the name of the check.
        is_warning: whether the problem only deserves a look.
    """
    if wrong:
        return Finding(
            check,
            ok=is_warning,
            seen=wrong,
            advice=advice,
            is_warning=is_warning,
            headline=headline,
        )
    headline = passed or check[0].upper() + check[1:]
    return Finding(check, ok=True, seen=well, advice="", is_warning=False, headline=headline)
