"""Says what to do in a `Situation`, so that obeying loses no write and no command is refused.

The order of the remedies matters. A node that starts behind a broken link, or while the only one
with its keys is silent, may begin without writes that could have been kept. So the network and
silent nodes come first, and nodes are started afterwards.
"""

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.core.journal.disk_errors import disk_remedy
from cluster.management.diagnosis.findings import named
from cluster.management.diagnosis.situation import Cut, Presence, Situation, presence_by
from cluster.net.dial_causes import DialCause

MAKING_ROOM: Final = (
    "reuse one client per process, add nodes, or raise their open file limit "
    "(docs/operating/sizing.md#connections-and-open-files)"
)
CORRECTING_OPTIONS: Final = (
    "nodes refuse each other: correct the option, certificate or secret named in the error"
)
RESTARTING_FOR_OPTIONS: Final = (
    "restart only the misconfigured node, and only to change an option, since nodes reload "
    "certificates and secrets"
)
RATES_OF_A_LEADER: Final = "see the rates to plan for (docs/queues.md#how-many-jobs-a-second)"


def joined(*parts: str) -> str:
    """Join the parts of an advice that are not empty."""
    return "; ".join(filter(None, parts))


def as_consequence(situation: Situation) -> str:
    """Return the advice for a finding that a fault has caused: it names the first remedy."""
    assert situation.is_broken, "there is a cause"
    if situation.strays:
        remedy = (
            f"abandon the cluster formed by {named((each.id for each in situation.strays), ', ')}"
        )
    elif situation.refusals:
        setting = "secret" if _differ_in_secrets(situation.refusals) else "options"
        remedy = f"correct the {setting} of {named(odd_nodes(situation), ', ') or 'the nodes'}"
    elif full := situation.without_room:
        remedy = f"free connections or open files on {named(full, ', ')}"
    elif situation.cuts:
        remedy = _mending(situation.cuts)
    elif silent := situation.that_are(Presence.SILENT):
        remedy = f"check on {named(silent, ', ')}"
    else:
        remedy = f"start {named(situation.that_are(Presence.DOWN), ', ')} again"
    return f"another problem causes this: first {remedy}"


def when_settled(situation: Situation, advice: str) -> str:
    """Postpone an advice whose command needs all nodes and their disks, or a stable ring."""
    if not situation.is_settled:
        when = "all nodes are ready and reach each other, and no ring change is under way"
        return f"not yet, but when {when}: {advice}"
    if failing := situation.failing_disks:
        return f"{for_failing_disks(situation, failing)}; then {advice}"
    return advice


def for_failing_disks(situation: Situation, disks: Sequence[str]) -> str:
    """Return the remedies that these nodes report."""
    remedies = {x.id: (x.status.get("disk") or {}).get("remedy") for x in situation.nodes}
    return named(remedies.get(each) or disk_remedy(None, each) for each in disks)


def with_restarts(situation: Situation, advice: str, only: Sequence[str] = ()) -> str:
    """Make an advice safe for which nodes have to be restarted; `only` names them, if not all."""
    node = only[0] if len(only) == 1 else "NODE"
    advice = when_settled(situation, advice)
    if situation.replicas == 1 and not all(x.has_disk for x in situation.nodes if x.is_owner):
        return f"{advice}; restarting loses unreplicated keys: first run hypercache export FILE"
    if situation.replicas in (1, 2):  # a quorum needs all of them
        return (
            f"{advice}; keys are unavailable while one of their owners restarts: stop one at a "
            f"time, using hypercache drain {node} --force"
        )
    stopping = f"stop only {node}" if len(only) == 1 else "stop one node at a time"
    return f"{advice}; {stopping}, using hypercache drain {node}"


def for_too_small(situation: Situation) -> str:
    """Return the advice about owners without room for their replicas. Waiting would not help."""
    small = named(situation.too_small, ", ")
    return (
        f"give {small} the --memory-max of the other nodes; to lower it on all nodes, reduce it "
        "by at most half per rolling restart"
    )


def keep_running(situation: Situation) -> str:
    """Warn against stopping the nodes that may hold the last replicas; empty if there are none."""
    last = situation.last_replicas
    if not last:
        return ""
    return f"do not stop {named(last, ', ')}, which may hold the last replicas of writes"


def for_load(situation: Situation, busy: Iterable[str]) -> str:
    """Return the advice about these busy nodes.

    Nodes do not measure which part of their load is that of ordered databases, so the advice for a
    leader is conditional.
    """
    general = (
        "slow down the busiest clients (see hypercache top), or give the nodes more CPU "
        "time; add nodes only if all are about equally busy "
        "(docs/operating/sizing.md#headroom-for-the-loss-of-a-node)"
    )
    leaders = sorted(situation.leaders.intersection(busy))
    if not leaders:
        return general
    return (
        f"{general}; if most commands go to an ordered database, more nodes do not help, since one "
        f"core of its leader ({named(leaders, ', ')}) executes them: use a faster core, keep "
        f"caches on the cache port, or send fewer commands; {RATES_OF_A_LEADER}"
    )


