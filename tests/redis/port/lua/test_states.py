"""A Lua state runs many scripts, and none of them leaves anything behind for the next."""

import weakref

import pytest

from cluster.redis.port.lua import states
from cluster.redis.port.lua.runner import run_script

WALK = """
local met, queue = {}, {_G, getmetatable(''), bit, cjson, cmsgpack, struct}
local marked = 0
for _, found in ipairs(queue) do
  if not met[found] then
    met[found] = true
    if rawget(found, 'mark') then marked = marked + 1 end
    rawset(found, 'mark', true)
    queue[#queue + 1] = getmetatable(found)
    for _, value in next, found do
      queue[#queue + 1] = type(value) == 'table' and value or getmetatable(value)
    end
  end
end
return marked
"""
"""Marks every table that a script can reach, and returns how many were marked already."""


@pytest.fixture(autouse=True)
def _no_idle_states():
    states._IDLE.clear()


def run(source, call=lambda _: b"v"):
    return run_script(source.encode(), [b"k"], [b"a"], call, 1 << 20)


def test_a_script_reaches_no_table_of_an_earlier_script_in_the_same_state():
    assert run(WALK) == 0
    [state] = states._IDLE
    assert run(WALK) == 0
    assert [*states._IDLE] == [state]


@pytest.mark.parametrize(
    "source",
    [
        "string.upper, table.concat, math.floor, redis.call = nil",
        "getmetatable('').__index = nil getmetatable('').__metatable = 1",
        "string.kept = ('x'):rep(10^6)",
        "error('failed')",
        "while true do end",
        "local function f() return 1 + f() end return f()",
        "local t = {} for i = 1, 99 do t[i] = ('x'):rep(10^6) .. i end",
        "local t = {} for i = 1, 50000 do t[i] = 'x' .. i end",
    ],
)
def test_the_next_script_is_not_affected(source):
    run(source)
    assert all(each.lua.get_memory_used() <= states.IDLE_BYTES_MAX for each in states._IDLE)
    ordinary = "return table.concat{redis.call('get'):upper(), string.upper('a'), math.floor(1.5)}"
    assert run(ordinary) == b"VA1"
    assert run("while true do end").is_limit


def test_overlapping_runs_have_different_states():
    source = "string.own = ARGV[1] redis.call('get') return ('').own"
    run(source)
    assert run(source, lambda _: run("string.own = 'other'")) == b"a"
    assert len(states._IDLE) == 2


def test_an_idle_state_does_not_keep_the_data_of_its_last_run():
    def call(_):
        return b"v"

    assert run("string.kept = redis.call return redis.call('get')", call) == b"v"
    kept = weakref.ref(call)
    del call
    assert states._IDLE
    assert kept() is None
