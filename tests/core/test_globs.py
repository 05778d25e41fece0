"""Patterns that are rejected as ambiguous, and the form in which nodes receive the others."""

from fnmatch import fnmatchcase
from itertools import product

import pytest

from cluster.core.globs import escaped, matcher, mistake_in, portable


@pytest.mark.parametrize(
    "pattern",
    [b"[!k]*", rb"dir\file*", rb"a\-b", rb"[\a]", b"[]a]", b"[^]", b"a[b", b"[_-]*", b"[z-a]"],
)
def test_a_shell_spelling_is_a_mistake(pattern):
    assert mistake_in(pattern)


@pytest.mark.parametrize(
    ("pattern", "sent"),
    [
        (b"user:?*", b"user:?*"),
        (b"[a-z_][*][[]]!^", b"[a-z_][*][[]]!^"),
        (b"[^k]*", b"?*"),
        (rb"[\!k]x[_\-]", b"?x?"),
        (rb"a\*\[\]\\b", b"a????b"),
        (b"", b"?"),
    ],
)
def test_the_portable_form(pattern, sent):
    assert (mistake_in(pattern), portable(pattern)) == ("", sent)


@pytest.mark.slow
def test_a_portable_pattern_loses_no_key_and_means_the_same_to_a_shell():
    alphabet = b"ab*[]!^-\\"
    keys = [bytes(each) for length in (1, 2) for each in product(alphabet, repeat=length)]
    for ending in product(alphabet, repeat=4):
        pattern = b"[" + bytes(ending)
        sent = portable(pattern)
        exact, wide = matcher(pattern), matcher(sent)
        assert portable(sent) == sent
        for key in keys:
            assert exact(key) <= wide(key) == fnmatchcase(key, sent), (pattern, key)


def test_an_escaped_text_matches_only_itself():
    text = rb"a*?[!b]\c"
    assert not mistake_in(escaped(text))
    assert [*filter(matcher(escaped(text)), [text, rb"ax?[!b]\c", b"a*?[!b]c"])] == [text]
