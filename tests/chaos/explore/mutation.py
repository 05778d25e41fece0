"""Mutants: faults that are put back into the rules, to show that the explorer finds them.

    python -m tests.chaos.explore.mutation [NAME ...]

searches for each among the schedules that `python -m chaos explore` plays for one seed, and prints
the theme that has found it. Themes do not affect each other, so their order changes only the time.

A table in `mutants/*.toml` has `why`, a `schedule` that shows the fault, the `theme` to search
first, and an edit: in `file`, the text `old` within a function becomes `new`. `also` may list
further edits.
"""

import argparse
import gc
import sys
import tomllib
from pathlib import Path

from chaos._selftest.explore.replay import replay, shrink
from chaos._selftest.explore.search import SCHEDULES_PER_SEED, THEMES, search
from tests.kit.edits import edited

MUTANTS = {
    name: mutant
    for file in sorted(Path(__file__).with_name("mutants").glob("*.toml"))
    for name, mutant in tomllib.loads(file.read_text()).items()
}


def mutated(name, mutants=MUTANTS):
    """Return a context in which the code has the edits of a mutant."""
    return edited(name, mutants[name], *mutants[name].get("also", ()))


def first_failure(seed, themes):
    """Return the first schedule that fails, with theme, number and broken promise; else None."""
    for theme in themes:
        results = search(seed, SCHEDULES_PER_SEED // len(THEMES), [theme])
        for number, (schedule, broken) in enumerate(results, 1):
            if broken is not None:
                return schedule, theme, number, broken
    return None


def hunt(name, seed, *, shrinks):
    """Return whether the search finds a schedule that fails with the mutant, and holds without."""
    themes = sorted(THEMES, key=lambda theme: theme != MUTANTS[name]["theme"])
    with mutated(name):
        failure = first_failure(seed, themes)
    if failure is None:
        say(f"{name}: NOT FOUND in {SCHEDULES_PER_SEED} schedules")
        return False
    schedule, theme, number, broken = failure
    if replay(schedule) is not None:
        say(f"{name}: FAILS WITHOUT THE MUTANT: {schedule}")
        return False
    say(f"{name}: schedule {number} of the theme {theme}: {broken.rule}")
    if shrinks:
        with mutated(name):
            say(f'  schedule = "{shrink(schedule, broken.rule)}"')
    return True


def say(text):
    print(text, flush=True)  # noqa: T201 - the output of the command


def main():
    parser = argparse.ArgumentParser(description="Search for mutants of the rules.")
    parser.add_argument("names", nargs="*", default=list(MUTANTS), metavar="NAME")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--shrink", action="store_true", help="print a short schedule, too")
    told = parser.parse_args()
    gc.set_threshold(20_000)  # as the command does
    found = [hunt(name, told.seed, shrinks=told.shrink) for name in told.names]
    say(f"{sum(found)} of {len(found)} found")
    return not all(found)


if __name__ == "__main__":
    sys.exit(main())
