"""A hand-made run that contains everything that a report can show; equal seeds make equal runs."""

import random

import attrs

from chaos.history.operations import Action, History, Operation, OperationOutcome
from chaos.history.result import Flow, Run, RunEvent, Verdict
from chaos.history.violation import Violation

DURATION_S = 60.0
NODES = ("n1", "n2", "n3", "n4", "n5")
ACTIONS = (Action.GET, Action.GET, Action.SET, Action.SET, Action.DELETE, Action.TOUCH)
TYPES = ("Put", "PutAck", "Fetch", "FetchReply", "Repair")

ERRORS = {
    OperationOutcome.OK: "",
    OperationOutcome.FAILED: "Unavailable: 1 of 2 owners",
    OperationOutcome.UNKNOWN: "Timeout: no answer in 1 s",
}


def sample_run(operations=2_000, *, violated=True, seed=7):
    rng = random.Random(seed)
    history = _history(rng, operations)
    run = Run(
        scenario="partition_and_heal",
        seed=seed,
        nodes=len(NODES),
        simulated=True,
        verdict=Verdict.VIOLATED if violated else Verdict.HELD,
        history=history,
        events=_events(),
        flows=_flows(rng, history.operations),
        members=_members(),
        counters={f"replicator.count_{place}": float(place % 7) for place in range(60)},
        duration_s=DURATION_S,
        digest="5f0c9a3b",
        command=f"python -m chaos run partition_and_heal --seed {seed} --nodes {len(NODES)}",
        trace_dir="traces" if violated else "",
    )
    return attrs.evolve(run, violations=_violations(history.operations)) if violated else run


def _history(rng, count, clients=5, keys=12):
    """Return the operations of some clients, each with one at a time, recorded in the order of
    time.
    """
    free_at_s = {f"c{place + 1}": rng.random() * 0.1 for place in range(clients)}
    gap_s = 0.9 * DURATION_S * clients / max(count, 1)
    steps = []
    for number in range(count):
        client = min(free_at_s, key=lambda name: (free_at_s[name], name))
        begin_s = free_at_s[client]
        action = rng.choice(ACTIONS)
        outcome, took_s = _fate(rng, begin_s)
        fields = (client, action, f"k{rng.randrange(keys)}", outcome, rng.random() < 0.8)
        steps.append((begin_s, number, "begin", fields))
        steps.append((begin_s + took_s, number, "end", fields))
        free_at_s[client] = begin_s + max(took_s, gap_s * rng.uniform(0.6, 1.3))
    return _played(sorted(steps))


def _fate(rng, at_s):
    """Return the outcome and duration of an operation: during the partition many are slow or
    fail.
    """
    hard = 20 < at_s < 35
    took_s = rng.expovariate(1 / (0.25 if hard else 0.004)) + 0.001
    luck = rng.random()
    if not hard or luck > 0.25:
        return OperationOutcome.OK, took_s
    return (OperationOutcome.UNKNOWN if luck < 0.12 else OperationOutcome.FAILED), took_s


def _played(steps):
    history = History()
    numbers = {}
    for at_s, place, what, (client, action, key, outcome, present) in steps:
        if what == "begin":
            value = f"v{place}" if action is Action.SET else None
            numbers[place] = history.begin(
                client, action, key, at_s=at_s, level="QUORUM", value=value
            )
            continue
        reads = action is Action.GET and outcome is OperationOutcome.OK and present
        history.end(
            numbers[place],
            at_s,
            outcome,
            value=f"v{max(0, place - 3)}" if reads else None,
            stamp=f"{1_700_000_000_000 + place}.0@n1" if outcome is OperationOutcome.OK else "",
            error=ERRORS[outcome],
            chain=0xA000000000000000 + place,
        )
    return history


def _events():
    return (
        RunEvent(at_s=0.0, end_s=50.0, kind="phase", text="faults"),
        RunEvent(at_s=50.0, end_s=60.0, kind="phase", text="settling"),
        RunEvent(at_s=5.0, end_s=40.0, kind="fault", text="drop 10 %", subjects=("n*", "n*")),
        RunEvent(
            at_s=20.0,
            end_s=35.0,
            kind="fault",
            text="partition n1 n2 | n3 n4 n5",
            subjects=NODES,
        ),
        RunEvent(
            at_s=44.0, end_s=None, kind="fault", text="clock of n3 is 300 ms fast", subjects=("n3",)
        ),
        RunEvent(at_s=41.0, kind="node", text="crash n4", subjects=("n4",)),
        RunEvent(at_s=46.0, kind="node", text="restart n4", subjects=("n4",)),
    )


def _members():
    changes = [(0.0, node, "up") for node in NODES]
    changes += [(41.0, "n4", "crashed"), (46.0, "n4", "starting"), (47.5, "n4", "up")]
    changes += [(22.0, "n5", "paused"), (27.0, "n5", "up")]
    changes += [(24.0, "n2", "unreachable"), (36.0, "n2", "up")]
    return tuple(changes)


def _flows(rng, operations):
    found = []
    for each in operations:
        client, node = each.client, rng.choice(NODES)
        at_s = each.invoke_s + 0.0005
        step_s = max(1e-4, (each.complete_s - each.invoke_s) / 4)
        found.append(_flow(at_s, client, node, "Request", each))
        for other in rng.sample(NODES, 2):
            if other == node:
                continue
            lost = "partition" if each.outcome is not OperationOutcome.OK else ""
            found.append(_flow(at_s + step_s, node, other, rng.choice(TYPES), each, lost=lost))
            if not lost:
                found.append(_flow(at_s + 2 * step_s, other, node, "PutAck", each))
        if each.outcome is OperationOutcome.OK:
            found.append(_flow(each.complete_s, node, client, "Reply", each))
    return tuple(sorted(found, key=lambda flow: flow.at_s))


def _flow(at_s, source, target, type_, operation, lost=""):
    return Flow(
        at_s=at_s,
        source=source,
        target=target,
        types=(type_, "Clock"),
        size_bytes=120,
        lost=lost,
        chains=(operation.chain,),
    )


def _violations(operations):
    """Return two hand-made violations: a stale read in the middle, and a lost write at the end."""
    middle = operations[len(operations) // 2 :]
    written = next(each for each in middle if each.action is Action.SET)
    later = [each for each in middle if each.invoke_s > written.complete_s]
    read = next(each for each in later if each.action is Action.GET and each.value)
    stale = (
        f"{read.client} read {read.value!r} although {written.value!r} had been written before"
        " that read began."
    )
    last = operations[-1]
    return (
        Violation("regular reads", stale, read.key, read.invoke_s, (written, read), ("n2",)),
        Violation(
            "durability", "An acknowledged write is gone.", last.key, last.complete_s, (last,)
        ),
    )


def operation(number, invoke_s, complete_s, **fields):
    """Return an operation; fields that are not given have defaults."""
    defaults = {
        "client": "c1",
        "action": Action.SET,
        "key": "k",
        "value": f"v{number}",
        "outcome": OperationOutcome.OK,
        "level": "QUORUM",
    }
    return Operation(number=number, invoke_s=invoke_s, complete_s=complete_s, **(defaults | fields))
