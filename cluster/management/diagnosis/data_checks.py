"""Checks of `hypercache doctor` about the data: is it reachable, was any lost, is there room?

Nodes of earlier releases do not report how many partitions lack a quorum, nor how many keys they
hold. Then both are estimated from what they do report.
"""

from collections.abc import Iterator, Sequence
from statistics import median_high
from typing import Final

from cluster.client.control.answers import copies_per_key
from cluster.core.ring.waiting import void_text
from cluster.core.telemetry.history import percentile
from cluster.core.telemetry.load import RECENT
from cluster.core.values import quorum
from cluster.management.diagnosis.answers import Answer, database_text, memory_of, span_text
from cluster.management.diagnosis.findings import Finding, Survey, judged, named, nodes_that
from cluster.management.diagnosis.node_answers import DAY_S, NodeAnswers, age_text
from cluster.parsing.values import size_text

LOSS_TOLD_S: Final = DAY_S
"""How long a possible loss counts as wrong. Nothing can repair it, so afterwards it is a
warning."""
EVICTED_SHARE_MAX: Final = 0.1
"""Share of all keys that may be evicted in an hour; if more are, memory is too small."""
MEMORY_SHARE_MAX: Final = 0.9
"""Share of `--memory-max` in use above which there is a warning."""
EXPIRY_LOOK_S: Final = 7 * DAY_S
"""Time before a certificate expires at which there is a warning."""
EXPIRY_WRONG_S: Final = 2 * DAY_S
"""Time before it expires at which it counts as wrong: afterwards, others refuse the node."""
BEHIND_S: Final = 30.0
"""Age of changes that are not on the disk from which on that is wrong."""
SYNC_S_MAX: Final = 0.1
"""How long a usual sync may take. A hard disk needs a tenth of that."""
GONE_SHARE_MAX: Final = 0.1
"""Share of `--memory-max` above which tombstones and markers are named as a cause."""
UNKNOWN_PART: Final = 1e-6
"""Stands for an unknown share of the keys that the node does not report."""


def check_data(survey: Survey) -> Iterator[Finding]:
    """Run all checks of this module, the gravest first; at least one node must have answered."""
    nodes = [NodeAnswers.of(survey, each) for each in survey.statuses if each.body is not None]
    yield _quorums(nodes, ring_advice(survey))
    yield _losses(nodes)
    if survey.databases is not None:
        yield _ordered(survey.databases)
    yield from _scripts(nodes)
    yield _memory(nodes)
    yield from _void(nodes)
    if any(each.has_disk for each in nodes):
        yield _disks(nodes)
        yield _set_aside(nodes)
    yield _certificates(nodes)
    yield _ownership(nodes)


def _ordered(answer: Answer) -> Finding:
    rows = [] if answer.body is None else answer.body["databases"]
    wrong = answer.error or named(database_text(each) for each in rows if "error" in each)
    headline = "Ordered databases cannot be read now"
    advice = (
        "if this stays, look for owners that are silent, slow, or have trouble with their disks"
    )
    if damaged := [str(each["database"]) for each in rows if each.get("is_damaged")]:
        headline = f"Ordered database {', '.join(damaged)} has lost data"
        advice = (
            "a majority of the owners of some pages has lost its memory: empty the database by "
            "FLUSHDB, and import a backup if you have one; --data-dir prevents this"
        )
    well = named(map(database_text, rows))
    return judged(
        "ordered databases", wrong, advice, well, headline=headline, is_warning=not damaged
    )


def _scripts(nodes: Sequence[NodeAnswers]) -> Iterator[Finding]:
    """Check for nodes that have refused scripts, as those of Celery's workers."""
    counts = {each.id: each.metric("scripts_without_lua_total") for each in nodes}
    if seen := named(f"{node} has refused {count:.0f}" for node, count in counts.items() if count):
        advice = "install it on all nodes (pip install lupa), and restart them one at a time"
        headline = "Scripts are refused for lack of the extra `lua`"
        yield judged("scripts can run", seen, advice, headline=headline)


def lacks_ring(status: Answer) -> bool:
    """Whether a node has answered and waits for a ring."""
    return status.body is not None and not status.body["ring"]["digest"]


def ring_advice(survey: Survey) -> str:
    """Return advice about nodes that wait for a ring."""
    known = len(survey.statuses)
    is_missing = any(
        each.body is None or any(row["seed"] for row in each.body.get("silent", ()))
        for each in survey.statuses
    )
    if is_missing or not all(map(lacks_ring, survey.statuses)):
        return "start the nodes that are missing, or correct --seed of those that wait"
    has_disks = any(each.body.get("disk") for each in survey.statuses)
    mount = (
        "if the cluster had data, mount the volumes of --data-dir, and restart all nodes; else "
        if has_disks
        else ""
    )
    return (
        f"{mount}start all nodes again with --bootstrap-expect and their exact number "
        f"({known} known here), or start those that are missing; see docs/operating/outage.md"
    )


