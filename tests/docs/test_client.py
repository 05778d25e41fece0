"""The signatures in docs/client.md are those of the code."""

import ast
import inspect
import re
from pathlib import Path

import pytest

from cluster import client
from cluster.client import Consistency, asyncio, blocking

PAGE = (Path(__file__).parents[2] / "docs/client.md").read_text()
CONNECT = re.search(r"`(connect\(\*seeds, [^`]*\))`", PAGE)[1]
ROWS = "".join(re.findall(r"^\| `.*", PAGE, re.MULTILINE))
METHODS = sorted(set(re.findall(r"`(\w+\([^)`]*\))`", ROWS)))


def arguments(signature):
    """Return a function's name, the names of its arguments, and the defaults of those that have
    one.
    """
    call = ast.parse(signature, mode="eval").body
    names = [each.id for each in call.args if isinstance(each, ast.Name)]
    defaults = {each.arg: ast.unparse(each.value) for each in call.keywords}
    return call.func.id, names, defaults


@pytest.mark.parametrize("module", [client, asyncio, blocking])
def test_connect_takes_what_the_page_says(module):
    _, _, told = arguments(CONNECT)
    found = inspect.signature(module.connect).parameters.values()
    defaults = {each.name: each.default for each in found if each.kind is each.KEYWORD_ONLY}
    defaults.pop("environment", None)  # of simulations
    assert {
        name: eval(text, {"Consistency": Consistency}) for name, text in told.items()
    } == defaults


@pytest.mark.parametrize("cache", [client.Cache, blocking.Cache])
@pytest.mark.parametrize("signature", METHODS)
def test_methods_take_what_the_page_says(cache, signature):
    method, names, told = arguments(signature)
    parameters = inspect.signature(getattr(cache, method)).parameters
    assert list(parameters)[1 : len(names) + 1] == names
    for name, text in told.items():
        is_example = text in ("stamp", "old")
        assert is_example or ast.literal_eval(text) == parameters[name].default
        assert name in parameters


def test_the_page_has_all_methods():
    public = {name for name in vars(blocking.Cache) if not name.startswith("_")}
    assert {signature.split("(")[0] for signature in METHODS} == public - {"close", "last_chain"}
