"""Globs in searches for keys."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.globs import matcher, portable
from cluster.management.control.record_topics import literal_of

PATTERNS = st.text("ab*?[]!-", max_size=12)
KEYS = st.text("ab*?[]!-", max_size=12)


@pytest.mark.slow
@given(PATTERNS, KEYS)
def test_every_matching_key_contains_the_literal(pattern, key):
    sent = portable(pattern.encode())
    if matcher(sent)(key.encode()):
        assert literal_of(sent) in key.encode()


@pytest.mark.parametrize(
    ("pattern", "literal"),
    [("", ""), ("*", ""), ("user:*", "user:"), ("*:cart:?1", ":cart:"), ("a*[b]ccc", "a")],
)
def test_the_longest_literal(pattern, literal):
    assert literal_of(pattern.encode()) == literal.encode()