def start_advice(ids: Sequence[str], *, has_disks: bool) -> str:
    """Return advice about nodes that are away. Their disks may have the only copies of writes."""
    where = (
        " on the same --data-dir, or writes may be lost, and" if has_disks else ", on any machine,"
    )
    return f"start {named(ids, ', ')} again{where} with the same --node-id"


def _share(part: float) -> str:
    """Return a share of all keys in words."""
    if part >= 1:
        return "all keys"
    return f"{100 * part:.0f} % of the keys" if part >= 0.01 else "less than 1 % of the keys"  # noqa: PLR2004 - one percent


def _quorums(nodes: Sequence[NodeAnswers], founding: str) -> Finding:
    """Check that every key has a majority of its owners; the node with the worst view counts."""
    check = "keys can be read and written"
    found = [(*_without_quorum(each), each) for each in nodes if each.status["ring"]["digest"]]
    if not found:
        wrong = "no key can be read or written: no node has a ring yet"
        return judged(check, wrong, founding, headline="The cluster has not formed yet")
    part, what, node = max(found, key=lambda each: each[0])
    if not part:
        return judged(check, "", "", "all of them, at QUORUM", headline="")
    names = named(node.away, ", ")
    advice = "wait until the nodes that have restarted have their replicas: hypercache status"
    if names:
        advice = start_advice(node.away, has_disks=any(each.has_disk for each in nodes))
        if any(map(_has_copies, nodes)):
            advice += "; meanwhile --consistency ONE reads from the remaining replicas"
        if all(each.has_disk for each in nodes if each.is_owner):
            advice = _advice_with_disks(node, nodes, advice)
    seen = "no key can" if part == 1 else f"{what} cannot"
    wrong = (
        f"{seen} be read or written at QUORUM: {node.id} finds no majority of complete "
        f"replicas{names and f'; {names} cannot be reached'}"
    )
    headline = f"{what.capitalize()} are unavailable at QUORUM"
    return judged(check, wrong, advice, headline=headline)


def _advice_with_disks(node: NodeAnswers, nodes: Sequence[NodeAnswers], starting: str) -> str:
    """Add to the advice about absent owners that a majority with disks serves without them."""
    copies = copies_per_key(node.ring)
    if copies - len(node.away) < quorum(copies):
        return f"{starting}; a majority of the owners of each key is enough"
    if any(map(_has_copies, nodes)):  # this was no full stop
        return starting
    return (
        "wait: a majority of the owners serves by itself some seconds after it has loaded its "
        f"disks; if it does not, one of these is empty, old or damaged: {starting}"
    )


def _has_copies(node: NodeAnswers) -> bool:
    """Whether a node owns keys, and recovers none of them."""
    return node.is_owner and not node.status.get("warming")


def _without_quorum(node: NodeAnswers) -> tuple[float, str]:
    """Return the share of all keys that lack a majority of their owners, and its text."""
    if "partitions_without_quorum" in node.status:
        part = node.status["partitions_without_quorum"] / max(1, node.status["partitions"])
        return part, _share(part)
    copies = copies_per_key(node.ring) if node.ring else 0
    if not copies or copies - len(node.away) >= quorum(copies):
        return 0.0, ""
    there = sum(each["copies"] > 0 for each in node.ring["nodes"]) - len(node.away)
    return (1.0, _share(1)) if there < quorum(copies) else (UNKNOWN_PART, "some keys")


