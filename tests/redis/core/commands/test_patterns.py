"""Patterns of Redis, compared with a simple matcher that tries every possibility."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.patterns import PATTERN_BYTES_MAX, glob

PARTS = st.lists(st.sampled_from([b"*", b"?", b"a", b"b", b"[a-b]", b"[^a]", b"[]"]), max_size=7)


def matches(parts, text):
    if not parts:
        return not text
    first, *rest = parts
    if first == b"*":
        return any(matches(rest, text[at:]) for at in range(len(text) + 1))
    allowed_bytes = {b"?": b"abc", b"[a-b]": b"ab", b"[^a]": b"bc", b"[]": b""}.get(first, first)
    return text[:1] != b"" and text[0] in allowed_bytes and matches(rest, text[1:])


@pytest.mark.slow
@given(PARTS, st.text("abc", max_size=7))
def test_patterns(parts, text):
    assert glob(b"".join(parts))(text.encode()) is matches(parts, text.encode())


def test_a_pattern_has_a_limit():
    assert glob(b"?" * PATTERN_BYTES_MAX)(b"a" * PATTERN_BYTES_MAX)
    with pytest.raises(CommandError, match="at most 1024 bytes"):
        glob(b"*" * (PATTERN_BYTES_MAX + 1))