def for_crashes(crashing: Sequence[str]) -> str:
    """Return the advice about nodes that crash again and again; empty if there are none."""
    if not crashing:
        return ""
    return (
        f"fix the crashes of {named(crashing, ', ')}: check the end of the log, and look for "
        "out-of-memory kills or a failing liveness probe"
    )


def for_late_answers(situation: Situation) -> str:
    """Return the advice about nodes that answer probes late, or not at all.

    A node with a bad network accuses healthy ones. So only `late_places` names the place.
    A late probe does not show why it was late.
    """
    faults = "packet loss, connection resets or a lack of bandwidth"
    general = f"check these nodes for process pauses, {faults}"
    if situation.is_late_everywhere:
        slower = with_restarts(
            situation, "raise --probe-timeout on all nodes if their network is slow"
        )
        return joined(general, slower)
    steps = [
        f"look for {faults} at {each.nodes[0]}, and for process pauses"
        if len(each.nodes) == 1
        else f"look for {faults} between {' and '.join(each.nodes)}"
        for each in situation.late_places
    ]
    return joined(named(steps) or f"if these numbers grow, {general}", "do not restart any node")


def for_late_disks(situation: Situation, late: Sequence[str]) -> str:
    """Return the advice about some of the `late_disks`."""
    failing = [each for each in late if each in situation.failing_disks]
    hanging = named((each for each in late if each not in situation.failing_disks), ", ")
    steps = joined(
        for_failing_disks(situation, failing),
        hanging and f"find out what is blocking the disk of {hanging}, or replace it",
    )
    page = "docs/alerts/HyperCacheDiskBehind.md"
    return f"{steps} ({page}); the running node then saves everything"


def for_disks_in_change(situation: Situation, disks: Sequence[str]) -> str:
    """Return the advice about a ring change that waits for the disks of these nodes."""
    return f"{for_failing_disks(situation, disks)}, or cancel the ring change (hypercache cancel)"


def for_cuts(situation: Situation) -> str:
    """Return the advice about nodes that cannot reach each other."""
    if situation.refusals:
        return joined(_for_refusals(situation), keep_running(situation))
    broken = [each for each in situation.cuts if each.cause is not DialCause.NO_ROOM]
    slow = "its bandwidth and packet loss, since its last answers were slow, and then "
    suspects = f"{slow * situation.has_slow_cuts}firewalls, --advertise, and the logs of both sides"
    mending = f"{_mending(broken)}: check {suspects}"
    return joined(
        MAKING_ROOM if len(broken) < len(situation.cuts) else "",
        mending if broken else "",
        keep_running(situation),
    )


def odd_nodes(situation: Situation) -> list[str]:
    """Return the nodes that are at odds with one larger group; empty if there is no such split."""
    sides = sides_of(situation.refusals)
    groups = {tuple(others) for others in sides.values()}
    if len(groups) != 1:
        return []
    [group] = groups
    return sorted(sides) if len(sides) < len(group) else []


def _differ_in_secrets(refusals: Sequence[Cut]) -> bool:
    return all(each.cause is DialCause.SECRET for each in refusals)


def _has_node_without_cuts(situation: Situation) -> bool:
    ends = {node_id for each in situation.cuts for node_id in (each.source, each.target)}
    return any(each.id not in ends for each in situation.with_ring)


def _for_refusals(situation: Situation) -> str:
    """Return the advice about members that refuse each other; it names the odd ones, if any."""
    refusals = situation.refusals
    odd = odd_nodes(situation)
    involved = {node_id for each in refusals for node_id in (each.source, each.target)}
    odd_names, others = named(odd, ", "), named(sorted(involved.difference(odd)), ", ")
    if _differ_in_secrets(refusals):
        remedy = (
            f"give {odd_names} the secret of {others}" if odd else f"give {others} the same secret"
        )
        opening = "nodes refuse each other:"
        if _has_node_without_cuts(situation):  # the refusals may be from before a correction
            opening = "wait a minute, since other nodes accept both sides; if this persists,"
        return (
            f"{opening} {remedy}, in the secret_file that --auth-file names; "
            "do not restart any node: nodes reload that file and reconnect within a minute"
        )
    if not odd:
        return joined(CORRECTING_OPTIONS, RESTARTING_FOR_OPTIONS)
    return joined(
        f"{CORRECTING_OPTIONS}, on {odd_names}", RESTARTING_FOR_OPTIONS, f"leave {others} running"
    )


def _mending(cuts: Sequence[Cut]) -> str:
    sides = (f"between {one} and {', '.join(others)}" for one, others in sides_of(cuts).items())
    return f"fix the network {', '.join(sides)}"


def sides_of(cuts: Sequence[Cut]) -> dict[str, list[str]]:
    """Return for some nodes the peers that they are cut from, the node with most cuts first.

    Each cut appears once, whatever its direction.
    """
    pairs = {frozenset((each.source, each.target)) for each in cuts}
    sides = {}
    while pairs:
        counts = Counter(node_id for pair in pairs for node_id in pair)
        most_cut = max(sorted(counts), key=counts.__getitem__)
        its_pairs = {pair for pair in pairs if most_cut in pair}
        sides[most_cut] = sorted(node_id for pair in its_pairs for node_id in pair - {most_cut})
        pairs -= its_pairs
    return sides


