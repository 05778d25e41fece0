"""Redis glob patterns, for the Redis port and the Django backend."""

import re
from collections.abc import Callable


def matcher(pattern: bytes) -> Callable[[bytes], bool]:
    r"""Return a function that tests whether a key matches a pattern.

    `*` matches any bytes, `?` one byte, and `[a-c]` or `[^a-c]` one byte of a set. `\` escapes the
    next character.
    """
    segments, at = [b""], 0
    width = 0
    """Number of bytes that the last segment matches."""
    while at < len(pattern):
        char = pattern[at : at + 1]
        at += 1
        width += 1
        if char == b"*":
            segments.append(b"")
            width = 0
        elif char == b"?":
            segments[-1] += b"."
        elif char == b"[":
            part, at = _one_of(pattern, at)
            segments[-1] += part
        else:
            if char == b"\\" and at < len(pattern):
                char = pattern[at : at + 1]
                at += 1
            segments[-1] += re.escape(char)
    expression, *others = segments
    if others:
        # A segment between two stars can always take its first match, which avoids backtracking.
        *middle, last = others
        expression += b"".join(b"(?>.*?%s)" % each for each in middle if each)
        expression += b"(?>.{%d,})(?<=%s)" % (width, last) if last else b".*"
    found = re.compile(expression, re.DOTALL).fullmatch
    return lambda key: found(key) is not None


def escaped(text: bytes) -> bytes:
    """Return a pattern that matches only this text."""
    return re.sub(rb"[*?[\\]", rb"\\\g<0>", text)


def fixed_prefix(pattern: bytes) -> bytes:
    """Return a literal prefix shared by all keys that match the pattern."""
    return re.split(rb"[*?[\\]", pattern, maxsplit=1)[0]


def _one_of(pattern: bytes, at: int) -> tuple[bytes, int]:
    """Translate a glob's `[...]` set to a regular expression, and return the next position too."""
    is_negated = pattern[at : at + 1] == b"^"
    if is_negated:
        at += 1
    chars = set[int]()
    while at < len(pattern) and pattern[at : at + 1] != b"]":
        if pattern[at : at + 1] == b"\\" and at + 1 < len(pattern):
            chars.add(pattern[at + 1])
            at += 2
        elif pattern[at + 1 : at + 2] == b"-" and at + 2 < len(pattern):
            low, high = sorted((pattern[at], pattern[at + 2]))
            chars.update(range(low, high + 1))
            at += 3
        else:
            chars.add(pattern[at])
            at += 1
    if is_negated:
        chars = set(range(256)) - chars
    if not chars:
        return b"(?!)", at + 1
    return b"[" + b"".join(re.escape(bytes((char,))) for char in sorted(chars)) + b"]", at + 1
