"""Checks of `hypercache doctor` about the data: was any lost, is it safe, is there room?"""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from cluster.client.control.answers import replicas_per_key
from cluster.core.disk_budget import JOURNAL_MULTIPLE
from cluster.core.journal.disk_errors import DAMAGE_RUNBOOK
from cluster.core.reserved_keys import DATABASES
from cluster.core.ring.plan import lone_founder_advice
from cluster.core.ring.waiting import void_text
from cluster.core.telemetry.history import STEP_S
from cluster.management.diagnosis.advice import (
    for_failing_disks,
    for_late_disks,
    for_replacing,
    for_too_small,
    joined,
    when_settled,
    with_restarts,
)
from cluster.management.diagnosis.answers import span_text
from cluster.management.diagnosis.findings import (
    Check,
    Finding,
    judged,
    named,
    nodes_that,
    share_text,
)
from cluster.management.diagnosis.node_answers import DAY_S, NodeAnswers, age_text
from cluster.management.diagnosis.ordered_checks import check_ordered
from cluster.management.diagnosis.situation import BEHIND_S, Situation
from cluster.parsing.values import size_text

LOSS_TOLD_S: Final = DAY_S
"""How long a possible loss counts as wrong. Nothing can repair it, so afterwards it is a
warning."""
EVICTED_SHARE_MAX: Final = 0.1
"""Share of all keys that may be evicted in an hour; if more are, memory is too small."""
EVICTED_FEW: Final = 100
"""Fewer evictions are not given as a share of the keys."""
MEMORY_SHARE_MAX: Final = 0.9
"""Share of `--memory-max` in use above which there is a warning."""
DISK_SHARE_MAX: Final = 0.8
"""Share of the usable disk space that the data may need without a warning."""
STATE_SHARE_MAX: Final = 0.5
"""Share of the limit on state above which there is a warning."""
EXPIRY_LOOK_S: Final = 7 * DAY_S
"""Time before a certificate expires at which there is a warning."""
EXPIRY_WRONG_S: Final = 2 * DAY_S
"""Time before it expires at which it counts as wrong: afterwards, others refuse the node."""
GONE_SHARE_MAX: Final = 0.1
"""Share of `--memory-max` above which tombstones and markers are named as a cause."""
RECENT_S: Final = 120
"""How long a disk that has had trouble for over half this time is still reported."""


