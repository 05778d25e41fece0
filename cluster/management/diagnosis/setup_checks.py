"""Checks of `hypercache doctor` that compare the releases and options of the nodes.

They read only fields of `status` that stay the same while a node runs.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from cluster.config.redis_ports import PortKind
from cluster.management.diagnosis.advice import with_restarts
from cluster.management.diagnosis.findings import Check, Finding, grouped, judged, named, nodes_that
from cluster.management.diagnosis.situation import Situation

_ORDERED_EVICT: Final = "--resp-ordered-evict"


def check_setup(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module."""
    yield from _options(situation)
    yield from _event_options(situation)
    yield from _founders(situation)
    yield _releases(situation)


def _minority(by_node: Mapping[str, str]) -> list[str]:
    """Return the nodes whose value fewer than half of all nodes have."""
    counts = Counter(by_node.values())
    return [node_id for node_id, each in by_node.items() if 2 * counts[each] < len(by_node)]


def _options(situation: Situation) -> Iterator[Finding]:
    """Compare each option among the nodes that report it."""
    values = defaultdict[str, dict[str, str]](dict)
    for node in situation.nodes:
        options = node.status.get("options", {})
        for flag, text in ({_ORDERED_EVICT: "none"} | options).items():  # 0.11.0 evicts nothing
            values[flag][node.id] = text
    differing = {flag: each for flag, each in values.items() if len({*each.values()}) > 1}
    if not differing:
        return
    odd = sorted({node for each in differing.values() for node in _minority(each) or each})
    advice = "give all nodes the same options: otherwise results depend on the node that is used"
    if _ORDERED_EVICT in differing:
        advice = (
            f"give all nodes the same options: while its owners differ in {_ORDERED_EVICT}, "
            "nothing is evicted from an ordered database, so it can fill their memory"
        )
    intervals = differing.get("--fsync-interval", {}) if len(differing) == 1 else {}
    if "0s" in intervals.values():  # the nodes that can lose writes must change, however many
        odd = sorted(node for node, text in intervals.items() if text != "0s")
        advice = (
            f"a crash can lose writes that {named(odd, ', ')} acknowledged: set --fsync-interval 0 "
            "there, which is the default after release 0.9.0"
        )
    yield judged(
        Check.OPTIONS,
        "; ".join(f"{flag} is {_values_text(each)}" for flag, each in differing.items()),
        with_restarts(situation, advice, odd),
        headline=nodes_that(odd, "has different options", "have different options"),
        is_warning=True,
    ).about(odd)


def _values_text(by_node: Mapping[str, str]) -> str:
    """Return each value with its nodes, the rarest first."""
    nodes = defaultdict[str, list[str]](list)
    for node_id, value in sorted(by_node.items()):
        nodes[value].append(node_id)
    rarest_first = sorted(nodes.items(), key=lambda each: len(each[1]))
    return " but ".join(f"{value} on {named(ids, ', ')}" for value, ids in rarest_first)


def _event_options(situation: Situation) -> Iterator[Finding]:
    """Compare the nodes that may lead a database."""
    options = {
        node.id: node.status["keyspace_events"] or "off"
        for node in situation.nodes
        if any(node.status[kind.value] for kind in PortKind)
    }
    if len(set(options.values())) > 1:
        advice = (
            "give all nodes the same --notify-keyspace-events: unless a client has sent CONFIG "
            "SET, subscribers get only the events that a database's leader is set to send"
        )
        yield judged(
            Check.EVENT_OPTIONS,
            grouped(options),
            with_restarts(situation, advice),
            headline="Nodes differ in --notify-keyspace-events",
            is_warning=True,
        ).about(_minority(options) or options)


def _founders(situation: Situation) -> Iterator[Finding]:
    """Check for a first node that was joined under an earlier release, which allowed that."""
    founders = (each for each in situation.with_ring if each.status.get("founds_alone"))
    if alone := [each.id for each in founders if len(each.ring.get("nodes", ())) > 1]:
        advice = "give it another member as --seed, and remove any --bootstrap-expect 1"
        yield judged(
            "restarted nodes find the cluster",
            f"{named(alone)}: without --data-dir, it creates a one-node cluster when it starts",
            with_restarts(situation, advice, alone),
            headline=nodes_that(alone, *["would serve alone after a restart"] * 2),
            is_warning=True,
        ).about(alone)


def _releases(situation: Situation) -> Finding:
    versions = {
        each.id: f"{each.status['release']} (protocol {each.status['protocol']})"
        for each in situation.nodes
    }
    distinct = set(versions.values())
    advice = (
        "finish the upgrade, or roll back (docs/operating/upgrading.md#going-back): adjacent "
        "releases are compatible, but should only be mixed temporarily"
    )
    minority = _minority(versions)
    headline = "Nodes have different releases"
    if 0 < len(minority) < len(versions):
        headline = (
            nodes_that(minority, "runs a different release", "run a different release")
            + " than the rest"
        )
    return judged(
        Check.RELEASES,
        grouped(versions) if len(distinct) > 1 else "",
        with_restarts(situation, advice),
        min(distinct),
        headline=headline,
        passed="Nodes have the same release",
    ).about(minority or versions)
