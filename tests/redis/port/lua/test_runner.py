"""Scripts: they return what Redis 7.2 returns, and cannot reach anything outside."""

from math import inf

import pytest

from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.script_cache import ScriptCache
from cluster.redis.port.lua import bridge, compiler
from cluster.redis.port.lua.bridge import ScriptLimits
from cluster.redis.port.lua.runner import run_script

ANSWERS = {b"get": b"v", b"set": "OK", b"absent": None, b"many": [b"a", 1], b"five": 5}
VALUE_MAX = 1 << 20
ANSWERS[b"large"] = bytes(VALUE_MAX)


def run(source):
    """Run a script with the key `k` and the arguments 1 and 2. `ANSWERS` answers its commands."""

    def call(words):
        return ANSWERS.get(words[0], Problem("ERR value is not an integer or out of range"))

    return run_script(source.encode(), [b"k"], [b"1", b"2"], call, VALUE_MAX)


@pytest.mark.parametrize(
    ("source", "answer"),
    [
        ("return {1,2.7,'a',true,false,nil,3}", [1, 2, b"a", 1, None]),
        ("return redis.call('get', KEYS[1]) .. #ARGV", b"v2"),
        ("return redis.call('set')", "OK"),
        ("return redis.call('absent') == false", 1),
        ("return redis.call('many')", [b"a", 1]),
        ("return ARGV[1] + redis.call('five')", 6),
        ("return redis.pcall('bad')", Problem("ERR value is not an integer or out of range")),
        ("return redis.error_reply('MY error')", Problem("MY error")),
        ("#!lua flags=no-writes,allow-oom\nreturn _G.KEYS[1]", b"k"),
        (
            "local t = {} for i = 1, 7997 do t[i] = '' end return redis.call('five', 1, unpack(t))",
            5,
        ),
        ("return {ok='FINE'}", "FINE"),
        ("local done, e = pcall(redis.call, 'bad') return type(e)", b"string"),
        ("return ('a:b'):match('(.-):')", b"a"),
        ("return ('x'):rep(999):find('a-b-c-d', 1, true)", None),
        ("return select(2, ('abc,'):rep(9999):gsub('([^,]+)', ''))", 9999),
        ("local t = {'a'} table.insert(t, 1, 'b') table.sort(t) return t", [b"a", b"b"]),
        (
            "return {xpcall(function() error('a', 0) end, function(e) return e .. 1 end)}",
            [None, b"a1"],
        ),
    ],
)
def test_a_script_returns_the_expected_value_and_type(source, answer):
    result = run(source)
    assert (type(result), result) == (type(answer), answer)


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("return (", "ERR Error compiling script (new function): user_script:1: unexpected"),
        ("\n error('boom')", "ERR user_script:2: boom script: "),
        ("\n local at = ('a'):find('[')", "ERR user_script:2: malformed pattern"),
        ("return x", "nonexistent global variable 'x'"),
        ("x = 1", "Attempt to modify a readonly table"),
        ("redis.call('bad')", "ERR value is not an integer or out of range script: "),
        ("redis.call({})", "command arguments must be strings or integers"),
        ("while true do end", "the script takes too long"),
        ("while true do pcall(function() while true do end end) end", "takes too long"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("local t = {} for _ = 1, 60 do t = {t, t} end return t", "takes too long"),
        ("local t = {} for _ = 1, 60 do t = {t, t} end cjson.encode(t)", "takes too long"),
        ("local a, t = ('a'):rep(4e6), {} return {a, a, a, a, a}", "more than 16777216 bytes"),
        (
            "local a = ('a'):rep(4e6) redis.call(a, a, a, a, a)",
            "more than 16777216 bytes (--value-max)",
        ),
        ("local t = {} for i = 1, 999 do t[i] = redis.call('large') .. i end", "needs more than"),
        ("cjson.decode(('['):rep(999))", "too many nested data structures (101)"),
        ("cmsgpack.unpack(('\\145'):rep(9999))", "Bad data format"),
        ("cmsgpack.unpack(('\\1'):rep(9999))", "too many results"),
        ("cmsgpack.unpack('\\129\\192\\1')", "table index is nil"),
        ("cmsgpack.unpack('\\214\\255aaaa')", "Bad data format"),
        ("return (''):find(('a*'):rep(10^5))", "too many quantifiers"),
        ("error({})", "ERR unknown error"),
        ("local t = {} while true do t[#t + 1] = ('x'):rep(4e6) .. #t end", "needs more than"),
        ("return ('x'):rep(10^9)", "needs more than"),
        ("return ('a'):rep(10^6):find(('a'):rep(10^5) .. 'b', 1, true)", "too expensive"),
        (
            "local a = ('a'):rep(10^6) local t = {} for i = 1, 999 do t[i] = a end table.sort(t)",
            "sort",
        ),
        ("return table.insert({}, -10^9, 1)", "no place below 1"),
        (
            "local function f() while true do end end while true do xpcall(f, f) end",
            "takes too long",
        ),
        ("for i = 1, 10^4 do redis.call('get') end", "20000 steps here (--script-steps-max)"),
        ("#!lua\nerror('boom')", "ERR user_script:2: boom"),
        ("#!js\n", "Unexpected engine in script shebang: #!js"),
        ("#!lua flags=fast\n", "Unexpected flag in script shebang: fast"),
        ("#!lua name=a\n", "Unknown lua shebang option: name=a"),
        ("#!lua", "Invalid script shebang"),
        ("return _G.os", "nonexistent global variable 'os'"),
    ],
)
def test_errors_and_limits(monkeypatch, source, error):
    if "too long" not in error:  # on a busy machine, the limit of CPU time could come first
        monkeypatch.setattr(bridge, "STEP_S", 0.001)
    problem = run(source)
    assert error in problem
    assert "\n" not in problem
    limits = ("too long", "more than", "too expensive")
    assert problem.is_limit == any(each in problem for each in limits)


