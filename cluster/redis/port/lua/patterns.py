"""Finds out whether Lua can match a text pattern quickly: once it has begun, nothing can stop it.

This is a trial run. It tries the same places in the same order as Lua, and adds up the comparisons
that Lua will need, but it skips the places that fail at once, and it can be stopped. The script
gets its result from Lua.
"""

import re
import string
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import count
from typing import Any, Final

import attrs

from cluster.redis.port.lua.bridge import (
    VALUES_AT_ONCE,
    Bridge,
    Library,
    ScriptLimitError,
    truncated,
)

WORK_MAX: Final = 5 * 10**7
"""Most comparisons for one call."""
CHOICES_MAX: Final = 200
"""Most quantifiers and captures of a pattern: each takes a place on the stack."""
TRIES_MAX: Final = 300
"""A trial that takes more steps ends if the runs of bytes in the text are too short to do harm."""
KEPT_MAX: Final = 256
KEPT_BYTES_MAX: Final = 1024
"""How many parsed patterns are kept, and the longest of them."""
TOO_MUCH: Final = "the pattern is too expensive for this text"

_EVERY: Final = frozenset(range(256))
_CLASSES: Final = {
    ord(letter): frozenset(members.encode())
    for letter, members in {
        "a": string.ascii_letters,
        "c": "".join(map(chr, (*range(32), 127))),
        "d": string.digits,
        "l": string.ascii_lowercase,
        "p": string.punctuation,
        "s": string.whitespace,
        "u": string.ascii_uppercase,
        "w": string.ascii_letters + string.digits,
        "x": string.hexdigits,
        "z": "\0",
    }.items()
}
_CLASSES.update({letter - 32: _EVERY - members for letter, members in list(_CLASSES.items())})
_SET: Final = rb"\[\^?+(?:%.|[^%])(?:%.|[^]%])*+\]"
_ITEM: Final = re.compile(
    rb"(?P<place>\(\))|(?P<open>\()|(?P<close>\))|(?P<end>\$\Z)|%%b(?P<balance>..)|%%f(?P<frontier>%b)"
    rb"|%%(?P<again>\d)|(?P<one>(?:%%[^bf]|%b|[^[%%]))(?P<times>[-*+?]?)" % (_SET, _SET),
    re.DOTALL,
)
_SEARCH: Final = "-", b"."
"""The item `.-` comes before each pattern. It stands for the search of a match's beginning."""
_IN_SET: Final = re.compile(rb"%(.)|(.)-(.)|(.)", re.DOTALL)
_SPECIALS: Final = re.compile(rb"[-^$*+?.([%]")


@attrs.frozen
class _Item:
    """A part of a pattern.

    Attributes:
        kind: its group in `_ITEM`, or its quantifier; empty for one byte without a quantifier.
        text: without the quantifier.
        members: the bytes that it matches.
        other: finds any other byte; None if there is none.
        rest: finds the places at which the rest of the pattern may match.
    """

    kind: str
    text: bytes
    members: frozenset[int]
    other: re.Pattern[bytes] | None
    rest: re.Pattern[bytes]


def _members(one: bytes) -> frozenset[int]:
    """The bytes that `a`, `.`, `%a` or `[...]` matches."""
    if len(one) == 1:
        return _EVERY if one == b"." else frozenset(one)
    if one.startswith(b"%"):
        return _CLASSES.get(one[1], frozenset(one[1:]))
    is_negated = one.startswith(b"[^")
    inside_brackets = one[1:-1].removeprefix(b"^")
    members = set[int]()
    for escaped, low, high, literal in set(_IN_SET.findall(inside_brackets)):
        if low:
            members.update(range(ord(low), ord(high) + 1))
        else:
            members.update(literal or _members(b"%" + escaped))
    return _EVERY - members if is_negated else frozenset(members)


@lru_cache(KEPT_MAX)
def _finder(members: frozenset[int], form: bytes) -> re.Pattern[bytes]:
    """A regular expression, with any of these bytes in the place of `%b`."""
    one = b"[%b]" % re.escape(bytes(sorted(members))) if members else b"(?!)"
    return re.compile(form % (b"." if members == _EVERY else one), re.DOTALL)


