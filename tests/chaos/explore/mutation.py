"""Mutants: faults that are put back into the rules, to show that the explorer finds them.

    python -m tests.chaos.explore.mutation [NAME ...]

searches for each with default options, and prints the CPU seconds and a shrunk schedule.

A table in `mutants/*.toml` has `why`, `schedule` and an edit: in `file`, the text `old` within a
function becomes `new`. `also` may list further edits.
"""

import argparse
import ast
import contextlib
import functools
import gc
import importlib
import inspect
import itertools
import sys
import time
import tomllib
from pathlib import Path
from types import CodeType

from chaos.explore.replay import replay, shrink
from chaos.explore.search import SCHEDULES_PER_SEED, THEMES, search

MUTANTS = {
    name: mutant
    for file in sorted(Path(__file__).with_name("mutants").glob("*.toml"))
    for name, mutant in tomllib.loads(file.read_text()).items()
}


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
def mutated(name):
    """Swap the code of the edited functions, so that all their importers get the mutant."""
    mutant, sources = MUTANTS[name], {}
    with contextlib.ExitStack() as undo:
        for edit in (mutant, *mutant.get("also", ())):
            module = importlib.import_module(edit["file"].removesuffix(".py").replace("/", "."))
            source = sources.get(module) or inspect.getsource(module)
            assert source.count(edit["old"]) == 1, f"the code has changed: adapt the mutant {name}"
            line = source.count("\n", 0, source.index(edit["old"])) + 1
            path = _function_at(ast.parse(source), line)
            function = functools.reduce(inspect.getattr_static, path, module)
            function = inspect.unwrap(getattr(function, "fget", function))
            undo.callback(setattr, function, "__code__", function.__code__)
            sources[module] = source.replace(edit["old"], edit["new"])
            codes = _codes(compile(sources[module], module.__file__, "exec"))
            function.__code__ = next(each for each in codes if each.co_qualname == ".".join(path))
        yield


def hunt(name, first_seed, seconds, themes):
    """Search until a schedule fails with the mutant and holds without. Returns whether one does."""
    began = time.process_time()
    searches = (search(seed, SCHEDULES_PER_SEED, themes) for seed in itertools.count(first_seed))
    results = enumerate(itertools.chain.from_iterable(searches), 1)
    while True:
        with mutated(name):
            count, (schedule, broken) = next(
                each for each in results if each[1][1] or time.process_time() > began + seconds
            )
            cost = f"{time.process_time() - began:.1f} CPU seconds, {count} schedules"
            if broken is None:
                say(f"{name}: NOT FOUND in {cost}")
                return False
        if replay(schedule) is None:
            with mutated(name):
                schedule = shrink(schedule, broken.rule)
            say(f'{name}: {cost}: {broken.rule}\n  schedule = "{schedule}"')
            return True
        say(f"FAILS WITHOUT THE MUTANT: {schedule}")


def say(text):
    print(text, flush=True)  # noqa: T201 - the output of the command


def main():
    parser = argparse.ArgumentParser(description="Search for mutants of the rules.")
    parser.add_argument("names", nargs="*", default=list(MUTANTS), metavar="NAME")
    parser.add_argument("--from", dest="first", type=int, default=0, metavar="SEED")
    parser.add_argument("--seconds", type=float, default=300, help="of CPU for each, at most")
    parser.add_argument("--themes", nargs="+", choices=THEMES, default=list(THEMES))
    told = parser.parse_args()
    gc.set_threshold(20_000)  # as the command does
    found = [hunt(name, told.first, told.seconds, told.themes) for name in told.names]
    say(f"{sum(found)} of {len(found)} found")
    return not all(found)


if __name__ == "__main__":
    sys.exit(main())
