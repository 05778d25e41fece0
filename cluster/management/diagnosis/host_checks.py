"""The check of `hypercache doctor` that the owners of each key are on different hosts.

A host is known by the address that its nodes advertise.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from cluster.management.diagnosis.advice import with_restarts
from cluster.management.diagnosis.answers import Answer
from cluster.management.diagnosis.findings import Finding, judged, named
from cluster.management.diagnosis.situation import Situation
from cluster.parsing.values import host_of, is_local


def may_share_hosts(answers: Sequence[Answer]) -> bool:
    """Whether the owners among these members have several hosts, but not one each."""
    hosts = _hosts(answers)
    return 1 < len({*hosts.values()}) < len(hosts)


def _hosts(answers: Sequence[Answer]) -> dict[str, str]:
    owners = [each.member for each in answers if each.member.is_owner]
    return {x.id: "localhost" if is_local(x.address) else host_of(x.address) for x in owners}


def check_hosts(situation: Situation) -> Iterator[Finding]:
    """Check for keys that have two owners on one host, and none on another."""
    survey = situation.survey
    if not survey.partitions:
        return
    host_by_node = _hosts(survey.statuses)
    ids = [each["id"] for each in survey.partitions["members"]]
    hosts = [host_by_node.get(node_id, node_id) for node_id in ids]
    owner_sets = Counter(map(frozenset, survey.partitions["owners"]))
    host_count = len({hosts[at] for owner_set in owner_sets for at in owner_set})
    crowded = set[str]()
    crowded_partitions = 0
    for owner_set, count in owner_sets.items():
        owners_by_host = Counter(hosts[at] for at in owner_set)
        if len(owners_by_host) < min(len(owner_set), host_count):
            crowded_partitions += count
            crowded.update(host for host, owners in owners_by_host.items() if owners > 1)
    places = []
    for host in sorted(crowded):
        residents = [node_id for node_id in ids if host_by_node.get(node_id) == host]
        places.append(f"{host} has {named(residents, ', ')}")
    wrong = ""
    if places:
        total = owner_sets.total()
        wrong = (
            f"{crowded_partitions} of {total} partitions have owners on one host: {named(places)}"
        )
    yield judged(
        "owners are on different hosts",
        wrong,
        with_restarts(
            situation,
            "set each node's --zone to its host name, and apply the change using hypercache "
            "plan weight NODE... --commit (docs/operating/scaling.md)",
        ),
        f"as far as {host_count} hosts allow",
        headline="Owners of a key share a host, and fail together",
        is_warning=True,
    )
