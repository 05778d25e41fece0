"""Tests get the same inputs in every process, whichever tests ran before them."""

import importlib.util
import sys
import zlib

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from actors.testing import seeded_scheduler

UNUSUAL = range(7_000_001, 7_000_301, 3)


def drawn():
    values = []

    @given(st.integers())
    @settings(max_examples=500)
    def draw(value):
        values.append(value)

    draw()
    return values


@pytest.mark.slow
def test_hypothesis_draws_the_same_whatever_is_loaded(tmp_path, monkeypatch):
    before = drawn()
    file = tmp_path / "unusual.py"
    file.write_text(f"NUMBERS = {list(UNUSUAL)}\n")
    spec = importlib.util.spec_from_file_location("unusual", file)
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "unusual", module)
    spec.loader.exec_module(module)
    assert drawn() == before


async def order_of_tasks():
    order = []

    async def note(number):
        await trio.lowlevel.checkpoint()
        order.append(number)

    async with trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(note, number)
    return order


def test_tasks_run_in_an_order_that_belongs_to_the_test(request):
    order = trio.run(order_of_tasks)
    with seeded_scheduler(zlib.crc32(request.node.nodeid.encode())):
        assert trio.run(order_of_tasks) == order
