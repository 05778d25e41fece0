"""The trial run of a pattern takes the path that Lua takes."""

import pytest
from lupa import lua51

from cluster.redis.port.lua import patterns
from cluster.redis.port.lua.bridge import Bridge, ScriptLimits
from tests.cluster.kit.memory_cluster import generator

PARTS = (
    *("a", "b", "1", " ", ".", "%a", "%S", "%d", "%(", "[ab]", "[^a]", "[a-c1]", "[]a]", "[%d-]"),
    *("*", "+", "-", "?", "*", "+", "-", "$", "(", ")", "()", "(.)", "%1", "%b()", "%baa", "%f[a]"),
)


@pytest.mark.slow
def test_it_finds_what_lua_finds(monkeypatch):
    monkeypatch.setattr(patterns, "TRIES_MAX", 0)
    lua, rng, matches = lua51.LuaRuntime(encoding=None), generator(1), 0
    find = lua.eval(b"function(...) return {pcall(string.find, ...)} end")
    bridge = Bridge(lua, lua51.lua_type, ScriptLimits(10**12))
    for _ in range(3000):
        pattern = "".join(rng.choices(PARTS, k=rng.randint(1, 5))).encode()
        text = "".join(rng.choices("aab1 ()-", k=rng.randint(0, 12))).encode()
        is_anchored = rng.random() < 0.3
        anchor = b"^" if is_anchored else b""
        # A capture keeps Lua from searching for plain text, but it would change what `%1` means.
        capture = b"" if b"%1" in pattern else b"()"
        real = find(text, anchor + capture + pattern)
        is_valid, first, last = real[1], real[2], real[3]  # Lua counts from 1
        found = patterns.Trial(bridge, text, pattern, is_anchored=is_anchored).search(0)
        if is_valid and pattern[0] not in b"*+-?":
            assert found == (None if first is None else (first - 1, last)), (text, pattern)
            matches += found is not None
    assert matches > 300