def test_a_limit_is_known_by_what_happened_and_not_by_words():
    assert not run("error('the script takes too long')").is_limit
    assert not run("pcall(string.rep, 'x', 10^9) return {err = 'my words'}").is_limit
    assert run("local _, why = pcall(string.rep, 'x', 10^9) error('mine: ' .. why)").is_limit
    assert run("pcall(string.rep, 'x', 10^9) return 1") == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "source",
    [
        "return ('a'):rep(9999):find(('.-'):rep(9) .. 'b')",
        "return ('('):rep(10^6):find('%b()')",
        "return ('a'):rep(9999):find('(.*)%1b')",
        "return ('a'):rep(10^5):gsub('a*b', '')",
        "for _ in ('^'):rep(10^5):gmatch('^.-b') do end",
    ],
)
def test_patterns_that_would_take_long_are_refused(source):
    assert run(source).is_limit


@pytest.mark.parametrize("line", ["for _ = 1, 9999 do end return 1", "\nreturn #nil"])
def test_a_script_is_compiled_once_and_then_runs_as_before(monkeypatch, line):
    def compile_lua(text, name, real=compiler.compile_lua):
        compiled.append(text)
        return real(text, name)

    def answer_and_steps():
        steps = []
        answer = run_script(source, [], [], list, VALUE_MAX, spend=lambda n: steps.append(n) or 0)
        return answer, sum(steps)

    compiled, source = [], f"#!lua\n--{'long' * 999}\n{line}".encode()
    monkeypatch.setattr(compiler, "_COMPILED", ScriptCache(10_000))
    monkeypatch.setattr(compiler, "compile_lua", compile_lua)
    monkeypatch.setattr(bridge, "SLOW_S", inf)
    answer, steps = answer_and_steps()
    assert answer == 1 or "user_script:4: attempt to get length" in answer
    assert answer_and_steps() == (answer, steps)
    assert len(compiled) == 1


@pytest.mark.parametrize(
    ("call", "steps_of_release"),
    [
        ("redis.call('get', 0)", 991),
        ("redis.sha1hex(0)", 863),
        ("struct.pack('ddddd', 0, 0, 0, 0, 0)", 1218),
        ("cmsgpack.pack(0, 0)", 826),
        ("cjson.encode(0)", 826),
        ("cjson.encode(zeros)", 5818),
    ],
)
def test_a_script_takes_no_more_steps_than_in_0_5_0(monkeypatch, call, steps_of_release):
    """Otherwise an upgrade would refuse a script that is just below its limit."""
    monkeypatch.setattr(bridge, "SLOW_S", inf)
    source = f"local zeros = {{{'0,' * 50}}} for i = 1, 200 do {call} end return 1".encode()
    steps = []
    assert run_script(source, [], [], list, VALUE_MAX, spend=lambda n: steps.append(n) or 0) == 1
    assert sum(steps) <= steps_of_release


def test_bytecode_is_refused_even_if_the_node_has_compiled_it():
    bytecode = compiler.bytecode_of_script(b"return 1")
    assert run_script(bytecode, [], [], list, VALUE_MAX).endswith("user_script: binary code")
    assert "Error compiling" in run_script(b"#!lua\n" + bytecode, [], [], list, VALUE_MAX)


def test_a_script_cannot_hide_a_fault_of_the_node():
    with pytest.raises(ZeroDivisionError):
        run_script(b"pcall(redis.call, 'get')", [], [], lambda _: 1 // 0, VALUE_MAX)


def test_nothing_of_python_or_the_machine_is_within_reach():
    for name in ("python", "os", "io", "debug", "package", "require", "load", "getfenv"):
        assert "nonexistent global variable" in run(f"return {name}")
    for source in ("return getmetatable(redis.call)", "return ('').dump"):
        assert run(source) is None


@pytest.mark.parametrize(
    ("items", "given", "said"),
    [(2, 2, "131072"), (16, 16, "(--value-max)"), (16, 1, "Missing bytes")],
)
def test_only_the_memory_of_a_script_limits_the_tables_that_it_unpacks(items, given, said):
    """A msgpack array announces `items` times 65,536 zeros, and has `given` times 65,536."""
    data = bytes([0xDD, 0, items, 0, 0]) + bytes(given << 16)
    source, limits = b"return #cmsgpack.unpack(ARGV[1])", ScriptLimits(steps=10**8)
    assert said in str(run_script(source, [], [data], list, VALUE_MAX, limits=limits))
