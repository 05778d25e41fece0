r"""Key patterns, which have Redis' syntax in every client and command.

Up to release 0.9.0, nodes, the Python client and `hypercache keys` read patterns as a shell does.
Two rules keep a pattern from silently selecting other keys than its author meant:

* Those interfaces reject the spellings that only a shell user would write (`mistake_in`).
* Nodes are sent, and accept, only patterns that mean the same in both syntaxes (`portable`). The
  sender applies the exact pattern to the reply.

For example, `[!k]*` is rejected. For `[^k]*`, nodes list the keys that match `?*`, and the sender
drops those that begin with `k`.
"""

import re
from collections.abc import Callable
from typing import Final

ALL_KEYS: Final = b"*"

_MEMBER: Final = re.compile(rb"\\.|[^\]]-.|[^\]]", re.DOTALL)
"""One member of a set: an escaped byte, a range or a byte."""
_TOKEN: Final = re.compile(rb"\\.|\[\^?(?:%b)*\]?|." % _MEMBER.pattern, re.DOTALL)
"""A star, or a part that matches one byte. Redis lets the end of the pattern close a set."""


def matcher(pattern: bytes) -> Callable[[bytes], bool]:
    r"""Return a function that tests whether a key matches a pattern.

    `*` matches any bytes, `?` one byte, and `[a-c]` or `[^a-c]` one byte of a set. `\` escapes the
    next character.
    """
    segments = [b""]
    width = 0
    """Number of bytes that the last segment matches."""
    for token in _TOKEN.findall(pattern):
        width += 1
        if token == b"*":
            segments.append(b"")
            width = 0
        elif token == b"?":
            segments[-1] += b"."
        elif token.startswith(b"["):
            segments[-1] += _one_of(token)
        else:
            segments[-1] += re.escape(token[-1:])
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


def portable(pattern: bytes) -> bytes:
    """Return a pattern that matches at least the same keys, and means the same to every node."""
    if not pattern:  # it matches no key, but nodes of release 0.11.0 take it for `*`
        return b"?"
    return b"".join(
        b"?" if b"\\" in token or token.startswith(b"[^") or _mistake(token) else token
        for token in _TOKEN.findall(pattern)
    )


def mistake_in(pattern: bytes) -> str:
    """Return an error message if a pattern seems to have a shell's syntax, or "" otherwise."""
    mistake = next(filter(None, map(_mistake, _TOKEN.findall(pattern))), "")
    return mistake and f"ambiguous pattern: {mistake} (patterns have Redis' syntax)"


def _mistake(token: bytes) -> str:
    is_set = token.startswith(b"[")
    parts = _members(token) if is_set else [token]
    escapable = b"*?[]\\^!-" if is_set else b"*?[]\\"
    ranges = [each for each in parts if each[1:-1] == b"-"]
    if token.startswith(b"[!"):
        return r"write [^k] for any character but k, or [\!k] for ! or k"
    if any(each.startswith(b"\\") and each[-1] not in escapable for each in parts):
        return r"a backslash precedes an ordinary character; write \\ to match a backslash"
    if any(low > high or high in b"]\\" for low, _, high in ranges):
        return r"write a range in ascending order, as in [a-z], and a literal - in a set as \-"
    if is_set and not (parts and token.endswith(parts[-1] + b"]")):
        return r"a set is empty or not closed; write \[ and \] to match brackets"
    return ""


def _members(token: bytes) -> list[bytes]:
    return _MEMBER.findall(token[1:].removeprefix(b"^"))


def _one_of(token: bytes) -> bytes:
    """Translate a `[...]` set to a regular expression."""
    is_negated = token.startswith(b"[^")
    ranges = b""
    for member in _members(token):
        first = member[-1] if member.startswith(b"\\") else member[0]
        ranges += rb"\x%02x-\x%02x" % (min(first, member[-1]), max(first, member[-1]))
    if not ranges:
        return b"." if is_negated else b"(?!)"
    return b"[^%b]" % ranges if is_negated else b"[%b]" % ranges
