"""Links findings to their probable root cause, so that one fault is presented once.

A cause explains a finding only if it is known to produce that symptom, and accounts for every node
in the finding. If n2 is short of CPU time, that explains "n2 answers slowly", but not "n2 and n3
answer slowly". Findings about lost data, disks or security are never treated as consequences.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

import attrs

from cluster.management.diagnosis.fault_checks import in_drill, with_recent_fault
from cluster.management.diagnosis.findings import Check, Finding
from cluster.management.diagnosis.load_checks import was_idle_when_refusing
from cluster.management.diagnosis.situation import Presence, Situation
from cluster.parsing.values import host_of

_FAILURES: Final = (Check.REQUESTS, Check.CLIENTS_WAIT)
_ON_REQUEST_PATH: Final = ("failure_detector", "ordered", "peers", "peers/link", "replicator")
_OF_NETWORK_FAULTS: Final = (
    Check.LINKS, Check.MEMBERS, Check.PROBES, Check.DISTANCE, Check.BANDWIDTH, Check.CLIENTS,
    Check.PACE,
)  # fmt: skip
_OF_FAULTS: Final = {
    "freeze": (Check.ACTORS,),
    "squeeze": (Check.ACTORS, Check.REFUSALS),
    "lag": (
        Check.CPU, Check.STALLS, Check.PACE, Check.PROBES, Check.ACTORS,
        Check.CLIENTS, Check.REFUSALS,
    ),
    "skew": (Check.CLOCKS,),
}  # fmt: skip


@attrs.frozen
class _Rule:
    """The check `cause` explains these checks, if they concern only `nodes` (None: any node)."""

    cause: str
    symptoms: Collection[str]
    nodes: Collection[str] | None = None

    def explains(self, finding: Finding) -> bool:
        if finding.check == self.cause or finding.check not in self.symptoms:
            return False
        return self.nodes is None or (bool(finding.nodes) and {*finding.nodes} <= {*self.nodes})


def with_causes(situation: Situation, findings: Sequence[Finding]) -> list[Finding]:
    """Return the findings with `caused_by` set. A root cause never has a cause itself."""
    problems = {each.check: each for each in findings if each.word != "ok"}
    failures: list[str] = [*_FAILURES]
    if (ordered := problems.get(Check.ORDERED)) and ordered.is_warning:  # else data is lost
        failures.append(ordered.check)
    roots: dict[str, str] = {}
    sources = (_fault_rules, _actor_rules, _outage_rules, _load_rules)
    for rule in (rule for rules in sources for rule in rules(situation, failures)):
        if rule.cause not in problems:
            continue
        for each in filter(rule.explains, problems.values()):
            if each.check not in roots.values():
                roots.setdefault(each.check, roots.get(rule.cause, rule.cause))
    for each in problems.values():
        if each.caused_by:  # its check knows the cause
            roots[each.check] = roots.get(each.caused_by, each.caused_by)
    linked = [attrs.evolve(each, caused_by=roots.get(each.check, "")) for each in findings]
    return [  # there is nothing to repair in a drill
        in_drill(situation, x, problems[x.caused_by].advice)
        if x.caused_by == Check.FAULTS
        else with_recent_fault(situation, x)
        for x in linked
    ]


def _fault_rules(situation: Situation, _failures: Sequence[str]) -> Iterator[_Rule]:
    """A drill explains only the symptoms of its own kind, at its own nodes, while these run."""
    down = situation.that_are(Presence.DOWN)
    for fault in situation.faults:
        symptoms = _OF_FAULTS.get(fault["kind"], _OF_NETWORK_FAULTS)
        yield _Rule(Check.FAULTS, symptoms, {*fault["nodes"]}.difference(down))
    drilled = {node for each in situation.faults for node in each["nodes"]}.difference(down)
    addresses = {x.member.address for x in situation.survey.statuses if x.member.id in drilled}
    if all(each.member.address in addresses for each in situation.survey.unreachable):
        yield _Rule(Check.FAULTS, (Check.TARGETS,))
    lagging = {x["nodes"][0] for x in situation.faults if x["kind"] == "lag"}.difference(down)
    if lagging:  # to its peers, a node that lags looks cut off or far away
        yield _Rule(Check.FAULTS, (Check.MEMBERS,), lagging)
        if all(lagging & {each.source, each.target} for each in situation.cuts):
            yield _Rule(Check.FAULTS, (Check.LINKS, Check.SUSPICIONS))
        if all(lagging & {*link} for link in situation.distant_links):
            yield _Rule(Check.FAULTS, (Check.DISTANCE,))


def _actor_rules(situation: Situation, failures: Sequence[str]) -> Iterator[_Rule]:
    """An actor that handles traffic between nodes can look like a faulty network."""
    stalled = [
        (node, row["actor"])
        for node, rows in situation.actor_problems.items()
        for row in rows
        if row["problem"] != "crashed"
    ]
    yield _Rule(Check.ACTORS, (Check.PACE,), [node for node, _ in stalled])
    if nodes := {node for node, actor in stalled if actor in _ON_REQUEST_PATH}:
        yield _Rule(Check.ACTORS, (Check.CLIENTS,), nodes)
        if all(nodes & {*each.nodes} for each in situation.late_places):
            yield _Rule(Check.ACTORS, (Check.PROBES, Check.SUSPICIONS))
        if all(nodes & {*link} for link in situation.distant_links):
            yield _Rule(Check.ACTORS, (Check.DISTANCE,))
        if all(nodes & {each.source, each.target} for each in situation.cuts):
            yield _Rule(Check.ACTORS, (Check.LINKS,))
        if not situation.is_broken:
            yield _Rule(Check.ACTORS, (Check.HEADROOM, *failures))
        if situation.survey.asker in nodes:
            yield _Rule(Check.ACTORS, (Check.MEMBERS,), situation.that_are(Presence.HIDDEN))
        if not situation.survey.statuses:
            yield _Rule(Check.ACTORS, (Check.MEMBERS,))


def _outage_rules(situation: Situation, failures: Sequence[str]) -> Iterator[_Rule]:
    if situation.is_broken:
        fault = (
            Check.RINGS if situation.strays else Check.LINKS if situation.cuts else Check.MEMBERS
        )
        yield _Rule(fault, (Check.RINGS, Check.READY, Check.QUORUMS, *failures))
    yield _Rule(Check.LINKS, (Check.MEMBERS,), situation.that_are(Presence.REFUSING))
    yield _Rule(Check.LINKS, (Check.SUSPICIONS,))
    ends = {end for x in situation.cuts for end in (x.source, x.target)}
    yield _Rule(Check.LINKS, (Check.PROBES,), ends)
    if situation.has_slow_cuts:
        yield _Rule(Check.LINKS, (Check.DISTANCE, Check.CLIENTS), ends)
    yield _Rule(Check.MEMBERS, (Check.CHANGE, Check.PROBES), situation.missed)
    absent = {situation.address_of(each) for each in (*situation.missed, *situation.without_room)}
    if all(each.member.address in absent for each in situation.survey.unreachable):
        yield _Rule(Check.MEMBERS, (Check.TARGETS,))
    yield _Rule(Check.MEMBERS, (Check.CLIENTS, Check.ADMISSIONS), situation.without_room)
    yield _Rule(Check.READY, (Check.QUORUMS,))
    yield _Rule(Check.QUORUMS, (Check.CONTENTION,))  # calls queue behind one that cannot finish
    yield _Rule(Check.CRASHES, failures)
    if situation.late_disks:  # their coordinators cannot answer either
        yield _Rule(Check.DISKS, (Check.CLIENTS, *failures))


def _load_rules(situation: Situation, failures: Sequence[str]) -> Iterator[_Rule]:
    """A shortage that is over explains only the symptoms that are counted over several minutes."""
    recent = [each.id for each in situation.short_of_cpu]
    current = [each.id for each in situation.short_of_cpu if each.is_busy]
    hosts = {host_of(situation.address_of(each)) for each in current}
    hidden = situation.that_are(Presence.HIDDEN)
    on_busy_hosts = [each for each in hidden if host_of(situation.address_of(each)) in hosts]
    flooded = [each.id for each in situation.nodes if each.is_flooded]
    yield _Rule(Check.LARGE_WRITES, (Check.HEADROOM, Check.REFUSALS, Check.PACE), flooded)
    yield _Rule(Check.CPU, (Check.MEMBERS, Check.PACE), [*current, *on_busy_hosts])
    yield _Rule(Check.CPU, (Check.PROBES, Check.HEADROOM), [*recent, *on_busy_hosts])
    idle = {x.id for x in situation.nodes if was_idle_when_refusing(x)}
    yield _Rule(Check.CPU, (Check.REFUSALS,), {*recent, *on_busy_hosts} - idle)
    if recent:  # a slow node also suspects healthy ones, and makes their requests time out
        yield _Rule(Check.CPU, (Check.SUSPICIONS, *failures))
    stalling = {each.id for each in situation.stalling}
    yield _Rule(Check.STALLS, (Check.PROBES, Check.PACE, Check.REFUSALS, Check.CLIENTS), stalling)
    if all(stalling & {*link} for link in situation.distant_links):
        yield _Rule(Check.STALLS, (Check.DISTANCE,))
    yield _Rule(Check.MEMBERS, (Check.PROBES,), hidden)
    yield _Rule(Check.MEMBERS, (Check.HEADROOM,))  # only the nodes that answer count as capacity
    yield _Rule(Check.REFUSALS, (Check.HEADROOM,))
    yield _Rule(
        Check.PROBES, (Check.PACE,), {node for x in situation.late_places for node in x.nodes}
    )
    yield _Rule(Check.PROBES, (Check.SUSPICIONS,))


def by_cause(findings: Sequence[Finding]) -> dict[Finding, list[Finding]]:
    """Map each root cause to its consequences. A group takes the place of its first finding."""
    by_check = {each.check: each for each in findings}
    groups: dict[Finding, list[Finding]] = {}
    for each in findings:
        consequences = groups.setdefault(by_check.get(each.caused_by, each), [])
        if each.caused_by:
            consequences.append(each)
    return groups
