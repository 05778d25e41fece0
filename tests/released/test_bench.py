"""`hypercache bench --json` has the fields of 0.3.0."""

import json
import sys

import pytest

from cluster.bench import main as bench
from cluster.bench.findings import Figure, Findings
from cluster.bench.nodes.statistics import Pauses
from cluster.bench.results import CellResult, Memory
from tests.bench.test_results import PARALLEL, results, sample
from tests.released.stored_output import check_fields

MEMORY = Memory(records=9, loaded_bytes=2, overwritten_bytes=4, pauses=Pauses(0.1, 0.1, 0.1, 0.1))
CONTEST = results(CellResult(PARALLEL, [sample()], [sample()]), idle_share=0.001, memory=MEMORY)
FINDINGS = Findings(
    "figures",
    {"nodes": 3},
    [Figure(name="p95", value=1.0, unit="ms", bound=2.0), Figure(name="p99", value=None)],
)


@pytest.mark.parametrize(
    ("name", "flags", "measured"),
    [
        ("bench-contest", [], CONTEST),
        ("bench-findings", ["--overload"], FINDINGS),
        ("bench-kpi", ["kpi"], FINDINGS),
    ],
)
def test_both_kinds_of_results(name, flags, measured, monkeypatch, capsys):
    monkeypatch.setattr(bench, "_measure", lambda *_: measured)
    bench.main([*flags, "--json"])
    check_fields(name, json.loads(capsys.readouterr().out))


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="the accounting needs Linux")
def test_a_real_measurement(capsys):
    bench.main(["--json", "--workload=set", "--seconds=0.5", "--keys=200", "--in-flight=2"])
    check_fields("bench-measured", json.loads(capsys.readouterr().out))
