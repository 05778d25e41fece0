"""Tables show labels, while `--json` keeps the released names."""

from cluster.bench import labels
from cluster.bench.findings import Curve, Findings, tables_of


def test_a_label_keeps_the_prefix_and_the_numbers_of_its_name(monkeypatch):
    monkeypatch.setitem(labels._LABELS, "p95 of {} in {} s", "{} per {} s")
    name = "r4: p95 of 30,000 in 1.5 s"
    curves = [Curve("cost", name, {3: 8.0})]
    assert tables_of(curves) == [[["cost", "3 nodes"], ["r4: 30,000 per 1.5 s", "8"]]]
    assert Findings("", {}, [], curves).as_json()["curves"][0]["name"] == name
