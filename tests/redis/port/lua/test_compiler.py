"""Compiling a script takes memory in proportion to its source."""

import tracemalloc

import pytest

from cluster.redis.port.lua.bridge import ScriptLimits
from cluster.redis.port.lua.runner import run_script

LIMITS = ScriptLimits(memory_bytes=1 << 20)
DEPTH = 150


def test_bytecode_that_is_far_larger_than_its_source_stays_within_the_limit():
    """Bytecode repeats the name of an upvalue in each function that passes it on."""
    name = "a" * 30_000
    functions = "local function f() " * DEPTH + f"return {name}" + " end" * DEPTH
    source = f"local {name} {functions} return 7".encode()
    run_script(b"return 1", [], [], list, 1024)  # loads Lua
    tracemalloc.start()
    try:
        answer = run_script(source, [], [], list, 1024, limits=LIMITS)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < LIMITS.memory_bytes
    assert answer.is_limit
    assert answer.startswith("OOM")


@pytest.mark.parametrize("statement", ["a=a+1 ", "a=-a ", "a=function()end ", "a={a,a,a,a} "])
def test_the_densest_ordinary_code_is_compiled(statement):
    source = f"local a = 0 {statement * 20_000} return 7".encode()
    assert run_script(source, [], [], list, 1024, only_compiles=True) is None, "no error"
