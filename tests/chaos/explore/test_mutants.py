"""Each mutant, a bug that is edited into the product, has a schedule that shows it.

`replay` returns the broken promise, or None if all hold.
"""

import pytest

from chaos._selftest.explore.replay import replay
from chaos._selftest.explore.search import THEMES
from tests.chaos.explore.mutation import MUTANTS, mutated


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_the_schedule_of_a_mutant_fails_with_it_and_holds_without(name):
    schedule = MUTANTS[name]["schedule"]
    with mutated(name):
        broken = replay(schedule)
    assert broken is not None
    assert not broken.rule.startswith(("NameError", "AttributeError", "TypeError")), "a stale edit"
    assert replay(schedule) is None


def test_each_mutant_names_a_theme_of_the_search():
    assert {mutant["theme"] for mutant in MUTANTS.values()} <= set(THEMES)
