"""Compares the trace views with what really happened in a simulated run with one fault.

`python -m tests.chaos.traces.truth SEEDS` runs all cases, and prints the share of unknown causes.
"""

import contextlib
import io
import itertools
import json
import re
import sys
import tempfile
from collections import Counter, defaultdict
from pathlib import Path

from loguru import logger

from actors.__main__ import main
from actors.tracing import TraceReader
from tests.chaos.kit.playing import play

FAULTY = "n3"
FAULTS = {
    "pause": lambda world: world.pause(FAULTY),
    "lag": lambda world: world.lag(FAULTY, 120),
    "delay": lambda world: world.delay(FAULTY, "*", 80, 120),
    "drop": lambda world: world.drop("*", FAULTY, 0.4),
    "clog": lambda world: world.clog(FAULTY, "*", both=True),
    "isolate": lambda world: world.isolate(FAULTY),
    "actor": lambda world: world.freeze_actor(FAULTY, "replicator"),
    "disk": lambda world: world.slow_disk(FAULTY, 100),
}
LOADS = {"busy": (120, 0.8), "idle": (4, 4.0)}
"""Calls per second, and the duration of the fault."""
MIX = {"get": 8, "get_many": 1, "set": 1, "set_ttl": 4, "set_many": 1, "delete": 2}
SLOW_MS = 50
NO_CAUSE = ("(cause unknown)", "no answer reached", "its records are missing", "or nothing reached")


def record(fault, load, seed, folder):
    """Run one case, write its traces, and return the operations of its history."""
    rate, fault_s = LOADS[load]
    operations = []

    async def scenario(world):
        levels = ("ALL", "QUORUM", "ONE", "LINEARIZABLE")
        plan = {"clients": 4, "keys": 5, "levels": levels, "mix": MIX, "ttl_s": (0.02, 0.4)}
        async with world.workload(rate=rate, **plan):
            await world.sleep(1)
            handle = FAULTS[fault](world)
            await world.sleep(fault_s)
            handle.stop()
            await world.sleep(0.4)
        operations.extend(world.history.operations)

    options = {"data_dir": "disk", "fsync_interval_s": 0} if fault == "disk" else {}
    play(scenario, seed=seed, trace_dir=folder, trace=True, options=options)
    return operations


def view(*arguments):
    with contextlib.redirect_stdout(io.StringIO()) as output:
        assert main([*map(str, arguments), "--json"]) == 0
    return list(map(json.loads, output.getvalue().splitlines()))


def requests_by_call(folder):
    requests = defaultdict(set)
    for path in folder.glob("c*.trace"):
        with TraceReader(path) as reader:
            for each in reader:
                if each.kind == "attempt":
                    requests[each.chain_id].add(f"{each.message_id:x}")
    return requests


def key_errors(operations, folder, counts):
    """Yield each difference between `--key` and the history."""
    rows = view(folder, *{f"--key={each.key}" for each in operations})
    requests = requests_by_call(folder)
    explained = set()
    for op in operations:
        own = [x for x in rows if x["key"] == op.key and x["chain"] in requests[op.chain]]
        own = [x for x in own if x["event"] != "write-back"]  # a coordinator's repair
        explained.update(map(id, own))
        # A conditional delete of an absent key then looks for a running load to cancel.
        is_void_delete = op.action == "delete" and not op.stamp
        events = {op.action, "get"} if is_void_delete else {op.action}
        if any(row["caller"] != op.client or row["event"] not in events for row in own):
            yield "caller", op, own
        if op.outcome != "ok":
            continue
        counts["operations"] += 1
        # A call may send several requests, and returns the answer to one of them.
        if any(matches(row, op, operations) for row in own):
            is_miss = op.action == "get" and op.value is None
            counts["misses"] += is_miss
            counts["misses with a reason"] += is_miss and any(row["reason"] for row in own)
        elif any(row["result"] == "answers differ" for row in own):
            counts["answers differ"] += 1
        else:
            yield "result", op, own
    yield from (("invented", row) for row in rows if row["result"] and id(row) not in explained)


def matches(row, op, operations):
    if op.action == "get" and op.value is None:
        return row["result"] == "miss" and row["reason"] in true_reasons(row, op, operations)
    if op.action == "delete" and not op.stamp:  # at LINEARIZABLE, an absent key is left alone
        return "unchanged" in row["outcomes"].values()
    result = {"get": "hit", "set": "stored", "delete": "deleted"}[op.action]
    if op.action == "set" and abs((row["ttl_s"] or 0) - (op.ttl_s or 0)) > 0.002:
        return False
    return row["result"] == result and op.stamp in {"", row["stamp"]}


def true_reasons(row, read, operations):
    """Return the reasons for a miss that the history allows."""
    writes = [x for x in operations if x.key == read.key and x.is_write]
    writes = [x for x in writes if x.invoke_s < read.complete_s]
    if found := [x for x in writes if x.stamp and x.stamp == row["stamp"]]:
        return {"deleted" if found[0].action == "delete" else "expired"}
    if read.level != "ONE":  # it cannot see writes that a completed one has replaced
        done = [x for x in writes if x.outcome == "ok" and x.complete_s < read.invoke_s]
        since_s = max((x.invoke_s for x in done if x.level != "ONE"), default=0)
        writes = [x for x in writes if x.effect_end_s >= since_s]
    reasons = {"deleted" for x in writes if x.action == "delete"}
    return {"", *reasons, *("expired" for x in writes if x.ttl_s)}


def blames_another(cause):
    """A healthy node may appear only as the other end of a link to the faulty one."""
    whom, _, why = cause.partition(": ")
    if whom.startswith("the network between"):
        return FAULTY not in whom
    is_link = "resent" in why or "(fault: " in why or any(each in why for each in NO_CAUSE)
    return bool(set(re.findall(r"\bn\d", whom)) - {FAULTY}) and not (is_link and FAULTY in why)


def blame_errors(folder, counts, *, is_blind):
    """Yield the slow calls that blame a healthy node. Blind: without the records of the fault."""
    files = [x for x in folder.glob("*.trace") if not (is_blind and x.stem == "faults")]
    mode = "blind" if is_blind else "marked"
    for call in view(*files, "--slow", 100):
        if call["slow"] != "call" or call["seconds"] * 1000 < SLOW_MS:
            continue
        why = call["why"].removeprefix(call["reason"])
        counts[f"{mode}: slow calls"] += 1
        counts[f"{mode}: cause unknown"] += any(each in why for each in NO_CAUSE)
        parts = re.findall(r"([\d.]+) ms for ([^;]*)", why)
        causes = [x for ms, text in parts if float(ms) >= SLOW_MS for x in text.split(", and for ")]
        if any(map(blames_another, causes)):
            yield "blames another", mode, call["chain_id"], why
        elif FAULTY not in call["why"]:
            yield "blames nobody", mode, call["chain_id"], call["why"]


def errors_of(fault, load, seed, folder, counts):
    operations = record(fault, load, seed, folder)
    return [
        *key_errors(operations, folder, counts),
        *blame_errors(folder, counts, is_blind=False),
        *blame_errors(folder, counts, is_blind=True),
    ]


if __name__ == "__main__":
    logger.remove()
    totals = Counter()
    for case in itertools.product(FAULTS, LOADS, range(int(sys.argv[1]))):
        with tempfile.TemporaryDirectory() as name:
            for error in errors_of(*case, Path(name), totals):
                totals["errors"] += 1
                sys.stdout.write(f"{case}: {error}\n")
    sys.stdout.write(json.dumps(totals, indent=1) + "\n")
    sys.exit(bool(totals["errors"]))
