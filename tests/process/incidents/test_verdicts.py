"""The judge catches wrong answers, such as those that release 0.8.0 gave."""

import pytest

from tests.process.incidents.machine import HOST, CpuAccount
from tests.process.incidents.stage import Evidence, Truth
from tests.process.incidents.table import INCIDENTS
from tests.process.incidents.verdicts import Judge

AT_S = 1020.0


def verdict(name, tool, *rows, waiting_share=0.0, stolen_share=0.0):
    """Judge one tool's answer about an incident of n3, on a machine that is as busy as given."""
    samples = [[1000 + step / 10, 0.0, waiting_share * step / 10] for step in range(500)]
    stolen = [[1000 + step / 10, 0.0, stolen_share * step / 10] for step in range(500)]
    cpu = CpuAccount(dict.fromkeys(("n1", "n2", "n3", "client"), samples) | {HOST: stolen})
    times = {"started_s": 1000, "ready_s": 1005, "since_s": 1010, "until_s": 1030}
    truth = Truth(["n3"], **times, stopping_s=1040, ended_s=1045, cpu=cpu)
    answers = {
        "doctor": [{"findings": rows if tool == "doctor" else []}],
        "story": [{"rows": rows if tool == "story" else []}],
        "story-files": [],
        "story-table": rows if tool == "story-files" else [],
        "slow": rows if tool == "traces" else [],
        "failed": [],
    }
    return Judge(INCIDENTS[name].cause, Evidence(truth, answers)).judgements()[tool].verdict


def finding(check, node, caused_by=""):
    fields = {"ok": False, "is_warning": False, "seen": ""}
    return {"check": check, "nodes": [node], "caused_by": caused_by, **fields}


def line(kind, node, *peers, actor="", at_s=AT_S):
    fields = {"what": "", "actor": actor, "since_s": at_s, "until_s": at_s}
    return {"kind": kind, "nodes": [node], "peers": peers, **fields}


def call(cause, *places):
    fields = {"slow": "call", "kind": "call", "type": "set", "chain_id": "1", "why": ""}
    times = {"wall_s": AT_S, "waited": 0.0, "seconds": 3.0, "cause_s": 2.5}
    return {"cause": cause, "cause_at": places, **fields, **times}


LATE = "probes are answered in time"
CPU = "nodes are not overloaded"


@pytest.mark.parametrize(
    ("name", "tool", "rows", "expected"),
    [
        ("late_segments", "doctor", [finding(LATE, "n3")], "true"),
        ("late_segments", "doctor", [], "silent"),
        ("late_segments", "doctor", [finding(LATE, "n1")], "misleading"),
        ("late_segments", "doctor", [finding(LATE, "n3", CPU)], "misleading"),
        ("healthy", "doctor", [finding(CPU, "n1")], "misleading"),
        ("healthy", "story", [line("suspects", "n1", "n2")], "misleading"),
        ("healthy", "story", [line("a_new_kind", "n1")], "misleading"),
        ("crashed_replicator", "story", [line("actor_crashed", "n3", actor="replicator")], "true"),
        ("crashed_replicator", "story", [line("actor_crashed", "n3", actor="peers")], "misleading"),
        ("crashed_replicator", "story", [line("cannot_reach", "n1", "n3")], "silent"),
        ("crashed_replicator", "story", [line("cannot_reach", "n1", "n2")], "misleading"),
        ("crashed_replicator", "story-files", ["00:17:00.000  n3  -  stops"], "misleading"),
        ("wrong_clock", "story", [line("starts", "n3", at_s=400.0)], "misleading"),
        ("paused_node", "traces", [call("stall", "n3")], "true"),
        ("paused_node", "traces", [call("stall", "n3"), call("unknown")], "silent"),
        ("paused_node", "traces", [call("stall", "n3"), call("busy", "n3")], "misleading"),
        ("paused_node", "traces", [call("stall", "n1", "n3")], "misleading"),
        ("delayed_node", "traces", [call("network", "n1", "n3")], "true"),
        ("delayed_node", "traces", [call("network", "n1", "n2")], "misleading"),
        ("slow_disk", "traces", [call("network", "n1", "n3")], "misleading"),
    ],
)
def test_an_answer_is_judged_by_its_codes_and_places(name, tool, rows, expected):
    assert verdict(name, tool, *rows) == expected


@pytest.mark.parametrize(("until_s", "expected_s"), [(0.05, 0.0), (0.13, 0.1)])
def test_a_wait_that_is_recorded_late_counts_from_its_beginning(until_s, expected_s):
    samples = [[step / 50, 0.0, 0.1 if step >= 10 else 0.0] for step in range(20)]  # 0.1 to 0.2 s
    assert CpuAccount({"n1": samples}).between("n1", 0.0, until_s) == (0.0, expected_s)


@pytest.mark.parametrize(("share", "expected"), [(0.05, "misleading"), (0.9, "silent")])
def test_a_stall_is_true_if_the_host_has_withheld_the_cores(share, expected):
    assert verdict("healthy", "traces", call("stall", "n1"), stolen_share=share) == expected


@pytest.mark.parametrize(("share", "expected"), [(0.05, "misleading"), (0.9, "silent")])
def test_the_cpu_may_be_blamed_only_if_the_kernel_confirms_it(share, expected):
    assert verdict("healthy", "traces", call("busy", "n1"), waiting_share=share) == expected
    assert verdict("healthy", "doctor", finding(CPU, "n1"), waiting_share=share) == expected
    assert verdict("healthy", "traces", call("disk", "n1"), waiting_share=share) == "misleading"
