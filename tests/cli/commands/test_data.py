"""get, set, add, incr and the others: their output, stored values and exit codes.

The fake cache holds `key: (value, expiry in seconds or None)`, and its clock stands at 1000.

Exit codes besides 0: 1 (absent key or failed condition), 2 (usage error), 3 (not done, or not in
time).
"""

import json
import math
import sys

import pytest
from msgpack import Timestamp

from cluster.cli.terminal.quoting import quoted_key
from cluster.core.types import Level
from cluster.errors import (
    BatchError,
    Forbidden,
    InvalidKey,
    Overloaded,
    Timeout,
    Unavailable,
    ValueTooLarge,
)
from tests.cli.kit.fake_shell import FOREIGN, STAMP, FakeCache, World


async def test_set_and_get():
    world = World()
    assert (await world.run("set", "k", "hé")).out == b"OK\n"
    assert world.cache.data == {b"k": ("hé", None)}
    ran = await world.run("get", "k")
    assert (ran.code, ran.out, ran.err) == (0, "hé\n".encode(), "")


async def test_the_shared_options_may_stand_on_both_sides():
    world = World()
    await world.run("set", "k", "v", "--target", "a:1", "--target", "b:2", "--consistency", "one")
    await world.run("--target", "c:3", "--timeout", "250ms", "get", "k")
    await world.run("get", "k", "--timeout", "3")
    world.environment = {"HYPERCACHE_TARGET": "d:4,e:5", "HYPERCACHE_CONSISTENCY": "ALL"}
    await world.run("get", "k")
    assert world.cache.opened == [
        (("a:1", "b:2"), Level.ONE, 2.0),
        (("c:3",), Level.QUORUM, 0.25),
        (("127.0.0.1:7946",), Level.QUORUM, 3.0),
        (("d:4", "e:5"), Level.ALL, 2.0),
    ]


async def test_absent():
    world = World()
    of_ttl = (("touch", "k", "--ttl", "1s"), ("expire", "k", "--ttl", "never"))
    for command in (("get", "k"), ("ttl", "k"), *of_ttl):
        ran = await world.run(*command)
        assert (ran.code, ran.out) == (1, b"")
        assert "no such key: k" in ran.err
    ran = await world.run("get", "k", "--json")
    assert (ran.code, json.loads(ran.out)) == (1, {"key": "k", "found": False})


async def test_values_of_all_kinds_are_printed():
    world = World()
    moment = Timestamp(5, 500_000_000)  # as clients of other languages store it
    world.cache.data = {b"b": (b"\x00\xff", None), b"m": ({"a": [1, None, moment]}, None)}
    assert (await world.run("get", "b")).out == b"\x00\xff"
    assert (await world.run("get", "b", for_people=True)).out == b"\\x00\\xff\n"
    assert json.loads((await world.run("get", "m")).out) == {"a": [1, None, 5.5]}
    entry = json.loads((await world.run("--json", "get", "b")).out)
    assert entry == {
        "key": "b", "found": True, "value": {"b64": "AP8="}, "stamp": str(STAMP),
        "expires_at": None, "level": "QUORUM", "asked": 3, "answered": 2, "epoch": 7,
    }  # fmt: skip


async def test_numbers_that_json_lacks():
    world = World()
    world.cache.data = {b"n": (math.nan, None), b"l": ([math.inf, -math.inf, 0.5], None)}

    def no_constant(name):
        raise AssertionError(f"{name} is no JSON")

    for key, shown in {
        "n": {"float": "nan"},
        "l": [{"float": "inf"}, {"float": "-inf"}, 0.5],
    }.items():
        out = (await world.run("get", key, "--json")).out
        assert json.loads(out, parse_constant=no_constant)["value"] == shown
        out = (await world.run("mget", key, "--json")).out
        assert json.loads(out, parse_constant=no_constant) == {key: shown}
    assert (await world.run("get", "n")).out == b"NaN\n"


