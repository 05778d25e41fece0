"""Check a change: lint, format, import contracts, types, and the tests that it can affect.

A test file is affected if it imports a changed module, even indirectly. Unknown arguments go to
pytest: `-m slow` selects the slow tests, and `-n 0` uses a single process.
"""

import argparse
import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
TOOLS: Final = Path(sys.executable).parent
TESTS: Final = Path("tests")
CHECKS: Final = (("ruff", "check"), ("ruff", "format", "--check"), ("lint-imports",), ("mypy",))

LOADERS: Final = {
    Path("cluster/cli/commands"): Path("cluster/cli/running.py"),
    Path("chaos/scenarios"): Path("chaos/runner/scenario.py"),
}
"""Maps each folder whose modules are imported dynamically to the module that imports them."""

BEYOND_IMPORTS: Final = re.compile(
    r"\b(__file__|sys\.executable|subprocess|run_process|importlib|pkgutil|runpy|pytester)\b"
)
"""Matches tests that read files or start programs. Any change can affect such a test."""


def output_of(*command: str | Path) -> str:
    """Run a command in the repository root and return its output."""
    return subprocess.check_output(command, cwd=ROOT, text=True)


def changed_files(since: str) -> set[Path]:
    """Return the files added, edited or removed since the merge base with `since`."""
    tracked = output_of("git", "diff", "-z", "--name-only", "--no-renames", "--merge-base", since)
    untracked = output_of("git", "ls-files", "-z", "--others", "--exclude-standard")
    return {Path(name) for name in (tracked + untracked).split("\0") if name}


def import_graph() -> dict[Path, set[Path]]:
    """Map each module to its imports. A module name in a string also counts as an import."""
    options = "--quiet", "--detect-string-imports", "--min-dots=1"
    graph = json.loads(output_of(TOOLS / "ruff", "analyze", "graph", *options))
    return {Path(module): set(map(Path, imported)) for module, imported in graph.items()}


def users_by_module(graph: dict[Path, set[Path]]) -> defaultdict[Path, set[Path]]:
    """Map each module to its users, including those that load it without an import statement."""
    users: defaultdict[Path, set[Path]] = defaultdict(set)
    for module, imported in graph.items():
        for each in imported:
            users[each].add(module)
        for folder in module.parents:
            users[folder / "__init__.py"].add(module)
            if is_test(module):
                users[folder / "conftest.py"].add(module)
            if folder in LOADERS:
                users[module].add(LOADERS[folder])
    return users


def is_test(module: Path) -> bool:
    """Whether pytest collects this file."""
    return module.is_relative_to(TESTS) and module.match("test_*.py")


def looks_beyond_imports(module: Path) -> bool:
    """Whether this is a test module or helper that may depend on more than its imports."""
    if not module.is_relative_to(TESTS):
        return False
    return bool(BEYOND_IMPORTS.search((ROOT / module).read_text()))


def affected_tests(changed: set[Path]) -> list[Path]:
    """Return the test files that a change to these files can affect."""
    if not changed:
        return []
    graph = import_graph()
    if any(file not in graph and file.suffix != ".md" for file in changed):
        return [TESTS]  # the import graph does not cover settings, data or removed modules
    users = users_by_module(graph)
    affected = changed | set(filter(looks_beyond_imports, graph))
    waiting = list(affected)
    while waiting:
        further = users[waiting.pop()] - affected
        affected |= further
        waiting.extend(further)
    return sorted(filter(is_test, affected))


def passes(tool: str, *arguments: str | Path) -> bool:
    """Run a tool from this virtual environment and return whether it succeeded."""
    print(f"==== {tool}", flush=True)
    return subprocess.call([TOOLS / tool, *arguments], cwd=ROOT) == 0


def main() -> None:
    """Run every check, even if an earlier one failed."""
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--since", default="HEAD", metavar="COMMIT", help="default: HEAD")
    parser.add_argument("--list", action="store_true", help="only print the affected tests")
    options, for_pytest = parser.parse_known_args()
    tests = affected_tests(changed_files(options.since))
    if options.list:
        print(*tests, sep="\n")
        return
    failed = [" ".join(check) for check in CHECKS if not passes(*check)]
    if not tests:
        print(f"No test was run: no change since {options.since} affects one.")
    elif not passes("pytest", "-n", "auto", *for_pytest, *tests):
        failed.append("pytest")
    if failed:
        sys.exit(f"FAILED: {', '.join(failed)}")


if __name__ == "__main__":
    main()
