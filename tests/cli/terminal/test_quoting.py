"""Quoted values can be read back, by the commands and by a shell."""

import shutil
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.cli.terminal.quoting import harmless, is_doubtful, quoted, quoted_key, unquoted
from cluster.errors import ConfigError

KEYS = st.binary(min_size=1, max_size=30) | st.text(min_size=1, max_size=20).map(str.encode)


@pytest.mark.slow
@given(KEYS)
def test_quoted_data_is_one_line_and_round_trips(data):
    for quote in (quoted, quoted_key):
        text = quote(data)
        assert unquoted(text) == data
        assert len(text.splitlines()) == 1
        text.encode()
    assert not is_doubtful(quoted_key(data))


@pytest.mark.parametrize(
    "key", ["user:1", "a b", "grüße", "👩‍👧", "100%", "it's", r"a\b", "a=b", "[bold]", "$x", "a-b"]
)
def test_ordinary_keys_stay_as_they_are(key):
    assert quoted_key(key.encode()) == key


@pytest.mark.parametrize(
    ("key", "line"),
    [
        (b"a\nb", r"$'a\nb'"),
        (b"\x1b[31mred", r"$'\e[31mred'"),
        (b"it's\t\\", r"$'it\'s\t\\'"),
        (b"\xff\x00", r"$'\xff\x00'"),
        ("a\u2028b\u202e".encode(), r"$'a\xe2\x80\xa8b\xe2\x80\xae'"),
        ("\ufeffid".encode(), r"$'\xef\xbb\xbfid'"),
        (b"-x", "$'-x'"),
        (b" a", "$' a'"),
        (b"a ", "$'a '"),
        (b"$'a'", r"$'$\'a\''"),
    ],
)
def test_an_ambiguous_or_unprintable_key_is_quoted(key, line):
    assert quoted_key(key) == line


def test_a_value_may_begin_with_a_minus():
    assert quoted(b"-5") == "-5"


@pytest.mark.parametrize("text", ["$'a", "$'a'b'", "'a'", "$a", r"a\nb", "$'"])
def test_unquoted_text_is_taken_literally(text):
    assert unquoted(text) == text.encode()


def test_an_unknown_escape_is_refused():
    with pytest.raises(ConfigError, match=r"\\q is not a valid escape"):
        unquoted(r"$'a\qb'")


def test_text_of_others_cannot_steer_a_terminal():
    assert harmless("n1\x1b]0;x\x07\r\nüß") == r"n1\e]0;x\x07\r\nüß"


@pytest.mark.skipif(shutil.which("bash") is None, reason="needs bash")
def test_a_shell_reads_it_as_well():
    keys = [
        b"a\nb",
        b"it's \\ ",
        b"\xff'x",
        "ü\u2028".encode(),
        b"-x",
        b"\x1b[0m",
        b"$'q'",
        b"\x01f",
    ]
    script = "printf '%s\\0' " + " ".join(map(quoted_key, keys))
    printed = subprocess.run(["bash", "-c", script], capture_output=True, check=True)
    assert printed.stdout.split(b"\0")[:-1] == keys