def check_data(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module, the gravest first; at least one node must have answered."""
    nodes = situation.nodes
    yield check_ownership(situation)
    if situation.survey.databases is not None:
        yield check_ordered(situation, situation.survey.databases)
    yield _losses(situation)  # a database that is affected is named first
    yield from _scripts(situation)
    yield _state(situation)
    yield _memory(situation)
    yield from _void(situation)
    if situation.has_disks:
        yield _disks(situation)
        yield _quarantined(situation)
    yield _certificates(nodes)


def _scripts(situation: Situation) -> Iterator[Finding]:
    """Check for nodes that have refused scripts, as those of Celery's workers."""
    counts = {each.id: each.metric("scripts_without_lua_total") for each in situation.nodes}
    if seen := named(f"{node} has refused {count:.0f}" for node, count in counts.items() if count):
        advice = with_restarts(situation, "install it on all nodes (pip install lupa)")
        headline = "Scripts are refused because the `lua` extra is missing"
        yield judged(Check.LUA, seen, advice, headline=headline)


def _losses(situation: Situation) -> Finding:
    """Check whether writes may be lost, since too many owners of a key restarted at once."""
    check = "no writes were lost"
    losses = {each: loss for each in situation.nodes if (loss := each.status["loss"])}
    if not losses:
        return judged(check, wrong="", advice="", well="as far as the nodes know", headline="")
    share = max(x["partitions"] / max(x["partitions"], at.partitions) for at, x in losses.items())
    age_s = min(at.status["wall_ms"] - x["until_ms"] for at, x in losses.items()) / 1000
    wrong = (
        f"writes to {share_text(share)} may be lost if they were made "
        f"{span_text([*losses.values()])}: too many of their owners restarted at once, according "
        f"to {named((each.id for each in losses), ', ')}"
    )
    backup = "import --skip-existing restores missing keys from a backup, even deleted ones"
    if all(each["from_ms"] for each in losses.values()):
        backup = "the disks have all earlier writes, so import no backup"
    advice = when_settled(
        situation,
        f"find out why these owners exited, and repeat the lost writes if you can; {backup} "
        "(docs/alerts/HyperCacheDataLoss.md); then run hypercache acknowledge-loss",
    )
    headline = f"Writes to {share_text(share)} may be lost"
    return judged(check, wrong, advice, headline=headline, is_warning=age_s > LOSS_TOLD_S)


def _state(situation: Situation) -> Finding:
    """Check whether state, which is never evicted, nears its limit or has reached it."""
    large = [each for each in situation.nodes if _state_share(each) > STATE_SHARE_MAX]
    large.sort(key=_state_share, reverse=True)
    seen = [
        f"{each.id} holds {size_text(each.status['protected_bytes'])} of the "
        f"{size_text(each.status['protected_bytes_max'])} allowed"
        for each in large
    ]
    advice = "delete keys, or raise --memory-max"
    if large and (largest := large[0].status["largest_state"]):
        seen.insert(0, f"most state is in {largest['keys']}")
        advice = largest["advice"]
    room = "memory"
    if _are_limited_by_disks(large):
        room, advice = "disk space", _for_small_disks(each.id for each in large)
    is_refused = any(map(_refuses_state, large))
    result = "are refused" if is_refused else "will be refused when it is full"
    return judged(
        "there is room for state",
        named(seen),
        f"keys from conditional or modifying calls are never evicted: {advice}",
        "less than half of its limit is used",
        headline=f"State takes over half of its {room}, and writes {result}",
        is_warning=not is_refused,
    ).about(each.id for each in large)


def _state_share(node: NodeAnswers) -> float:
    limit_bytes = node.status.get("protected_bytes_max")
    return float(node.status["protected_bytes"] / limit_bytes) if limit_bytes else 0.0


def _refuses_state(node: NodeAnswers) -> bool:
    return _state_share(node) > MEMORY_SHARE_MAX and node.in_an_hour("full_refusals_total") >= 1


def _memory(situation: Situation) -> Finding:
    """Check whether nodes evict values or refuse writes because memory is full, or soon will."""
    nodes = situation.nodes
    # Where several problems apply, a later headline replaces an earlier one.
    evicted = sum(each.metric("evicted_total") for each in nodes)
    evicted_share = _evicted_share(nodes)
    too_small = situation.too_small
    full = [each for each in nodes if _is_nearly_full(each) or each.id in too_small]
    refusing = (each for each in full if not _refuses_state(each))  # `_state` reports the others
    refused_per_hour = sum(each.in_an_hour("full_refusals_total") for each in refusing)
    if full:  # leaders refuse these for the full owners
        refused_per_hour += sum(each.in_an_hour("ordered_refused_full_total") for each in nodes)
    seen = [_memory_use_text(each) for each in full]
    headline = nodes_that((each.id for each in full), "is low on memory", "are low on memory")
    affected = [each for each in nodes if each in full or each.metric("evicted_total")]
    lacks_disk = _are_limited_by_disks(affected)
    cause = "disk space is short" if lacks_disk else "memory is full"
    if evicted:
        headline = f"Keys were evicted because {cause}"
    if refused_per_hour >= 1:
        headline = f"Writes are refused because {cause}"
        seen.insert(0, f"nodes refuse writes, {refused_per_hour:.0f} per hour")
    if evicted:
        rate = f", {share_text(evicted_share)} per hour" if evicted >= EVICTED_FEW else ""
        seen.insert(0, f"{evicted:.0f} values were evicted so far{rate}")
    more_memory = "add nodes (hypercache plan join), or raise --memory-max on all nodes"
    if any(map(_marker_bytes, full)):
        more_memory += ", or --tombstone-bytes-max"
    advice = f"use shorter TTLs; {with_restarts(situation, more_memory)}"
    if any(map(_is_mostly_ordered, full)):
        more_for_rows = "raise --memory-max on all nodes, since each owner holds a database whole"
        advice = (
            "let the queues of the ordered databases drain, or delete keys (hypercache "
            "large-keys); if --resp-ordered-evict lacks a database that is only a cache, add it; "
            f"otherwise {with_restarts(situation, more_for_rows)}"
        )
    if any(map(_marker_bytes, full)):
        advice = (
            f"tombstones are purged within minutes while all owners are running; otherwise {advice}"
        )
    if full and {each.id for each in full} <= set(situation.low_limits):
        small = [each.id for each in full]
        headline = nodes_that(small, "has too low a memory limit", "have too low a memory limit")
        advice = for_too_small(situation) if too_small else _for_low_limits(situation, small)
    elif lacks_disk:
        advice = _for_small_disks(each.id for each in affected)
    return judged(
        "there is memory for all values",
        named(seen),
        advice,
        "within --memory-max",
        headline=headline,
        is_warning=refused_per_hour < 1 and evicted_share < EVICTED_SHARE_MAX,
    ).about(each.id for each in affected)


def _are_limited_by_disks(nodes: Sequence[NodeAnswers]) -> bool:
    """Whether there are nodes, and more memory would let none of them hold more records."""
    return bool(nodes) and all(each.status.get("is_limited_by_disk") for each in nodes)


def _for_small_disks(ids: Iterable[str]) -> str:
    return (
        f"free space on the disk of {named(ids, ', ')}, or enlarge it, or store less: let "
        "queues drain, or delete keys. Compaction needs up to two thirds of the space "
        "(docs/alerts/HyperCacheDiskFilling.md)"
    )


def _is_mostly_ordered(node: NodeAnswers) -> bool:
    """Whether rows take most of its memory, or most of its records are pages of release 0.10.0."""
    status = node.status
    has_many_pages = status.get("ordered_records", 0) > max(status["keys"], len(DATABASES) + 1)
    return bool(has_many_pages or 2 * status.get("row_bytes", 0) > status["memory_bytes"])


def _memory_use_text(node: NodeAnswers) -> str:
    used = size_text(node.status["memory_bytes"])
    text = f"{node.id} uses {used} of {size_text(int(node.memory_size_bytes))}"
    if row_bytes := node.status.get("row_bytes"):
        text += f", {size_text(row_bytes)} of it for ordered databases"
    elif node.status.get("ordered_records", 0) > len(DATABASES) + 1:  # pages, not only registers
        text += f" for ordered databases and {node.status['keys']:,} other keys"
    if gone_bytes := _marker_bytes(node):
        text += f", {size_text(gone_bytes)} of it for tombstones"
    return text


def _for_low_limits(situation: Situation, small: Sequence[str]) -> str:
    """Name both ways for nodes with less memory than the others: that may be intended."""
    raising = f"give {named(small, ', ')} the --memory-max of the other nodes"
    advice = with_restarts(situation, raising, small)
    shares = {each["id"]: each for each in situation.ring.get("nodes", ())}
    if len(shares) <= situation.replicas or not shares.keys() >= set(small):
        return advice  # every owner holds all keys, whatever its weight
    weights = [f"{each}={shares[each]['weight'] / 2:g}" for each in small]
    command = shlex.join(["hypercache", "plan", "weight", *weights, "--commit"])
    return f"{advice}; if the lower limit is intended, run this instead: {command}"


def _marker_bytes(node: NodeAnswers) -> int:
    """Return the bytes of `--memory-max` that tombstones and markers take; 0 if they are few."""
    status = node.status
    counted = int(status.get("tombstone_bytes", 0) - status.get("tombstone_bytes_max", 0))
    return counted if counted > GONE_SHARE_MAX * status["memory_max"] else 0


def _void(situation: Situation) -> Iterator[Finding]:
    """Warn of void members: those whose replicas no longer count after a long absence."""
    void = situation.void
    if not void:
        return
    advice = (
        "an excluded (void) member recovers automatically once it stays up, reaches all other "
        "nodes and can write to its disk, which may take ten minutes; until then, do not stop "
        "another node"
    )
    headline = nodes_that(void, "is excluded from quorums", "are excluded from quorums")
    wrong = named(map(void_text, void))
    yield judged("all members hold copies", wrong, advice, headline=headline, is_warning=True)


def _is_nearly_full(node: NodeAnswers) -> bool:
    """Whether the records of a node take nearly all memory that they may, apart from caches."""
    status = node.status
    cache_bytes = sum(each["row_bytes"] for each in status.get("logs", ()) if each.get("is_cache"))
    return any(
        status.get(limit) and status[used] - cache_bytes > MEMORY_SHARE_MAX * status[limit]
        for used, limit in (("memory_bytes", "memory_max"), ("row_bytes", "row_bytes_max"))
    )


def _evicted_share(nodes: Sequence[NodeAnswers]) -> float:
    """Return the share of all keys evicted per hour; each eviction is counted at one node only."""
    evicted = sum(each.in_an_hour("evicted_total") for each in nodes)
    held = sum(each.status["keys"] for each in nodes)
    replicas = max(replicas_per_key(each.ring) if each.ring else 1 for each in nodes)
    return float(evicted / max(1.0, held / max(1, replicas) + evicted))


def _disks(situation: Situation) -> Finding:
    """Check that all owners have a disk, and that these work and have room."""
    nodes = situation.nodes
    behind = {each.id: each.metric("journal_behind_seconds") for each in nodes}
    failures = {each.id: (each.status.get("disk") or {}).get("failure") for each in nodes}
    late = situation.late_disks
    seen = []
    for node in late:
        cause = f": {failures[node]}" if failures[node] else ", although no write has failed"
        seen.append(f"{node} has not saved its changes for {age_text(behind[node])}{cause}")
    advice, headlines = [], []
    if late:
        headlines.append(nodes_that(late, "is not saving to disk", "are not saving to disk"))
        advice.append(for_late_disks(situation, late))
    full = [each.id for each in nodes if (each.status.get("disk") or {}).get("is_full")]
    if small := {x.id: text for x in nodes if x.id not in late and (text := _lack_of_space(x))}:
        seen += small.values()
        lack = "no room for more data on disk" if full else "too little disk space"
        headlines.append(nodes_that(full or small, f"has {lack}", f"have {lack}"))
        advice.append(_for_small_disks(small))
    if unreliable := [x.id for x in nodes if x.id not in late and _has_unreliable_disk(x)]:
        seen += [f"{x} saves now, but has often failed to in the last minutes" for x in unreliable]
        headlines.append(nodes_that(unreliable, "has an unreliable disk", "have unreliable disks"))
        advice.append(for_failing_disks(situation, unreliable))
    if slow := situation.slow_disks:
        seen += [f"{text} on {node}" for node, text in slow.items()]
        headlines.append(nodes_that(slow, "has a slow disk", "have slow disks"))
        advice.append(
            f"look for other users of the disk of {named(slow, ', ')}, or move --data-dir to a "
            "faster one: writes wait for the disks of a majority of their owners"
        )
    if damaged := [each.id for each in nodes if each.metric("journal_damaged")]:
        seen.append(f"the journal of {named(damaged, ', ')} was damaged when it was loaded")
        headlines.append(nodes_that(damaged, "had a damaged journal", "had damaged journals"))
        advice.append(f"check the disk for errors ({DAMAGE_RUNBOOK})")
    if without := [each.id for each in nodes if each.is_owner and not each.has_disk]:
        seen.append(
            f"there is no --data-dir on {named(without, ', ')}, so writes may be lost when all "
            "nodes stop"
        )
        headlines.append(nodes_that(without, "has no disk", "have no disk"))
        advice.append(with_restarts(situation, "give --data-dir to the nodes that lack it"))
    return judged(
        Check.DISKS,
        named(seen),
        "; ".join(advice),
        "with --data-dir",
        headline=next(iter(headlines), ""),
        passed="Disks are up to date",
        is_warning=not (late or full),
    ).about([*late, *small, *unreliable, *slow, *damaged, *without])


def _lack_of_space(node: NodeAnswers) -> str:
    """Describe a disk that is nearly too small for the data, or too small for `--memory-max`."""
    disk = node.status.get("disk") or {}
    if "usable_bytes" not in disk:  # it has no disk, or runs an earlier release
        return ""
    what, needed_bytes = "its data", disk["needed_bytes"]
    for_limit_bytes = int(JOURNAL_MULTIPLE * node.status["memory_max"])
    if not disk["is_full"]:
        if 0 < for_limit_bytes <= disk["usable_bytes"]:  # a full cache may then use nearly all
            return ""
        if needed_bytes <= DISK_SHARE_MAX * disk["usable_bytes"]:
            what, needed_bytes = "its --memory-max", for_limit_bytes
    if not needed_bytes:
        return ""
    return (
        f"{node.id} needs {size_text(needed_bytes)} of disk space for {what}, and has room for "
        f"{size_text(disk['usable_bytes'])}"
    )


def _has_unreliable_disk(node: NodeAnswers) -> bool:
    """Whether its disk has failed or hung for some time, even if it worked in between."""
    ages_s = [
        STEP_S * (node.samples[-1].number - each.number)
        for each in node.samples
        if each.disk_failures or each.disk_behind_s > BEHIND_S
    ]
    return bool(ages_s) and ages_s[-1] < RECENT_S and ages_s[0] - ages_s[-1] > RECENT_S / 2


def _quarantined(situation: Situation) -> Finding:
    """Check for quarantined journals: they may have the only replicas of keys."""
    nodes = situation.nodes
    sizes = {each.id: (each.status.get("disk") or {}).get("set_aside_bytes") for each in nodes}
    names = named((f"{node} ({size_text(size)})" for node, size in sizes.items() if size), ", ")
    return judged(
        "no records are set aside",
        names and f"records that the cluster may lack are in .old or .damaged files on {names}",
        when_settled(
            situation,
            "if keys are missing, hypercache restore DIR --skip-existing adds them from the "
            "--data-dir of these nodes, including deleted ones; if none are, delete those files "
            "(docs/operating/disk.md#records-that-were-set-aside)",
        ),
        "as far as the nodes know",
        headline="Records were quarantined, so keys may be missing",
        passed="No records are quarantined",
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
        Check.CERTIFICATES,
        wrong,
        "renew them (docs/security.md#tls), which needs no restart; nodes and "
        "clients refuse a node whose certificate has expired",
        "valid for at least a week" if left_s else "there are none",
        headline=f"A certificate {when}",
        passed="No certificate expires soon",
        is_warning=least_s > EXPIRY_WRONG_S,
    )


def check_ownership(situation: Situation) -> Finding:
    """Warn of nodes that own no keys. It is an error if keys have too few replicas meanwhile."""
    idle = situation.idle
    wanted = max(each.status.get("replication_factor", 0) for each in situation.nodes)
    lacks_replicas = 0 < situation.replicas < wanted
    headline = nodes_that(idle, "owns no keys", "own no keys")
    seen = f"requests are only forwarded by {named(idle, ', ')}"
    if lacks_replicas:
        replicas = "1 replica" if situation.replicas == 1 else f"{situation.replicas} replicas"
        headline = f"Keys have only {replicas} of {wanted}"
        seen = f"no keys are stored on {named(idle, ', ')}, so each key has only {replicas}"
    joining = when_settled(situation, f"run hypercache plan join {' '.join(idle)} --commit")
    for each in situation.with_ring:
        if idle and each.status.get("founds_alone") and len(each.ring.get("nodes", ())) == 1:
            joining = lone_founder_advice(each.id, idle[0])
    if not (lacks_replicas or situation.absent):
        draining = " and ".join(f"hypercache drain {each}" for each in idle)
        joining += f"; or, to finish shrinking the cluster, run {draining}"
    return judged(
        "every node owns keys",
        seen if idle else "",
        joined(joining, for_replacing(situation)),
        headline=headline,
        is_warning=not lacks_replicas,
    )
