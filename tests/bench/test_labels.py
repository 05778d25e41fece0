"""Tables show labels, while `--json` keeps the released names."""

from cluster.bench import labels
from cluster.bench.findings import Figure, Findings


def test_a_label_keeps_the_prefix_and_the_numbers_of_its_name(monkeypatch):
    monkeypatch.setitem(labels._LABELS, "p95 of {} in {} s", "{} per {} s")
    name = "r4: p95 of 30,000 in 1.5 s"
    assert labels.label_of(name) == "r4: 30,000 per 1.5 s"
    assert Findings("", {}, [Figure(name=name, value=8.0)]).as_json()["figures"][0]["name"] == name