@pytest.fixture
def recursion_limit():
    limit = sys.getrecursionlimit()
    yield
    sys.setrecursionlimit(limit)


@pytest.mark.usefixtures("recursion_limit")
async def test_the_deepest_value_that_can_be_stored_is_printed():
    value = []
    for _ in range(1_022):
        value = [value]
    world = World()
    world.cache.data = {b"deep": (value, None)}
    assert (await world.run("get", "deep")).out == b"[" * 1_023 + b"]" * 1_023 + b"\n"


async def test_bytes_come_from_standard_input():
    world = World(stdin=b"\xff\n")
    assert (await world.run("set", "k", "--stdin")).code == 0
    assert world.cache.data[b"k"] == (b"\xff\n", None)
    for wrong in (("set", "k"), ("set", "k", "v", "--stdin")):
        ran = await world.run(*wrong)
        assert ran.code == 2
        assert "VALUE or --stdin" in ran.err


async def test_arguments_that_are_not_utf8_are_stored_byte_for_byte():
    world = World()
    await world.run("set", "\udcff", "\udcfe")
    assert world.cache.data == {b"\xff": (b"\xfe", None)}


async def test_a_minus_is_standard_input():
    world = World(stdin=b"\xff\n")
    assert (await world.run("set", "k", "-")).code == 0
    assert world.cache.data == {b"k": (b"\xff\n", None)}


ODD_KEYS = [b"a\nb", b"a", b"b", b"\xff", b"-x", b" a", b"--", b"p\\[red]q", b"$'a'", b"-"]


