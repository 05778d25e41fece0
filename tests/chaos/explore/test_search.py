"""The explorer's search finds no fault in the product, and a seed repeats it."""

import os
import subprocess
import sys

import pytest

from chaos._selftest.explore.search import search

pytestmark = pytest.mark.swarm


def test_a_fixed_search_finds_nothing():
    assert [f"{schedule}\n{broken}" for schedule, broken in search(1, 1200) if broken] == []


def test_a_seed_gives_the_same_schedules_in_every_process():
    program = "from chaos._selftest.explore.search import search; print(*search(2, 150), sep='\\n')"
    first, second = (
        subprocess.check_output(
            [sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": each}
        )
        for each in "12"
    )
    assert first == second
