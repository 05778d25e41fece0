"""Processes with different Unicode tables invalidate each other's results."""

import hashlib
import sys
import unicodedata
from pathlib import Path

import pytest

from cluster.client.caching.keys.call_keys import CallKeys
from cluster.client.caching.keys.equality import canonical_text

UNASSIGNED = "\U00050000"
"""Stands for a character that only a later Python prints."""


class Name(str):
    __slots__ = ()


def greet(name):
    """A function with a cache."""


KEYS = CallKeys(greet, "greet")


@pytest.mark.parametrize(
    ("argument", "text_in_later_python"),
    [
        (f"hi {UNASSIGNED}", f"'hi {UNASSIGNED}'"),
        (Name(UNASSIGNED), f"'{UNASSIGNED}'"),
        ([f"\\{UNASSIGNED}\u200d\n"], f"list['\\\\{UNASSIGNED}\\u200d\\n']"),
        (Path(UNASSIGNED), f"Path['{UNASSIGNED}']"),
    ],
)
def test_a_character_that_one_python_lacks_does_not_hide_a_result(argument, text_in_later_python):
    quoted = '["' + text_in_later_python.replace("\\", "\\\\") + '"]'
    group = f"greet({hashlib.blake2b(quoted.encode(), digest_size=16).hexdigest()}):group"
    assert {f"greet({text_in_later_python})", group} <= set(KEYS.keys_to_delete(argument))
    assert KEYS.keys_to_load(argument)[1] == group


def test_text_that_only_looks_like_an_escape_keeps_its_key():
    assert KEYS.keys_to_load(r"\U00050000") == (r"greet('\\U00050000')", None)


@pytest.mark.slow
def test_the_characters_of_unicode_17_keep_their_keys():
    """If a later Unicode adds invisible characters, exclude them here; the product must not."""
    everything = map(chr, range(sys.maxunicode + 1))
    known = "".join(each for each in everything if unicodedata.category(each) != "Cn") + "\uffff"
    assert canonical_text(known) == repr(known)
