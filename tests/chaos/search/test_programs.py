"""The default search finds six classic bugs, and accepts their fixes. `-s` prints the figures."""

import time

import pytest

from chaos.search.doubts import doubts_of_run, doubts_of_search
from chaos.search.findings import shrink
from chaos.search.tally import Tally
from chaos.search.trials import SeedTrial
from tests.chaos.kit.applications import holds, player
from tests.chaos.search.programs import PROGRAMS

pytestmark = [pytest.mark.nightly, pytest.mark.parametrize("program", PROGRAMS)]


def test_the_bug_is_found_and_shrunk(program):
    play = player(program, nodes=3, is_fixed=False)
    first = next(each for each in map(play, map(SeedTrial, range(1, 51))) if not each.has_held)
    finding = shrink(first, play)
    finding = finding.confirmed_by(play(finding.trial))
    print(f"\n{program.__name__}, seed {first.run.seed}", *finding.lines(), sep="\n")  # noqa: T201
    assert first.origin.startswith("AssertionError")
    assert 1 <= len(finding.result.faults) <= 2
    assert not finding.warning


def test_seeds_replay(program):
    for seed in range(1, 6):
        first, second = (holds(program, seed, nodes=3, is_fixed=True) for _ in range(2))
        assert (first.points, first.run.digest) == (second.points, second.run.digest)


def test_the_fixed_version_holds(program):
    began_s = time.process_time()
    tallies = (holds(program, seed, nodes=3, is_fixed=True).tally for seed in range(1, 201))
    tally = sum(tallies, Tally())
    cpu_s = (time.process_time() - began_s) / 200
    print(f"\n{program.__name__}: {tally.summary()}, {cpu_s:.2f} CPU s per seed")  # noqa: T201
    assert tally.faults.total() > 200
    assert [*doubts_of_run(tally), *doubts_of_search(tally)] == []
