"""Curves, their bounds, and how they get into the manual."""

import xml.etree.ElementTree as ET

import pytest

from cluster.bench.findings import Curve, Findings, tables_of
from cluster.bench.growth.curves import CPU, FRAMES, IDLE, LOADS, OURS, REDIS, bounds, served
from cluster.bench.growth.page import marks_of, write_page
from cluster.bench.growth.picture import COLOURS, draw

SIZES = (3, 12, 24)


def curves(cpu=(10.0, 30.0, 40.0), frames=(6.2, 24.0, 49.0), idle=(0.2, 0.2, 0.4), sizes=SIZES):
    def by_size(values):
        return dict(zip(sizes, values, strict=True))

    return [
        *(Curve(CPU, load.name, by_size(cpu), is_relative=True) for load in LOADS),
        Curve(IDLE, OURS, by_size(idle), is_relative=True),
        *(Curve(FRAMES, load.name, by_size(frames)) for load in LOADS),
    ]


def test_costs_are_held_to_their_bounds_relative_to_three_nodes():
    figures = {each.name: (each.value, each.met) for each in bounds(curves())}
    assert figures["set_many of 1,000: CPU with 12 nodes by 3"] == (3.0, False)
    assert figures["get_many of 100: CPU with 12 nodes by 3"] == (3.0, True)
    assert figures["idle node: CPU with 24 nodes by 3"] == (2.0, False)


def test_a_batch_at_the_redis_port_may_take_two_frames_for_each_node():
    met = {each.name: each.met for each in bounds(curves())}
    assert [met[f"MGET of 100: frames with {size} nodes"] for size in SIZES] == [True, True, False]


@pytest.mark.parametrize("sizes", [(4, 12, 24), (3, 4, 5)])
def test_a_ratio_is_left_out_unless_both_its_sizes_were_measured(sizes):
    ratios = [each for each in bounds(curves(sizes=sizes)) if "CPU" in each.name]
    assert [each.value for each in ratios] == [None] * 6


def test_a_cluster_serves_as_many_keys_as_half_of_its_cores_pay_for():
    """Microseconds of CPU for a key become thousands of keys a second, by the number of nodes."""
    assert served("set", {3: 10.0, 12: 20.0}).values == {3: 150.0, 12: 300.0}


def test_tables_have_a_column_for_each_size_and_ratios_where_they_are_wanted():
    cost = Curve("cost", "set", {3: 8.04, 12: 1234.5}, is_relative=True)
    assert tables_of([cost, Curve("frames", "set", {3: 3.0, 12: 0.095})]) == [
        [["cost", "3 nodes", "12 nodes"], ["set", "8", "1,234 (153.5\u00d7)"]],
        [["frames", "3 nodes", "12 nodes"], ["set", "3", "0.095"]],
    ]


def lines_of(svg, name):
    """Return the heights of the points of each line in the colour of this store."""
    lines = ET.fromstring(svg).findall(f".//*[@stroke='{COLOURS[name]}']")
    return [[-float(p.split(",")[1]) for p in each.get("points").split()] for each in lines]


def test_the_picture_has_a_line_for_each_load_that_rises_with_its_cost():
    svg = draw(curves(cpu=(10.0, 5_000.0, 1.0)))
    *loads, idle, _legend = lines_of(svg, OURS)
    assert len(loads) == len(LOADS)
    assert all(-200 < last < first < second < 0 for first, second, last in loads)
    assert idle[0] == idle[1] < idle[2]
    assert REDIS not in svg


def test_redis_cluster_is_drawn_where_it_was_measured():
    values = dict.fromkeys(SIZES, 1.0)
    names = ((CPU, LOADS[-1].in_redis_cluster), (IDLE, REDIS))
    svg = draw([*curves(), *(Curve(*each, values, is_relative=True) for each in names)])
    assert [len(line) for line in lines_of(svg, REDIS)] == [3, 3, 2], "points: load, idle, legend"


def test_a_run_replaces_only_its_own_tables_in_a_page(tmp_path):
    page = tmp_path / "page.md"
    first, last = marks_of("Real")
    other = marks_of("Other")
    rest = f"\nText\n{other[0]}\nkept\n{other[1]}\n"
    page.write_text(f"# Page\n{first}\nold\n{last}{rest}")
    setup = {"cpu_count": 2, "python": "3.11.7"}
    write_page(page, Findings("Real", setup, [], [Curve("cost", "set", {3: 8.0})]))
    assert page.read_text() == (
        f"# Page\n{first}\n\nMeasured on 2 cores with Python 3.11.7.\n\n"
        f"| cost | 3 nodes |\n| --- | --: |\n| set | 8 |\n\n{last}{rest}"
    )