def _losses(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check whether writes may be lost, since too many owners of a key restarted at once.

    Nodes of earlier releases only count the partitions, and take no acknowledgement.
    """
    check = "no writes were lost"
    spans = [(each, loss) for each in nodes if (loss := each.status.get("loss"))]
    counts = [
        (each, count)
        for each in nodes
        if "loss" not in each.status and (count := each.metric("possible_data_loss_total"))
    ]
    lost = [*((each, loss["partitions"]) for each, loss in spans), *counts]
    if not lost:
        return judged(check, "", "", "as far as the nodes know", headline="")
    part = max(count / max(count, each.partitions) for each, count in lost)
    ages_s = [(each.status["wall_ms"] - loss["until_ms"]) / 1000 for each, loss in spans]
    ages_s += [each.uptime_s for each, _ in counts]
    seen = []
    advice = "find out why they exited together, and write again what can be written again; "
    if spans:
        seen.append(
            f"if they were made {span_text([loss for _, loss in spans])}: too many of their owners "
            f"had restarted at once, according to {named((each.id for each, _ in spans), ', ')}"
        )
        advice += (
            "the disks have all earlier writes, so import no backup"
            if not counts and all(loss["from_ms"] for _, loss in spans)
            else "import --skip-existing adds the missing keys of a backup, and deleted ones too"
        )
        advice += " (docs/alerts/HyperCacheDataLoss.md); then run hypercache acknowledge-loss"
    else:
        advice += "nothing else brings it back"
    if counts:
        names = named((f"{each.id} {age_text(each.uptime_s)} ago" for each, _ in counts), ", ")
        seen.append(
            "for good: too many of their owners had restarted at once when these nodes started: "
            f"{names}"
        )
    wrong = "; ".join(f"writes to {_share(part)} may be lost {each}" for each in seen)
    headline = f"Writes to {_share(part)} may be lost"
    return judged(check, wrong, advice, headline=headline, is_warning=min(ages_s) > LOSS_TOLD_S)


def _memory(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check whether nodes evict values or refuse writes because memory is full, or soon will."""
    evicted = sum(each.metric("evicted_total") for each in nodes)
    share = _evicted_share(nodes)
    full = [each for each in nodes if _is_nearly_full(each)]
    refused = sum(each.in_an_hour("full_refusals_total") for each in full)
    seen = [
        f"{each.id} uses {size_text(memory_of(each.status))} of "
        f"{size_text(each.status['memory_max'])}"
        + (f", {size_text(gone)} of it for keys that are gone" if (gone := _gone(each)) else "")
        for each in full
    ]
    headline = nodes_that((each.id for each in full), "is low on memory", "are low on memory")
    if evicted:
        headline = "Keys were evicted for lack of memory"
    if refused >= 1:
        headline = "Writes are refused for lack of memory"
        seen.insert(0, f"nodes refuse writes, {refused:.0f} in an hour")
    if evicted:
        seen.insert(0, f"{evicted:.0f} values were evicted so far, {_share(share)} in an hour")
    advice = (
        "raise --memory-max on all nodes, add nodes (hypercache plan join), or let values live "
        "shorter (--ttl); what was evicted reads as absent"
    )
    if any(map(_gone, full)):
        advice = (
            "keys that are gone are purged within minutes while all owners run: start those that "
            f"are away, or raise --tombstone-bytes-max; otherwise {advice}"
        )
    return judged(
        "there is memory for all values",
        named(seen),
        advice,
        "as far as --memory-max goes",
        headline=headline,
        is_warning=refused < 1 and share < EVICTED_SHARE_MAX,
    )


def _gone(node: NodeAnswers) -> int:
    """Return the bytes of `--memory-max` that tombstones and markers take; 0 if they are few."""
    status = node.status
    counted = int(status.get("tombstone_bytes", 0) - status.get("tombstone_bytes_max", 0))
    return counted if counted > GONE_SHARE_MAX * status["memory_max"] else 0


def _void(nodes: Sequence[NodeAnswers]) -> Iterator[Finding]:
    """Say what it costs that members are void."""
    rows = (row for each in nodes for row in each.ring.get("nodes", ()))
    void = sorted({row["id"] for row in rows if row.get("void")})
    if not void:
        return
    advice = (
        "a void member that runs gets its copies back by itself, with or without its disk; until "
        "then, stop no other node"
    )
    headline = nodes_that(void, "has no copies that count", "have no copies that count")
    wrong = named(map(void_text, void))
    yield judged("all members hold copies", wrong, advice, headline=headline, is_warning=True)


def _is_nearly_full(node: NodeAnswers) -> bool:
    """Whether the records of a node take nearly all memory that they may."""
    limit = node.status.get("memory_max", 0)
    return bool(limit) and memory_of(node.status) > MEMORY_SHARE_MAX * limit


def _evicted_share(nodes: Sequence[NodeAnswers]) -> float:
    """Return the share of all keys evicted per hour; each eviction is counted at one node only."""
    evicted = sum(each.in_an_hour("evicted_total") for each in nodes)
    held = sum(each.status.get("keys", each.status["records"]) for each in nodes)
    copies = max(copies_per_key(each.ring) if each.ring else 1 for each in nodes)
    return float(evicted / max(1.0, held / max(1, copies) + evicted))


def _disks(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check that all owners have a disk, and that these work."""
    behind = {each.id: each.metric("journal_behind_seconds") for each in nodes}
    failures = {each.id: (each.status.get("disk") or {}).get("failure") for each in nodes}
    late = [node for node, seconds in behind.items() if seconds > BEHIND_S or failures[node]]
    seen = [
        f"{node} has not saved its changes for {age_text(behind[node])}"
        + (f": {failures[node]}" if failures[node] else ", as its disk is too slow")
        for node in late
    ]
    advice, headlines = [], []
    if late:
        headlines.append(nodes_that(late, "is not saving to disk", "are not saving to disk"))
        advice.append(
            "free space on the disk of --data-dir, or replace it "
            "(docs/alerts/HyperCacheDiskBehind.md); the running node then saves everything"
        )
    if slow := {each.id: took_s for each in nodes if (took_s := _sync_s(each)) > SYNC_S_MAX}:
        seen += [f"a sync takes about {took_s:.1f} s on {node}" for node, took_s in slow.items()]
        headlines.append(nodes_that(slow, "has a slow disk", "have slow disks"))
        advice.append(
            "look for other users of these disks, or move --data-dir to faster ones: ordered "
            "databases wait for syncs, and with --fsync-interval 0 all writes do"
        )
    if damaged := [each.id for each in nodes if each.metric("journal_damaged")]:
        seen.append(f"the journal of {named(damaged, ', ')} was damaged when it was loaded")
        headlines.append(nodes_that(damaged, "had a damaged journal", "had damaged journals"))
        advice.append(
            "look for faults of the disk; keep the files that end with .damaged until you know "
            "that no keys are missing"
        )
    if without := [each.id for each in nodes if each.is_owner and not each.has_disk]:
        seen.append(
            f"there is no --data-dir on {named(without, ', ')}, so writes may be lost when all "
            "nodes stop"
        )
        headlines.append(nodes_that(without, "has no disk", "have no disk"))
        advice.append("restart the nodes that lack it with --data-dir, one at a time")
    return judged(
        "disks keep what nodes hold",
        named(seen),
        "; ".join(advice),
        "with --data-dir",
        headline=next(iter(headlines), ""),
        passed="Disks are up to date",
        is_warning=not any(seconds > BEHIND_S for seconds in behind.values()),
    )


def _sync_s(node: NodeAnswers) -> float:
    """Return the median of the medians in the latest samples that have syncs; 0 without any.

    Each sample counts once, or the many syncs of a quick disk would hide that it has become slow.
    """
    medians_s = [percentile(each.syncs, 0.5) or 0.0 for each in node.samples if each.syncs]
    return median_high(medians_s[-RECENT:] or [0.0])


def _set_aside(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check for journals that nodes have set aside: they may have the only copies of keys."""
    sizes = {each.id: (each.status.get("disk") or {}).get("set_aside_bytes") for each in nodes}
    names = named((f"{node} ({size_text(size)})" for node, size in sizes.items() if size), ", ")
    return judged(
        "no records are set aside",
        names and f"records that the cluster may lack were set aside in .old files on {names}",
        "if keys are missing, hypercache restore DIR adds them from the --data-dir of these nodes, "
        "and deleted ones too; if none are, delete the .old files "
        "(docs/operating/disk.md#records-that-were-set-aside)",
        "as far as the nodes know",
        headline="Records were set aside, so keys may be missing",
        is_warning=True,
    )


def _certificates(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check for certificates of nodes that expire soon or have expired."""
    left_s = {
        each.id: ends_s - each.status["wall_ms"] / 1000
        for each in nodes
        if (ends_s := each.metric("certificate_expiry_timestamp_seconds"))
    }
    wrong = named(
        f"{node}: expires in {age_text(left)}" if left > 0 else f"{node}: has expired"
        for node, left in left_s.items()
        if left < EXPIRY_LOOK_S
    )
    least_s = min(left_s.values(), default=0.0)
    when = f"expires in {age_text(least_s)}" if least_s > 0 else "has expired"
    return judged(
        "certificates last",
        wrong,
        "renew them (docs/operating/tls.md), and nothing has to be restarted; nodes and "
        "clients refuse a node whose certificate has expired",
        "valid for a week at least" if left_s else "there are none",
        headline=f"A certificate {when}",
        passed="No certificate expires soon",
        is_warning=least_s > EXPIRY_WRONG_S,
    )


def _ownership(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check for nodes that own nothing: on purpose, or since they restarted with another id."""
    idle = [each.id for each in nodes if not each.is_owner]
    return judged(
        "every node owns keys",
        f"{named(idle, ', ')} owns nothing, and only passes requests on" if idle else "",
        f"to let it store keys: hypercache plan join {' '.join(idle)} --commit; if it had another "
        "--node-id before it was restarted: start it with that one",
        headline=nodes_that(idle, "owns no keys", "own no keys"),
        is_warning=True,
    )