def _parts_of(bridge: Bridge, pattern: bytes) -> list[tuple[str, bytes]]:
    """The `kind` and `text` of each item of a pattern.

    They end where the pattern is malformed, since Lua stops there with an error.
    """
    parts = list[tuple[str, bytes]]()
    at = 0
    choices = 0
    while found := _ITEM.match(pattern, at):
        bridge.count()
        at = found.end()
        if found["one"]:
            kind = found["times"].decode()  # empty without a quantifier
            parts.append((kind, found["one"]))
        else:
            kind = found.lastgroup or ""
            parts.append((kind, found[kind]))
        if kind:
            choices += 1
        if choices > CHOICES_MAX:
            raise ScriptLimitError("the pattern is too expensive: it has too many quantifiers")
    return parts


def _parsed(bridge: Bridge, pattern: bytes) -> list[_Item]:
    """Parse a pattern. This goes backwards, since each item knows what may follow it."""
    parts = [_SEARCH, *_parts_of(bridge, pattern)]
    items = list[_Item]()
    first = _EVERY  # the bytes with which the rest of the pattern may begin
    for kind, text in reversed(parts):
        bridge.spend()  # an item takes much longer than a value
        is_class = kind in ("", "+", "*", "-", "?", "frontier")
        members = _members(text) if is_class else frozenset(text[:1])
        other = None if members == _EVERY else _finder(_EVERY - members, b"%b")
        items.append(_Item(kind, text, members, other, _finder(first, rb"%b|\Z")))
        if kind in ("", "+", "balance"):  # it takes at least one byte
            first = members
        elif kind in ("*", "-", "?"):  # it may take none
            first = first | members
        elif kind in ("again", "frontier"):
            first = _EVERY
        elif kind == "end":
            first = frozenset()
    return items[::-1]


_KEPT: Final[dict[bytes, list[_Item]]] = {}


def _items_of(bridge: Bridge, pattern: bytes) -> list[_Item]:
    items = _KEPT.get(pattern) or _parsed(bridge, pattern)
    if len(pattern) <= KEPT_BYTES_MAX:
        if len(_KEPT) >= KEPT_MAX:
            _KEPT.clear()
        _KEPT[pattern] = items
    return items


_Captures = tuple[tuple[int, int | None], ...]
"""Where each capture begins and ends; None while it is open, -1 if it captures a position."""


class _HarmlessError(Exception):
    """Raised to end a trial whose worst case is little work."""


