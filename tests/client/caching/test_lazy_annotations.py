"""`cached` runs only the lazy imports that the return annotation needs, at the first call."""

import functools
import importlib
import inspect
import sys

import pytest

from cluster.client.caching import cached
from cluster.client.caching.keys.signatures import signature_of
from cluster.client.caching.results.annotations import expected_of

PROGRAM = """
import functools
lazy from lazy_parameter import Unused
lazy from lazy_result import Result

def function(a: Unused, /, b: Unused | None = 2, *c: Unused, d: Unused = 4) -> list[Result]: ...

async def coroutine(a: Unused, b=2) -> Result: ...

@functools.wraps(function)
def wrapper(first: Unused, *args, **kwargs): ...

class Shop:
    class Price: ...

    def __init__(self, a: Unused = 1, b=2): ...
    def __call__(self, a: Unused, b=2) -> Result: ...
    def method(self, a: Unused, b=2) -> dict[Price, Result]: ...

class Row(tuple):
    def __new__(cls, a: Unused, b=2): ...
"""
MODULES = {
    "lazy_program": PROGRAM,
    "lazy_parameter": "class Unused: ...",
    "lazy_result": "class Result: ...",
}


@pytest.fixture
def program(tmp_path, monkeypatch):
    for name, text in MODULES.items():
        (tmp_path / f"{name}.py").write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("lazy_program")
    for name in MODULES:
        sys.modules.pop(name, None)


def callables_of(program):
    shop = program.Shop()
    return [
        program.function, program.coroutine, program.wrapper, program.Shop, program.Row, shop,
        shop.method, program.Shop.method, functools.partial(program.function, 1),
        functools.cache(program.function), cached(None, 60)(program.Shop.method),
    ]  # fmt: skip


def test_decorating_evaluates_no_annotation(program):
    for function in callables_of(program):
        cached(None, 60)(function)
        cached(None, 60, name="named", ignore="b")(function)
        cached(None, 60, name="named", key=str)(function)
    assert MODULES.keys() & sys.modules.keys() == {"lazy_program"}


@pytest.mark.parametrize("follow", [True, False])
def test_the_parameters_are_those_that_inspect_finds(program, follow):
    for function in callables_of(program):
        if follow or not hasattr(function, "cache_info"):  # which has no signature of its own
            expected = inspect.signature(function, follow_wrapped=follow).parameters.values()
            found = signature_of(function, follow_wrapped=follow).parameters.values()
            assert list(found) == [each.replace(annotation=each.empty) for each in expected]


def test_the_return_annotation_is_the_same_before_and_after_the_imports(program):
    before = expected_of(program.Shop.method)
    assert "lazy_parameter" not in sys.modules
    assert [each.kind for each in before.arguments] == [program.Shop.Price, program.Result]
    assert program.Unused
    assert expected_of(program.Shop.method) == before
