"""A wrapper counts as passing its arguments on only if it does nothing else with them."""

import contextlib

import pytest

from cluster.client.caching.keys.wrappers import only_passes_on

SOURCE = """
def decorate(function, other):
    {head}:
        {body}
    wrapper.__wrapped__ = function
    return wrapper
"""
CALL = "function(*args, **kwargs)"


def wrapper_of(body, head="def wrapper(*args, **kwargs)"):
    variables = {}
    exec(SOURCE.format(head=head, body=body.replace("\n", "\n" + 8 * " ")), variables)
    return variables["decorate"](print, repr)


@pytest.mark.parametrize(
    "wrapper",
    [
        wrapper_of(f"return {CALL}"),
        wrapper_of("return function(*a, **k)", "def wrapper(*a, **k)"),
        wrapper_of(f"return await {CALL}", "async def wrapper(*args, **kwargs)"),
        wrapper_of(f"start = other()\nresult = {CALL}\nother(start)\nreturn result"),
        wrapper_of(f"for _ in other:\n try: return {CALL}\n except OSError: pass\nreturn {CALL}"),
        contextlib.contextmanager(lambda: (yield))()(print),
    ],
)
def test_wrappers_for_retries_timing_and_transactions_only_pass_on(wrapper):
    assert only_passes_on(wrapper)


@pytest.mark.parametrize(
    "body",
    [
        "return function",
        "return function(*args)",
        "return function(*args[1:], **kwargs)",
        "return function(other, *args, **kwargs)",
        "return function(*args, user=other, **kwargs)",
        "return other(*args, **kwargs)",
        "return other(function, *args, **kwargs)",
        "return other(function)(*args, **kwargs)",
        "return (other or function)(*args, **kwargs)",
        "return (other if other() else function)(*args, **kwargs)",
        f"args = other\nreturn {CALL}",
        f"kwargs.pop('token')\nreturn {CALL}",
        f"return {CALL}, other, args",
        f"return {CALL}, lambda: args",
    ],
)
def test_any_other_use_of_the_arguments_may_change_the_call(body):
    assert not only_passes_on(wrapper_of(body))


def test_a_parameter_of_the_wrapper_changes_the_call():
    for head in ("def wrapper(token, *args, **kwargs)", "def wrapper(*args, by=1, **kwargs)"):
        assert not only_passes_on(wrapper_of(f"return {CALL}", head))