def for_absent(situation: Situation, silent: Sequence[str], down: Sequence[str]) -> str:
    """Return the advice about nodes that do not answer.

    Args:
        situation: the state of the cluster.
        silent: names or addresses of those that may still run.
        down: those whose processes have exited.
    """
    steps = [for_crashes([each for each in (*silent, *down) if each in situation.crashing])]
    if silent:
        steps.append(
            f"check on {', '.join(silent)}: if the process is running, it is frozen, starved of "
            "CPU or open files, or cut off, so resume it or fix its machine or network; if it "
            f"has exited, start it {_as_before(situation)}, and move it only if its machine is lost"
        )
    if down:
        then = "then " if silent else ""
        steps.append(f"{then}start {', '.join(down)} again, {_as_before(situation)}")
        steps.append(
            "if a process is still running there, do not stop it, and check --advertise and "
            "firewalls"
        )
    return joined(*steps, keep_running(situation))


def for_replacing(situation: Situation) -> str:
    """Advise to replace an absent owner by a node without keys; empty if that is not possible.

    Only the operator knows whether the missed node will return.
    """
    lost, idle = situation.replaceable, situation.idle
    if not (lost and idle):
        return ""
    successor = situation.successor_of(lost)
    new = successor if successor in idle else idle[0]
    command = f"hypercache plan replace {lost} --with {new} --commit"
    return f"if {lost} is permanently lost, run this instead: {command}"


def for_addresses(situation: Situation, causes: Mapping[str, DialCause]) -> str:
    """Return the advice about nodes that are known only by their addresses and failed dials."""
    names = {each: list[str]() for each in Presence}
    for address, cause in causes.items():
        names[presence_by([cause])].append(f"the node at {address}")
    if names[Presence.REFUSING]:
        return joined(CORRECTING_OPTIONS, RESTARTING_FOR_OPTIONS)
    return for_absent(situation, names[Presence.SILENT], names[Presence.DOWN])


def _as_before(situation: Situation) -> str:
    """Return the options with which a member comes back. Without a seed it may found a cluster."""
    options = "with the same options as before (--node-id, --data-dir)"
    if situation.with_ring:
        options += f" and also --seed {shlex.quote(situation.with_ring[0].address)}"
    return options


def for_strays(situation: Situation) -> str:
    """Return the advice about nodes that have formed a second cluster."""
    ids = ", ".join(each.id for each in situation.strays)
    home = situation.with_ring[0]
    holders = {
        node.status["ring"]["digest"]: node for node in situation.strays if node.status["records"]
    }
    exports = [_copying("export", node.target, node.id) for node in holders.values()]
    imports = [_copying("import", home.target, node.id) for node in holders.values()]
    them = "it" if len(situation.strays) == 1 else "them"
    disks = " an empty --data-dir," if any(each.has_disk for each in situation.strays) else ""
    options = f"--seed {shlex.quote(home.address)},{disks} and no --bootstrap-expect"
    failing = [each.id for each in situation.strays if each.id in situation.failing_disks]
    # These nodes may have answered through a relay, which `export` and `import` cannot use.
    targets = ", ".join(node.target for node in (*holders.values(), home))
    steps = [
        f"clusters never merge, so abandon the cluster formed by {ids}",
        for_failing_disks(situation, failing),  # else an export cannot read ordered databases
        f"work on a machine that can connect to {targets}" if exports else "",
        *(f"save its keys using {each}" for each in exports),
        f"only then stop {ids}, and start {them} with {options}",
        *(f"later, when all nodes are ready, run {each} --skip-existing" for each in imports),
    ]
    if imports:
        steps.append(
            "a key that exists in both clusters keeps the larger cluster's value, unless you use "
            "--overwrite instead"
        )
    return joined(*steps)


def _copying(command: str, target: str, holder_id: str) -> str:
    """Return the command that copies keys between a cluster and the file of their holder."""
    return shlex.join(["hypercache", command, "--target", target, f"{holder_id}.hc"])


def for_seeds(situation: Situation) -> str:
    """Return the advice about seeds that lead to no node."""
    failures = situation.failed_seeds
    correcting = f"correct --seed of {named(dict.fromkeys(x.source for x in failures), ', ')}"
    if situation.is_broken:
        return as_consequence(situation)
    if situation.with_ring:
        return with_restarts(situation, f"start the seed node, or {correcting}")
    causes = {each.target: each.cause for each in failures}
    return f"{for_addresses(situation, causes)}; if there is no such node, {correcting}"


def for_founding(situation: Situation) -> str:
    """Return the advice for nodes that run and reach each other, but of which none has a ring."""
    mount = ""
    if situation.has_disks:
        mount = "if the cluster had data, mount the volumes for --data-dir, and restart all nodes"
    return joined(
        mount,
        "if the cluster has more nodes, start them or fix their network",
        f"otherwise, restart all nodes with --bootstrap-expect {len(situation.nodes)} "
        "(docs/operating/troubleshooting.md#after-a-full-outage)",
    )
