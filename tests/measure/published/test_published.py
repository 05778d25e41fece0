"""The manual shows the stored results, and only a complete run replaces them."""

import pytest

from cluster.bench.findings import Figure, Findings
from tests.measure.markdown import table, tables_in
from tests.measure.published import pages, running, tables
from tests.measure.published.registry import BENCHMARKS, Benchmark


@pytest.mark.parametrize("path", pages.UPDATES, ids=lambda path: path.name)
def test_a_page_agrees_with_the_stored_results(path):
    text = path.read_text("utf-8")
    assert pages.UPDATES[path](text) == text, "run: python -m tests.measure.published render"


def test_every_stored_result_belongs_to_a_benchmark():
    assert {path.stem for path in running.RESULTS.iterdir()} == {*BENCHMARKS}


def test_printed_tables_can_be_read_back():
    text = f"before\n{table(['', 'n'], [['a', 12345], ['b', 12345.0], ['c', 0.126]])}\nafter"
    rows = [["a", "12,345"], ["b", "12,300"], ["c", "0.13"]]
    assert tables_in(text.splitlines()) == [(["", "n"], rows)]


def test_a_grid_keeps_values_in_their_columns():
    cells = [("a", "x", 1), ("b", "y", 2), ("b", "x", 3)]
    assert tables.grid("", cells) == (["", "x", "y"], [["a", 1, ""], ["b", 3, 2]])


def test_key_figures_show_the_median_and_range_and_every_miss():
    def run(**values):
        figures = [Figure(name=name, value=value, bound=2) for name, value in values.items()]
        return Findings("", {}, figures).as_json()

    runs = run(once=1, varies=1.2), run(varies=3), run(varies=1)
    once, varies = ("once", "≤ 2", "1", "", 1), ("varies", "≤ 2", "1.20", "1 to **3**", 3)
    assert [rows for _, rows in tables.key_figures(*runs)] == [[once, varies]]
    assert [rows for _, rows in tables.key_figures(*runs, only_missed=True)] == [[varies]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("minutes", "ending"), [(1, "1 / 0"), (1, "exit(3)"), (0, "import time; time.sleep(60)")]
)
def test_a_missed_target_is_stored_but_a_failed_run_is_not(monkeypatch, tmp_path, minutes, ending):
    def run(minutes, code):
        benchmark = Benchmark(minutes, f"python -c '{code}'", has_targets=True)
        running.run("example", benchmark, is_busy=False)

    monkeypatch.setattr(running, "RESULTS", tmp_path)
    monkeypatch.setattr(running, "LOGS", tmp_path)
    monkeypatch.setattr(running, "GRACE_S", 0)
    monkeypatch.setattr(running, "setup", lambda _: {})
    run(1, "print(1); exit(1)")
    with pytest.raises(running.BenchmarkFailed):
        run(minutes, f"print(2); {ending}")
    assert running.outputs("example") == [["1"]]
