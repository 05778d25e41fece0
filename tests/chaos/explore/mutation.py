"""Mutants: faults that are put back into the rules, to show that the explorer finds them.

    python -m tests.chaos.explore.mutation [NAME ...]

searches for each among the schedules that `python -m chaos explore` plays for one seed, and prints
the theme that has found it. Themes do not affect each other, so their order changes only the time.

A table in `mutants/*.toml` has `why`, a `schedule` that shows the fault, the `theme` to search
first, and an edit: in `file`, the text `old` within a function becomes `new`. `also` may list
further edits.
"""

import argparse
import ast
import contextlib
import functools
import gc
import importlib
import inspect
import sys
import tomllib
from pathlib import Path
from types import CodeType

from chaos._selftest.explore.replay import replay, shrink
from chaos._selftest.explore.search import SCHEDULES_PER_SEED, THEMES, search

MUTANTS = {
    name: mutant
    for file in sorted(Path(__file__).with_name("mutants").glob("*.toml"))
    for name, mutant in tomllib.loads(file.read_text()).items()
}


_parse = functools.lru_cache(maxsize=8)(ast.parse)  # consecutive mutants often edit the same file


def _codes(code):
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield each
            yield from _codes(each)


def _function_at(tree, line):
    """The names that lead to the outermost function around a line."""
    node = next(each for each in tree.body if each.lineno <= line <= each.end_lineno)
    return [node.name, *(_function_at(node, line) if isinstance(node, ast.ClassDef) else ())]


@contextlib.contextmanager
def mutated(name, mutants=MUTANTS):
    """Swap the code of the edited functions, so that all their importers get the mutant."""
    mutant, sources = mutants[name], {}
    with contextlib.ExitStack() as undo:
        for edit in (mutant, *mutant.get("also", ())):
            module = importlib.import_module(edit["file"].removesuffix(".py").replace("/", "."))
            source = sources.get(module) or inspect.getsource(module)
            assert source.count(edit["old"]) == 1, f"the code has changed: adapt the mutant {name}"
            line = source.count("\n", 0, source.index(edit["old"])) + 1
            path = _function_at(_parse(source), line)
            function = functools.reduce(inspect.getattr_static, path, module)
            function = inspect.unwrap(getattr(function, "fget", function))
            undo.callback(setattr, function, "__code__", function.__code__)
            sources[module] = source.replace(edit["old"], edit["new"])
            codes = _codes(compile(sources[module], module.__file__, "exec"))
            function.__code__ = next(each for each in codes if each.co_qualname == ".".join(path))
        yield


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
