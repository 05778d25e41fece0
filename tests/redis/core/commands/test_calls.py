"""How calls and their answers are encoded, and what several calls do to a key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.storage import record as rec
from cluster.redis.core.commands import calls as calls_module
from cluster.redis.core.commands import cell
from cluster.redis.core.commands.answers import AnswerError, Problem, SetMembers, decoded, encoded
from cluster.redis.core.commands.calls import (
    TOO_MUCH,
    WORDS_MAX,
    CallError,
    answer_body,
    answers_in,
    body_of_calls,
    calls_of_body,
    execute,
    limited,
    unchanged,
    why_discarded,
)
from cluster.redis.core.commands.cell import KeyCell
from cluster.redis.core.commands.packed import Set, body_of_collection
from cluster.redis.core.commands.table import COMMANDS, Join

WORDS = st.lists(st.binary(max_size=5), min_size=1, max_size=3)
CALLS = st.lists(WORDS.map(lambda words: [b"set", *words]), min_size=1, max_size=4)
PLAIN = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**63 - 1),
    st.floats(allow_nan=False),
    st.binary(max_size=9),
    st.text(st.characters(codec="utf-8", exclude_characters="\r\n"), max_size=5),
    st.just(Problem("ERR no")),
)
ANSWERS = st.recursive(
    PLAIN,
    lambda inner: st.one_of(
        st.lists(inner, max_size=3),
        st.dictionaries(st.binary(max_size=3), inner, max_size=3),
        st.lists(st.binary(max_size=3), max_size=3).map(SetMembers),
    ),
    max_leaves=9,
)


def cell_with(body, value_max):
    """Return a key without an expiry. A body is a type byte and a value; None means absent."""
    return KeyCell(body, expiry_ms=0, wall_ms=1, value_max=value_max)


@pytest.mark.slow
@given(CALLS, st.integers(0, 2**40))
def test_calls_travel(calls, value_max):
    assert calls_of_body(body_of_calls(calls, value_max)) == (calls, value_max, None)


@pytest.mark.slow
@given(CALLS, st.data())
def test_a_body_that_is_cut_off_holds_no_calls(calls, data):
    body = body_of_calls(calls, 1)
    end = data.draw(st.integers(0, len(body) - 1))
    with pytest.raises(CallError):
        calls_of_body(body[:end])


@pytest.mark.parametrize("call", [[b"nonsense"], [b"ping"], [b"SET"], []])
def test_only_commands_on_keys_are_calls(call):
    with pytest.raises(CallError, match="does not know"):
        calls_of_body(body_of_calls([call], 1))


@pytest.mark.parametrize("call", [[b"set"], [b"get", b"x"], [b"lset", b"0"], [b"mset"]])
def test_calls_have_all_arguments(call):
    with pytest.raises(CallError, match="a different number of arguments"):
        calls_of_body(body_of_calls([call], 1))


def test_a_client_cannot_raise_the_limit_for_values():
    calls = [[b"setrange", b"99", b"x"]]
    for given_max, own_max, expected in ((2**62, 50, 50), (50, 2**20, 50), (50, 50, 50)):
        body = limited(body_of_calls(calls, given_max), own_max)
        assert calls_of_body(body) == (calls, expected, None)


@pytest.mark.slow
@given(ANSWERS)
def test_answers_travel(answer):
    again = decoded(encoded(answer))
    assert again == answer
    assert type(again) is type(answer)


@pytest.mark.parametrize(
    "data", [b"", b":1", b"?1\r\n", b":1\r\n:2\r\n", b"*2\r\n:1\r\n", b":a\r\n"]
)
def test_other_bytes_are_no_answer(data):
    with pytest.raises(AnswerError):
        decoded(data)


def test_both_versions_of_resp():
    answer = [
        None,
        1,
        b"a",
        "OK",
        Problem("ERR b"),
        1.5,
        3.0,
        True,
        {b"k": b"v"},
        SetMembers([b"m"]),
    ]
    resp2 = b"*10\r\n$-1\r\n:1\r\n$1\r\na\r\n+OK\r\n-ERR b\r\n$3\r\n1.5\r\n$1\r\n3\r\n:1\r\n"
    resp3 = b"*10\r\n_\r\n:1\r\n$1\r\na\r\n+OK\r\n-ERR b\r\n,1.5\r\n,3\r\n#t\r\n"
    assert encoded(answer, 2) == resp2 + b"*2\r\n$1\r\nk\r\n$1\r\nv\r\n*1\r\n$1\r\nm\r\n"
    assert encoded(answer, 3) == resp3 + b"%1\r\n$1\r\nk\r\n$1\r\nv\r\n~1\r\n$1\r\nm\r\n"


def test_a_call_that_fails_changes_nothing_and_the_next_one_goes_on():
    cell = KeyCell(None, expiry_ms=0, wall_ms=1000, value_max=100)
    calls = [[b"set", b"a"], [b"incr"], [b"append", b"b"], [b"expire", b"5"]]
    outcome = execute(calls, cell)
    assert outcome.answers == ["OK", Problem("ERR value is not an integer or out of range"), 2, 1]
    assert (outcome.body, outcome.expiry_ms, outcome.is_changed) == (b"\x01ab", 6000, True)
    assert not execute(
        [[b"get"], [b"ttl"], [b"setnx", b"c"]], cell_with(b"\x01a", value_max=9)
    ).is_changed
    assert execute([[b"set", b"a"]], cell_with(b"\x01a", value_max=9)).is_changed, (
        "with the same value, too"
    )


def test_a_condition_names_one_version():
    """The record expires at 5000 ms. From then on its condition is that of an absent key."""
    stamp = b"\x01" * 16
    record = rec.make(stamp, b"\x01v", 5000)
    assert unchanged(record, 4000) == b"\0" + stamp
    assert unchanged(record, 5000) == unchanged(rec.tombstone(stamp), 0) == unchanged(None, 0)


def test_the_table_is_consistent():
    for command in COMMANDS.values():
        assert command.name == command.name.lower()
        assert not {"readonly", "write"} <= command.flags
        if command.needs_order:
            assert command.function is None, command.name
            assert command.flags & {"readonly", "write"}, command.name
            assert (command.find_keys is None) == (command.first > 0), command.name
            continue
        assert (command.function is None) == (command.first != 1), command.name
        if command.function is not None:
            assert command.flags & {"readonly", "write"}, command.name
        assert (command.join is Join.ONE) == (command.last >= 0), command.name
    assert COMMANDS["mset"].keys_of([b"mset", b"a", b"1", b"b", b"2"]) == [b"a", b"b"]
    assert not COMMANDS["mset"].takes(4)
    assert not COMMANDS["get"].takes(3)


@pytest.mark.parametrize(
    ("kind", "change", "too_large"),
    [
        (b"hset", [b"a", b"1"], [b"b", b"." * 60]),
        (b"sadd", [b"a"], [b"b" * 60]),
        (b"rpush", [b"a"], [b"b" * 60]),
        (b"zadd", [b"1", b"a"], [b"2", b"b" * 60]),
    ],
)
def test_a_change_that_fails_leaves_no_trace_in_later_ones(kind, change, too_large):
    calls = [[kind, *change], [kind, *too_large], [kind, *change]]
    outcome = execute(calls, cell_with(None, value_max=50))
    alone = execute(calls[::2], cell_with(None, value_max=50))
    assert isinstance(outcome.answers[1], Problem)
    assert (outcome.body, outcome.answers[::2]) == (alone.body, alone.answers)


def test_a_collection_is_read_once_for_all_commands(monkeypatch):
    reads = []
    read = cell.collection_of
    monkeypatch.setattr(cell, "collection_of", lambda body: reads.append(1) or read(body))
    held = execute([[b"hset", b"a", b"1"]], cell_with(None, value_max=50)).body
    calls = [[b"hget", b"a"], [b"hset", b"a", b"2"], [b"hincrby", b"a", b"x"], [b"hget", b"a"]]
    assert execute(calls, cell_with(held, value_max=50)).answers[::3] == [b"1", b"2"]
    assert len(reads) == 1


def test_a_collection_is_written_once_for_all_commands(monkeypatch):
    written, write = [], cell.body_of_collection
    monkeypatch.setattr(
        cell, "body_of_collection", lambda items: written.append(len(items)) or write(items)
    )
    adding = [[b"zadd", b"%d" % number, b"%d" % number] for number in range(500)]
    outcome = execute([*adding, [b"expire", b"9"], [b"zcard"]], cell_with(None, value_max=1 << 20))
    assert (outcome.answers[-2:], written) == ([1, 500], [500])


def test_the_members_of_a_collection_are_limited():
    held = cell_with(None, value_max=1 << 20)
    full = [b"%d" % number for number in range(cell.MEMBERS_MAX)]
    calls = [[b"sadd", *full], [b"sadd", b"one", b"more"], [b"scard"], [b"srem", b"5"]]
    assert execute(calls, held).answers == [len(full), Problem(cell.TOO_MANY), len(full), 1]
    larger = body_of_collection(Set.fromkeys([*full, b"more"]))
    assert execute([[b"scard"]], cell_with(larger, value_max=1 << 20)).answers == [
        Problem(cell.TOO_MANY)
    ]


def test_a_step_ends_before_it_takes_long(monkeypatch):
    """Two reads of 6 members exceed the limit of 10. Too many words are refused, too."""
    monkeypatch.setattr(calls_module, "HANDLED_MAX", 10)
    adding = [b"rpush", *[b"x"] * 6]
    calls = [adding, *[[b"lrange", b"0", b"-1"]] * 3, [b"rpush", b"y"]]
    answers = execute(calls, cell_with(None, value_max=1 << 20)).answers
    assert answers == [6, [b"x"] * 6, [b"x"] * 6, *[Problem(TOO_MUCH)] * 2]
    with pytest.raises(CallError, match="words"):
        calls_of_body(body_of_calls([[b"rpush", *[b""] * WORDS_MAX]], 1))


@pytest.mark.parametrize(
    ("limit", "text"),
    [
        (cell.TOO_LONG, "string exceeds maximum allowed size (proto-max-bulk-len)"),
        (cell.TOO_LARGE, "the value would exceed the maximum value size (--value-max)"),
        (cell.TOO_MANY, "a list, hash or set has at most 10000 members here"),
        (
            TOO_MUCH,
            (
                "commands handle at most 200000 members of a key in one step here, and answer at "
                "most 1 MiB"
            ),
        ),
    ],
)
def test_limits_travel_between_nodes_as_in_release_0_2(limit, text):
    sent = [Problem(f"ERR {text}"), Problem(f"EXECABORT Transaction discarded because of: {text}")]
    plain, whole = answers_in(bytes(16) + answer_body(sent))
    assert plain is why_discarded(whole) is limit
