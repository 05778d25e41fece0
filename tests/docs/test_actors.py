"""The examples in the guide to actors run, and print what the guide shows."""

import runpy
import sys
from pathlib import Path

import pytest

from tests.kit.walk_through import BLOCK, output_of, with_real_figures

GUIDE = (Path(__file__).parents[2] / "docs" / "actors.md").read_text()
SHOP, TESTS, SESSION, RECORD = (block[3] for block in BLOCK.finditer(GUIDE))
COMMAND, _, SHOWN = SESSION.removeprefix("$ ").partition("\n")


@pytest.fixture(autouse=True)
def _example_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for source in (SHOP, TESTS, RECORD):
        Path(source.partition("\n")[0].removeprefix("# ")).write_text(source)
    yield
    sys.modules.pop("shop", None)


def test_the_example_actors_run_and_leave_their_tree(capsys):
    """They run in real time, so the figures of the tree differ."""
    runpy.run_path("shop.py", run_name="__main__")
    assert f"prints `{capsys.readouterr().out.strip()}`" in GUIDE
    assert with_real_figures(SHOWN, output_of(COMMAND)) is not None


def test_the_example_tests_pass():
    names = runpy.run_path("test_shop.py")
    tests = [test for name, test in names.items() if name.startswith("test_")]
    assert len(tests) == 2
    for test in tests:
        test()


def test_the_example_writer_records_the_same_tree():
    runpy.run_path("record.py")
    tree = output_of(COMMAND.replace("shop.trace", "live.trace"))
    assert with_real_figures(SHOWN, tree) is not None
