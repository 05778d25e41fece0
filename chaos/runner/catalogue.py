"""The built-in scenarios, and the `list` command that prints them."""

import argparse
import ast
import sys
from pathlib import Path
from typing import Final

from chaos.runner.program import program

SCENARIOS: Final = Path(__file__).parents[1] / "scenarios"


def built_in() -> dict[str, Path]:
    """Return the files of the built-in scenarios, sorted by name."""
    return {path.stem: path for path in sorted(SCENARIOS.glob("[!_]*.py"))}


def add_list_parser(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the `list` command."""
    parser = commands.add_parser(
        "list",
        help="list the built-in scenarios",
        description="List the built-in scenarios with one-line summaries.",
        epilog=f"Run one with `{program()} run NAME`.",
    )
    parser.set_defaults(act=_list)


def _list(_arguments: argparse.Namespace) -> int:
    files = built_in()
    width = max(map(len, files))
    for name, path in files.items():
        sys.stdout.write(f"{name:{width}}  {_summary(path)}\n")
    return 0


def _summary(path: Path) -> str:
    """Return the first line of a scenario's docstring, without running its code."""
    docstring = ast.get_docstring(ast.parse(path.read_text(encoding="utf-8")))
    assert docstring, f"{path} describes itself"
    return docstring.splitlines()[0]
