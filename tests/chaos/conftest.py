"""Fixtures of the tests of the chaos programs."""

import sys
from itertools import count

import pytest


@pytest.fixture
def seeds(pytestconfig):
    """The seeds of a search, from `--first-seed` on."""
    return count(pytestconfig.option.first_seed)


@pytest.fixture
def written(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])  # loading a scenario adds its folder

    def write(text, name="mine"):
        path = tmp_path / f"{name}.py"
        path.write_text(text)
        return str(path)

    return write
