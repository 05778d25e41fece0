"""Input in any pieces becomes commands, or the error that Redis gives."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.redis.port.parsing import WORDS_AT_ONCE, MalformedError, RequestParser, words_of

VALUE_MAX = 1000
WORDS = st.lists(st.binary(max_size=20), min_size=1, max_size=4)


def packed(words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


def parser(is_known=True):
    made = RequestParser(VALUE_MAX, 100_000)
    made.is_known = is_known
    return made


@pytest.mark.slow
@given(st.lists(WORDS, max_size=5), st.lists(st.integers(0, 400), max_size=5))
def test_commands_arrive_in_any_pieces(commands, cuts):
    data, reader, found, start = b"".join(map(packed, commands)), parser(), [], 0
    for end in (*sorted(cuts), len(data)):
        parsed = reader.feed(data[start : max(start, end)])
        assert not parsed.problem
        found += parsed.commands
        start = max(start, end)
    assert found == commands


@pytest.mark.parametrize("odd", [b"plain", b"", b"\r\n", b"a\r\n$1\r\nb", bytes(VALUE_MAX)])
@pytest.mark.parametrize("piece_bytes", [7, 333, 10_000])
def test_a_long_command_has_any_words_and_arrives_in_any_pieces(odd, piece_bytes):
    commands = [[b"RPUSH", *[b"%d" % number for number in range(300)], odd, b"z"], [b"PING"]]
    data, reader, found = b"".join(map(packed, commands)), parser(), []
    for start in range(0, len(data), piece_bytes):
        found += reader.feed(data[start : start + piece_bytes]).commands
    assert found == commands


def test_the_small_words_of_a_long_command_are_read_in_runs(monkeypatch):
    pytest.importorskip("hiredis")
    monkeypatch.delattr(RequestParser, "_begin_word")
    command = [b"RPUSH", *[b"%d" % number for number in range(400)]]
    assert parser().feed(packed(command)).commands == [command]


def test_a_long_pipeline_is_checked_wherever_it_is_cut():
    commands = [[b"SET", b"%d" % number, b"x" * (number % 90)] for number in range(600)]
    data, reader, found = b"".join(map(packed, commands)) + b"*1\r\n:1\r\n", parser(), []
    parsed = reader.feed(data)
    while parsed.has_more:
        found += parsed.commands
        parsed = reader.feed(b"")
    assert found + parsed.commands == commands
    assert parsed.problem.endswith("expected '$', got ':'")


@pytest.mark.parametrize(
    "start", [b"*", b"*1\r\n*", b"*1\r\n~", b"*1\r\n>", b"*1\r\n|", b"*2\r\n$1\r\na..*"]
)
def test_no_room_is_made_for_a_list_that_is_refused(start):
    reader = parser()
    tracemalloc.start()
    try:
        problem = reader.feed(start + b"2000000\r\n:").problem
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert problem
    assert peak_bytes < 1_000_000


def test_others_run_while_many_words_are_read():
    command, count = [b"DEL", *[b"k"] * 2000], 1500
    reader, found, pauses = parser(), [], 0
    parsed = reader.feed(packed(command) + b"PING\r\n" * count)
    while parsed.has_more:
        found += parsed.commands
        pauses += 1
        parsed = reader.feed(b"")
    assert found + parsed.commands == [command, *[[b"PING"]] * count]
    assert pauses >= (len(command) + count) // WORDS_AT_ONCE


@pytest.mark.parametrize("size", [7, 1000, 1 << 20])
@pytest.mark.parametrize(
    ("words", "option"),
    [([b"x" * 200_000, b"y"], "--value-max"), ([b"x" * 900] * 200, "--resp-request-max")],
    ids=["value", "command"],
)
def test_too_large_a_command_is_skipped_and_not_kept(words, option, size):
    data, reader, found = packed([b"RPUSH", *words]) + packed([b"PING"]), parser(), []
    for at in range(0, len(data), size):
        found += reader.feed(data[at : at + size]).commands
        assert len(reader._buffer) + sum(map(len, reader._command)) <= 100_000
    assert option in found[0].problem
    assert found[1:] == [[b"PING"]]


def test_inline_commands_and_lists_mix():
    data = b'PING\r\n\r\n*1\r\n$4\r\nPING\r\nset k "a b"\n*0\r\n*-1\r\n*-5\r\nGET k\r\nGE'
    commands = [[b"PING"], [b"PING"], [b"set", b"k", b"a b"], [b"GET", b"k"]]
    reader = parser()
    assert reader.feed(data).commands == commands
    assert reader.feed(b"T x\r\n").commands == [[b"GET", b"x"]]


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (b"*a\r\n", "invalid multibulk length"),
        (b"*3000000000\r\n", "invalid multibulk length"),
        (b"*1\r\n:1\r\n", "expected '$', got ':'"),
        (b"*1\r\n+PING\r\n", "expected '$', got '+'"),
        (b"*1\r\n*1\r\n$1\r\na\r\n", "expected '$', got '*'"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$x\r\n", "invalid bulk length"),
        (b"*1\r\n$04\r\nPING\r\n", "invalid bulk length"),
        (b"*1\r\n$-0\r\n", "invalid bulk length"),
        (b"*01\r\n", "invalid multibulk length"),
        (b"*1\r\n$2000000000\r\n", "invalid bulk length"),
        (b"*1" + b"0" * 70_000, "too big mbulk count string"),
        (b"*1\r\n$1" + b"0" * 70_000, "too big bulk count string"),
        (b"a" * 70_000, "too big inline request"),
        (b'GET "a\r\n', "unbalanced quotes in request"),
    ],
)
def test_malformed_input_gets_the_answer_of_redis(data, problem):
    parsed = parser().feed(b"PING\r\n" + data)
    assert parsed.commands == [[b"PING"]], "what came before is executed"
    assert parsed.problem.startswith(f"ERR Protocol error: {problem}")
    alone = parser().feed(data)
    assert not alone.commands
    assert alone.problem == parsed.problem


def test_an_unauthenticated_client_may_send_only_small_commands():
    command = packed([b"AUTH", b"secret"])
    reader = parser(is_known=False)
    assert reader.feed(command + packed([b"a"] * 11)).commands == [[b"AUTH", b"secret"]]
    reader.is_known = True
    assert reader.feed(b"").commands == [[b"a"] * 11], "after that it may send more"
    unknown = parser(is_known=False)
    assert "unauthenticated multibulk" in unknown.feed(packed([b"a"] * 11)).problem
    large = RequestParser(1 << 20, 1 << 20).feed(packed([b"AUTH", b"a" * 20_000]))
    assert "unauthenticated bulk" in large.problem


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"  a  b ", [b"a", b"b"]),
        (rb'"\x41\n\"" ' + rb"'it\'s' x", [b'A\n"', b"it's", b"x"]),
        (b'""', [b""]),
    ],
)
def test_words_of_a_line(line, words):
    assert words_of(line) == words


@pytest.mark.parametrize("line", [b'"a"b', b"'a", b'a "'])
def test_quotes_have_to_be_closed(line):
    with pytest.raises(MalformedError):
        words_of(line)
