"""Patches are prepared once, but never outlast a run or miss a change between runs."""

import sys
from types import ModuleType

import pytest

from chaos.simulated.workers.patches import Patches


@pytest.fixture
def target():
    class Base:
        name = "base"

    class Target(Base):
        own, prepared = "own", 0

        @classmethod
        def prepare(cls, patches):
            cls.prepared += 1
            for name in ("own", "name", "own"):
                patches.set(cls, name, f"({getattr(cls, name)})")

        @classmethod
        def run(cls):
            with Patches() as patches:
                patches.reuse(cls.prepare)
                return cls.own, cls.name, cls.prepared

    return Target


def test_swaps_are_prepared_once_and_undone_after_each_use(target):
    assert target.run() == target.run() == ("((own))", "(base)", 1)
    assert (target.own, "name" in vars(target)) == ("own", False)


def test_a_mock_or_an_import_causes_a_new_preparation(target, monkeypatch):
    target.run()
    monkeypatch.setattr(target.__base__, "name", "mock")
    assert target.run() == ("((own))", "(mock)", 2)
    monkeypatch.setitem(sys.modules, "a_new_module", ModuleType("a_new_module"))
    assert target.run() == ("((own))", "(mock)", 3)
    monkeypatch.undo()
    assert target.run() == ("((own))", "(base)", 4)