class Trial:
    """Matches one pattern, given without its anchor, against one text."""

    def __init__(self, bridge: Bridge, text: bytes, pattern: bytes, *, is_anchored: bool) -> None:
        self._bridge: Final = bridge
        self._text: Final = text
        self._items: Final = _items_of(bridge, pattern)
        self._left_places = WORK_MAX // max(1, len(pattern))
        self._is_anchored: Final = is_anchored
        self._tries = 0

    def search(self, at: int) -> tuple[int, int] | None:
        """Where the next match begins and ends; None if there is none.

        Raises:
            LibraryError: it is too much work.
        """
        for start in (at,) if self._is_anchored else self._places(self._items[0], at):
            if (end := self._match(1, start, ())) is not None:
                return start, end
        return None

    def _spend(self, places: int) -> None:
        """Count places that Lua tries; raises if they are too many, or the rest is harmless."""
        self._bridge.count()
        if places > VALUES_AT_ONCE:
            self._bridge.spend()
        self._left_places -= places
        if self._left_places < 0:
            raise ScriptLimitError(TOO_MUCH)
        self._tries += 1
        if self._tries == TRIES_MAX and self._most_places() <= self._left_places:
            raise _HarmlessError

    def _most_places(self) -> int:
        """At how many places Lua tries at most: each quantifier at each of its longest run."""
        places_max = 1
        items = self._items[1:] if self._is_anchored else self._items  # the first finds the start
        for item in items:
            if item.kind in ("*", "+", "-") and item.other is not None:
                self._bridge.spend()
                marks = self._text.translate(bytes(byte in item.members for byte in range(256)))
                places_max *= next(2**power for power in count(1) if b"\1" * 2**power not in marks)
            elif item.kind in ("*", "+", "-", "balance", "again"):
                places_max *= len(self._text) + 1
            elif item.kind == "?":
                places_max *= 2
        return places_max

    def _match(self, first: int, at: int, captures: _Captures) -> int | None:
        """Match the items from index `first` on at offset `at`; returns the end, or None."""
        self._spend(1)
        for index in range(first, len(self._items)):
            item = self._items[index]
            if len(item.kind) == 1:
                for place in self._places(item, at):
                    if (end := self._match(index + 1, place, captures)) is not None:
                        return end
                return None
            if item.kind in ("place", "open"):
                captures = (*captures, (at, None if item.kind == "open" else -1))
            elif item.kind == "close":
                captures = _closed(captures, at)
            elif (end := self._after(item, at, captures)) is None:
                return None
            else:
                at = end
        return at

    def _places(self, item: _Item, at: int) -> Iterator[int]:
        """Where an item with a quantifier may end, in the order in which Lua tries."""
        text = self._text
        if item.kind == "?":
            if at < len(text) and text[at] in item.members:
                yield at + 1
            yield at
            return
        other = None if item.other is None else item.other.search(text, at)
        last = len(text) if other is None else other.start()
        if item.kind == "-":
            self._spend(0 if item.other is None else last - at)
            while at <= last and (found := item.rest.search(text, at, last + 1)):
                self._spend(found.start() - at)
                at = found.start() + 1
                if found.start() <= last:
                    yield found.start()
            return
        self._spend(last - at)
        if item.kind == "+":
            at += 1
        if at <= last:
            yield last
            yield from reversed([*self._starts(item, at, last)])

    def _starts(self, item: _Item, at: int, end: int) -> Iterator[int]:
        for found in item.rest.finditer(self._text, at, end):
            self._bridge.count()
            if found.start() < end:
                yield found.start()

    def _after(self, item: _Item, at: int, captures: _Captures) -> int | None:
        """Where an item without a quantifier ends; None if it does not match."""
        text = self._text
        self._bridge.count()
        if not item.kind:
            return at + 1 if at < len(text) and text[at] in item.members else None
        if item.kind == "end":
            return at if at == len(text) else None
        if item.kind == "frontier":
            before, here = text[at - 1] if at else 0, text[at] if at < len(text) else 0
            return at if before not in item.members and here in item.members else None
        if item.kind == "balance":
            return self._balanced(item.text, at)
        number = int(item.text)  # `%1` to `%9` match a capture again
        if not 0 < number <= len(captures):
            return None
        start, end = captures[number - 1]
        if end is None or end < 0:  # it is still open, or captures a position
            return None
        self._spend(end - start)
        return at + end - start if text.startswith(text[start:end], at) else None

    def _balanced(self, ends: bytes, at: int) -> int | None:
        """Where a match of `%bxy` ends, given x and y as `ends`; None if there is none."""
        if not self._text.startswith(ends[:1], at):
            return None
        depth = 1
        for found in _finder(frozenset(ends), b"%b").finditer(self._text, at + 1):
            self._spend(found.start() - at)
            at = found.start()
            depth += -1 if found[0] == ends[1:] else 1
            if not depth:
                return at + 1
        self._spend(len(self._text) - at)
        return None


def _closed(captures: _Captures, at: int) -> _Captures:
    """The captures after the last open one has ended."""
    for index in reversed(range(len(captures))):
        start, end = captures[index]
        if end is None:
            return (*captures[:index], (start, at), *captures[index + 1 :])
    return captures


def _check(bridge: Bridge, arguments: Sequence[Any]) -> list[Any]:
    """Raise `LibraryError` if a function of `string`, given by its name, would take long."""
    name, text, pattern, start, is_plain = arguments
    before_nul, _, _ = pattern.partition(b"\0")
    if name == b"find" and (is_plain or not _SPECIALS.search(before_nul)):
        if text.count(pattern[:1]) * len(pattern) > WORK_MAX:
            raise ScriptLimitError(TOO_MUCH)
        return []
    is_anchored = before_nul.startswith(b"^") and name != b"gmatch"
    pattern = before_nul[1:] if is_anchored else before_nul
    trial = Trial(bridge, text, pattern, is_anchored=is_anchored)
    position = truncated(start)  # Lua counts from 1, or back from the end
    at = position + len(text) if position < 0 else position - 1
    at = min(len(text), max(0, at))
    finds_all = name in (b"gmatch", b"gsub") and not is_anchored
    with suppress(_HarmlessError):
        while at <= len(text):
            found = trial.search(at)
            if found is None or not finds_all:
                break
            match_start, match_end = found
            at = max(match_end, match_start + 1)
    return []


FUNCTIONS: Final[Library] = {"check": _check}
