"""Checks of `hypercache doctor` for members that answer, but only half work.

A node forgets its crashes, and takes its own bad network for that of all others. So these checks
go by what the other nodes have seen in the last minutes. That may be over, so they are warnings.
"""

from collections.abc import Iterator

from cluster.core.telemetry.recent import CRASHES_S, LATE_PROBES_S
from cluster.management.diagnosis import advice
from cluster.management.diagnosis.answers import ALIVE
from cluster.management.diagnosis.findings import Check, Finding, judged, named, nodes_that
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation


def check_members(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module; only those that find something have a finding."""
    yield from _crashes(situation)
    yield from _late_probes(situation)
    yield from _clients(situation)


def _crashes(situation: Situation) -> Iterator[Finding]:
    crashes = situation.crashing
    if crashes:
        span = age_text(CRASHES_S)
        yield judged(
            Check.CRASHES,
            named(f"{node} has crashed {count} times in {span}" for node, count in crashes.items()),
            advice.for_crashes(list(crashes)),
            headline=nodes_that(crashes, "keeps crashing", "keep crashing"),
            is_warning=True,
        ).about(crashes)


def _late_probes(situation: Situation) -> Iterator[Finding]:
    """Check for nodes and links whose probes often have to be repeated."""
    places = situation.late_places
    if not places:
        return
    nodes = [node for each in places if len(each.nodes) == 1 for node in each.nodes]
    links = [" and ".join(each.nodes) for each in places if len(each.nodes) > 1]
    headline = f"The link between {named(links)} is slow or unreliable"
    if situation.is_late_everywhere:
        headline = "Nodes often answer each other late"
    elif nodes:
        headline = nodes_that(nodes, "often answers late", "often answer late")
    seen = (
        f"{each.probes} probes {each.text} were retried in {age_text(LATE_PROBES_S)}"
        for each in places
    )
    remedy = advice.for_late_answers(situation)
    check = Check.PROBES
    finding = judged(check, named(seen), remedy, headline=headline, is_warning=True)
    yield finding.about(node for each in places for node in each.nodes)


def _clients(situation: Situation) -> Iterator[Finding]:
    """Check for members that answer nodes, but not all Python clients."""
    hosts: dict[str, int] = {}
    for node in situation.nodes:
        for member, count in node.by_label("member_cut_off_hosts", "node").items():
            if count and node.state_of(member) == ALIVE:
                hosts[member] = max(int(count), hosts.get(member, 0))
    if not hosts:
        return
    members = sorted(hosts)
    names = named(members, ", ")
    yield judged(
        Check.CLIENTS,
        named(f"clients on {_hosts_text(hosts[x])} get no answers from {x}" for x in members),
        "unless requests wait there for a slow disk or peer, check the network from the clients "
        f"to {names} (hypercache story names their hosts), and the logs there; if they are meant "
        "to use only the other nodes, do nothing; do not restart any node",
        headline=nodes_that(members, "does not answer some clients", "do not answer some clients"),
        is_warning=True,
    ).about(members)


def _hosts_text(count: int) -> str:
    return "1 host" if count == 1 else f"{count} hosts"