@pytest.mark.parametrize("text", ["a=1\nb=x=y\n\n$'\\n='=3\n", "\ufeffa=1\r\nb=x=y\r\n$'\\n='=3"])
async def test_pairs_come_from_standard_input(text):
    world = World(stdin=text.encode())
    assert (await world.run("mset", "-", "--ttl", "60")).out == b"stored 3 keys\n"
    assert world.cache.data == {b"a": ("1", 1060), b"b": ("x=y", 1060), b"\n=": ("3", 1060)}
    world.stdin = b"a=1\nb\n"
    ran = await world.run("mset", "-")
    assert (ran.code, ran.err) == (
        2,
        "hypercache: mset: line 2: 'b' is not in the form KEY=VALUE\n",
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
async def test_lists_are_read_however_an_editor_saves_them(encoding, end):
    world = World(stdin=f"a=1{end}é=ü{end}".encode(encoding))
    assert (await world.run("mset", "-")).code == 0
    assert world.cache.data == {b"a": ("1", None), "é".encode(): ("ü", None)}
    world.stdin = f"a{end}\ufeffé{end}".encode(encoding)
    assert (await world.run("mget", "-")).code == 0
    assert (await world.run("del", "-")).code == 0
    assert world.cache.data == {}


DOUBTFUL = [
    *("b ", " b", "b\xa0c", "b\u200b", "b\t1", "b\0c", "# b", "#b", "b # old", "// b", "export b"),
    *('"b"', "'b'", "`b`", "\u201cb\u201d", "b'b'", '["b"]', "$'b", "b,", "b;;"),
    *('1) "b"', "1)b", "1. b", "1 b", "- b", "* b", "\u2022 b"),
]


@pytest.mark.parametrize("key", [*DOUBTFUL, "x" * 1025, r"$'\q'"], ids=lambda key: repr(key[:9]))
async def test_a_doubtful_line_is_refused_by_its_number_before_any_change(key):
    for command, value in ("del", ""), ("mget", ""), ("mset", "=2"):
        text = f"a{value}\n\n{key}{value}\n"
        world = World(FakeCache({b"a": ("1", None)}), stdin=text.encode())
        ran = await world.run(command, "-")
        assert (ran.code, ran.out, world.cache.data) == (2, b"", {b"a": ("1", None)})
        assert f"{command}: line 3: " in ran.err


@pytest.mark.parametrize("value", [" green", "green ", "green # new", '"green"', "'green'"])
async def test_a_doubtful_value_must_be_an_argument(value):
    world = World(stdin=f"colour={value}".encode())
    ran = await world.run("mset", "-")
    assert (ran.code, "line 1: the value" in ran.err, world.cache.data) == (2, True, {})
    await world.run("mset", f"colour={value}")
    assert world.cache.data == {b"colour": (value, None)}


async def test_ordinary_lines_are_not_doubtful():
    items = {"user:Ada Lovelace": "#f00", "-100": "Issue #5", ":1:a,b": '"a" b', "1.5": ""}
    world = World(stdin="".join(f"{key}={value}\n" for key, value in items.items()).encode())
    assert (await world.run("mset", "-")).out == b"stored 4 keys\n"
    assert world.cache.data == {key.encode(): (value, None) for key, value in items.items()}


async def test_del_takes_every_key_as_it_is_printed_and_counts_those_that_existed():
    keys = [*ODD_KEYS, *map(str.encode, DOUBTFUL)]
    lines = "\n".join(map(quoted_key, [*keys, b"typo", b"a"]))
    world = World(FakeCache(dict.fromkeys(keys, ("1", None))), stdin=lines.encode())
    ran = await world.run("del", "-")
    assert (ran.code, ran.out, world.cache.data) == (0, b"deleted 37 of 38 keys\n", {})
    assert ran.err == "hypercache: no such key: typo\n"


async def test_del_works_although_the_keys_cannot_be_read():
    class WriteOnly(FakeCache):
        async def get_many(self, _keys):
            raise Forbidden("it lacks the scope read")

    world = World(WriteOnly({b"a": ("1", None)}), stdin=b"a")
    ran = await world.run("del", "-")
    assert (ran.code, ran.out, world.cache.data) == (0, b"OK\n", {})
    assert "cannot count the keys that exist" in ran.err


async def test_a_key_with_white_space_around_it_must_be_quoted():
    world = World(FakeCache({b"a": ("1", None), b"a ": ("2", None)}), stdin=b"a \n")
    ran = await world.run("del", "-")
    assert (ran.code, "$'a '" in ran.err) == (2, True)
    world.stdin = b"$'a '\n  \n"
    assert (await world.run("del", "-")).code == 0
    assert list(world.cache.data) == [b"a"]


@pytest.mark.parametrize("command", ["del", "mget", "mset"])
async def test_a_list_that_cannot_be_decoded_is_refused(command):
    ran = await World(stdin="é=1\n".encode("cp1252")).run(command, "-")
    assert (ran.code, "standard input" in ran.err, "UTF-8" in ran.err) == (2, True, True)


@pytest.mark.parametrize(("failing", "left"), [(1, 1), (1000, 2500 - 1000)])
async def test_a_long_list_ends_early_only_if_all_keys_of_a_portion_fail(failing, left):
    """Otherwise the other keys are done, and the error names all that have failed."""

    class Failing(FakeCache):
        async def delete_many(self, keys):
            errors = {key: Timeout("late") for key in keys if 1000 <= int(key) < 1000 + failing}
            await super().delete_many([key for key in keys if key not in errors])
            if errors:
                raise BatchError("some", {}, errors)

    keys = [b"%d" % number for number in range(2500)]
    world = World(Failing(dict.fromkeys(keys, ("v", None))), stdin=b"\n".join(keys))
    ran = await world.run("del", "-", "--json")
    assert ran.code == 3
    assert len(json.loads(ran.err)["keys"]) == failing
    assert len(world.cache.data) == left


async def test_mget_prints_a_row_for_each_argument_and_del_counts_a_key_once():
    world = World(stdin=b"a\na\n")
    await world.run("set", "a", "1")
    assert (await world.run("mget", "a", "a")).out == b"key\tvalue\na\t1\na\t1\n"
    assert (await world.run("del", "-")).out == b"deleted 1 of 1 key\n"


async def test_commands_read_keys_as_they_are_listed():
    listed = [quoted_key(key) for key in ODD_KEYS]
    world = World(stdin="\n".join(listed).encode() + b"\n")
    assert (await world.run("mset", *(f"{each}={at}" for at, each in enumerate(listed)))).code == 0
    assert world.cache.data == {key: (str(at), None) for at, key in enumerate(ODD_KEYS)}
    printed = [f"{each}\t{at}" for at, each in enumerate(listed)]
    for keys in (listed, ["-"]):
        assert (await world.run("mget", *keys)).out.decode().splitlines() == [
            "key\tvalue",
            *printed,
        ]
    assert (await world.run("get", listed[3])).out == b"3\n"
    assert (await world.run("del", listed[0])).code == 0
    assert list(world.cache.data) == ODD_KEYS[1:]
    assert (await world.run("del", "-")).code == 0
    assert world.cache.data == {}


async def test_a_quoted_key_may_hold_an_equals_sign():
    world = World()
    await world.run("mset", "$'a=b'=c", "$'x=1", "$'y'z=2")
    assert world.cache.data == {b"a=b": ("c", None), b"$'x": ("1", None), b"$'y'z": ("2", None)}


async def test_options_may_stand_between():
    world = World()
    for line in ("set k --ttl 60 v", "set --ttl=60 k v", "set k v --ttl 60", "mset --ttl 60 k=v"):
        assert (await world.run(*line.split())).code == 0
        assert world.cache.data.pop(b"k") == ("v", 1060.0)
    await world.run("mset", "a=1", "--ttl", "5", "b=2")
    await world.run("set", "--ttl", "5", "--", "-k", "--ttl")
    assert world.cache.data == {b"a": ("1", 1005), b"b": ("2", 1005), b"-k": ("--ttl", 1005)}


async def test_text_of_users_cannot_break_lines_or_steer_a_terminal():
    world = World()
    value = "\x1b[31mred\tand\nnext\x9b0m"
    world.cache.data = {b"k": (value, None), b"[bold]:cat:": ("p\\[red]q", None)}
    assert (await world.run("get", "k")).out.decode() == f"{value}\n"
    shown = (await world.run("get", "k", for_people=True)).out.decode()
    assert shown == "\\e[31mred\tand\nnext\\xc2\\x9b0m\n"
    lines = (await world.run("mget", "k", "[bold]:cat:")).out.decode().splitlines()
    assert lines[1:] == ["k\t$'\\e[31mred\\tand\\nnext\\xc2\\x9b0m'", "[bold]:cat:\tp\\[red]q"]
    shown = (await world.run("mget", "[bold]:cat:", for_people=True)).out.decode()
    assert "[bold]:cat:" in shown
    assert "p\\[red]q" in shown
    shown = (await world.run("get", "k", "--json")).out.decode()
    assert json.loads(shown)["value"] == value
    assert shown.isprintable() or shown.rstrip("\n").isprintable()
    world.cache.fails = Unavailable("n1\x1b]0;x\x07\r: gone")
    for how in ((), ("--json",)):
        assert (await world.run("get", "k", *how)).err.rstrip("\n").isprintable()


@pytest.mark.parametrize(("text", "seconds"), [("60", 60), ("1.5s", 1.5), ("2m", 120)])
async def test_ttl(text, seconds):
    world = World()
    await world.run("set", "k", "v", "--ttl", text)
    assert world.cache.data[b"k"] == ("v", 1000.0 + seconds)
    assert (await world.run("ttl", "k")).out == f"{seconds:.3f}\n".encode()
    shown = json.loads((await world.run("ttl", "k", "--json")).out)
    assert shown == {"key": "k", "ttl_s": seconds, "expires_at": 1000.0 + seconds}


async def test_ttl_for_ever():
    world = World()
    await world.run("set", "k", "v")
    assert (await world.run("ttl", "k")).out == b"never\n"
    assert json.loads((await world.run("ttl", "k", "--json")).out)["ttl_s"] is None


async def test_expire():
    world = World()
    await world.run("set", "k", "v")
    assert (await world.run("expire", "k", "--ttl", "9s")).out == b"OK\n"
    assert world.cache.data == {b"k": ("v", 1009.0)}
    ran = await world.run("expire", "k", "--ttl", "never", "--json")
    assert json.loads(ran.out) == {"key": "k", "ttl_s": None}
    assert world.cache.data == {b"k": ("v", None)}


async def test_the_life_of_a_value_that_only_its_program_can_read():
    world = World(FakeCache({b"k": (FOREIGN, 1005.0)}))
    assert (await world.run("ttl", "k")).out == b"5.000\n"
    assert (await world.run("touch", "k", "--ttl", "9s")).out == b"OK\n"
    assert (await world.run("ttl", "k")).out == b"9.000\n"


async def test_touch_and_delete():
    world = World()
    await world.run("mset", "a=1", "b=2=3", "c=", "--ttl", "5s")
    assert world.cache.data == {b"a": ("1", 1005.0), b"b": ("2=3", 1005.0), b"c": ("", 1005.0)}
    assert (await world.run("touch", "a", "--ttl", "9s")).out == b"OK\n"
    assert world.cache.data[b"a"] == ("1", 1009.0)
    assert (await world.run("del", "a", "b", "absent")).code == 0
    assert list(world.cache.data) == [b"c"]
    ran = await world.run("mset", "novalue")
    assert ran.code == 2
    assert "'novalue' is not in the form KEY=VALUE" in ran.err


@pytest.mark.parametrize("ttl", [[], ["--ttl", "1h"]])
async def test_a_touch_that_changes_nothing_says_so(ttl):
    world = World()
    await world.run("set", "k", "v", *ttl)
    ran = await world.run("touch", "k", "--ttl", "1m")
    assert (ran.code, ran.out) == (0, b"unchanged\n")
    ran = await world.run("touch", "k", "--ttl", "1m", "--json")
    assert json.loads(ran.out) == {"key": "k", "touched": False}


async def test_touch_without_the_scope_to_read():
    class WriteOnly(FakeCache):
        async def get_entry(self, key):
            raise Forbidden(f"no scope read for {key}")

    world = World(WriteOnly({b"k": ("v", 1005.0)}))
    assert (await world.run("touch", "k", "--ttl", "1m")).out == b"OK\n"


async def test_add():
    world = World()
    assert (await world.run("add", "k", "1", "--ttl", "5s")).out == b"OK\n"
    assert world.cache.data == {b"k": ("1", 1005.0)}
    ran = await world.run("add", "k", "2")
    assert (ran.code, ran.out) == (1, b"")
    assert "the key exists: k" in ran.err
    ran = await world.run("add", "k", "2", "--json")
    assert (ran.code, json.loads(ran.out)) == (1, {"key": "k", "stamp": None})
    assert (await world.run("add", "k")).code == 2


async def test_replace():
    world = World(stdin=b"\xff")
    ran = await world.run("replace", "k", "1")
    assert (ran.code, ran.err) == (1, "hypercache: not replaced, no such key: k\n")
    await world.run("set", "k", "1")
    shown = json.loads((await world.run("get", "k", "--json")).out)["stamp"]
    ran = await world.run("replace", "k", "--stdin", "--expected", shown, "--json")
    assert (ran.code, json.loads(ran.out)) == (0, {"key": "k", "stamp": str(STAMP)})
    assert world.cache.data == {b"k": (b"\xff", None)}
    ran = await world.run("replace", "k", "2", "--expected", f"{shown[:-1]}0")
    assert ran.code == 1
    assert "or it has a different stamp: k" in ran.err
    assert (await world.run("replace", "k", "2", "--expected", "newest")).code == 2


async def test_replace_a_value():
    world = World()
    await world.run("set", "k", "1")
    assert (await world.run("replace", "k", "2", "--expected-value", "1")).code == 0
    ran = await world.run("replace", "k", "3", "--expected-value", "1")
    assert (ran.code, world.cache.data) == (1, {b"k": ("2", None)})
    assert "or it has a different value: k" in ran.err


async def test_delete_if_nobody_changed_it():
    world = World()
    await world.run("mset", "k=1", "other=1")
    ran = await world.run("del", "k", "--expected", f"{str(STAMP)[:-1]}0")
    assert (ran.code, len(world.cache.data)) == (1, 2)
    assert "not deleted, no such key, or it has a different stamp: k" in ran.err
    for more, part in ((["other"], "for one key"), (["--consistency", "ONE"], "LINEARIZABLE")):
        ran = await world.run("del", "k", *more, "--expected", str(STAMP))
        assert (ran.code, len(world.cache.data)) == (2, 2)
        assert part in ran.err
    assert (await world.run("del", "k", "--expected", str(STAMP))).out == b"OK\n"
    assert list(world.cache.data) == [b"other"]


async def test_incr():
    world = World()
    assert (await world.run("incr", "n", "--ttl", "9s")).out == b"1\n"
    assert (await world.run("incr", "n", "-5")).out == b"-4\n"
    assert world.cache.data == {b"n": (-4, 1009.0)}
    assert json.loads((await world.run("incr", "n", "4", "--json")).out) == {"key": "n", "value": 0}
    assert (await world.run("decr", "n")).out == b"-1\n"
    assert (await world.run("decr", "n", "4")).out == b"-5\n"
    await world.run("set", "n", "text")
    ran = await world.run("incr", "n")
    assert (ran.code, ran.out) == (1, b"")
    assert "WrongValue" in ran.err


async def test_mget():
    world = World()
    await world.run("mset", "a=1", "b=[red]")
    ran = await world.run("mget", "b", "a")
    assert (ran.code, ran.out) == (0, b"key\tvalue\nb\t[red]\na\t1\n")
    assert json.loads((await world.run("mget", "a", "b", "--json")).out) == {"a": "1", "b": "[red]"}
    ran = await world.run("mget", "a", "absent")
    assert (ran.code, ran.out) == (1, b"key\tvalue\na\t1\n")
    assert ran.err == "hypercache: no such key: absent\n"
    assert (await world.run("mget", "x", "a", "y", "z")).err.endswith(": x and 2 more\n")
    shown = (await world.run("mget", "a", "b", for_people=True)).out.decode()
    assert "[red]" in shown
    assert "┃" in shown


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (InvalidKey("empty"), 2),
        (ValueTooLarge("2 MiB"), 2),
        (Unavailable("2 of 3 owners"), 3),
        (Timeout("outcome unknown"), 3),
        (Overloaded("full", 1.0), 3),
        (BatchError("some", {}, {"a": InvalidKey("x"), "b": Timeout("y")}), 3),
        (BatchError("some", {}, {"a": InvalidKey("x")}), 2),
    ],
)
async def test_errors_become_one_line_and_an_exit_code(error, code):
    world = World()
    world.cache.fails = error
    ran = await world.run("get", "k")
    assert (ran.code, ran.out) == (code, b"")
    assert ran.err == f"hypercache: {type(error).__name__}: {error}\n"
    shown = json.loads((await world.run("get", "k", "--json")).err)
    assert (shown["error"], shown["message"]) == (type(error).__name__, str(error))
    assert ("keys" in shown) == isinstance(error, BatchError)


async def test_mget_prints_none_like_get():
    world = World()
    world.cache.data = {b"none": (None, None)}
    assert (await world.run("get", "none")).out == b"null\n"
    ran = await world.run("mget", "none")
    assert (ran.code, ran.out) == (0, b"key\tvalue\nnone\tnull\n")
    assert json.loads((await world.run("mget", "none", "--json")).out) == {"none": None}
