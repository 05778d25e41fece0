"""Validates plain values from the wire, a whole list at a time.

`compiled` runs these fast checks on every message. The slower `rows` module, which explains errors,
is only loaded when a row does not pass them.
"""

from collections.abc import Collection
from itertools import chain
from math import isfinite
from types import NoneType
from typing import Any, Final

import attrs

U64_MAX: Final = (1 << 64) - 1

JSON_DEPTH_MAX: Final = 16
"""The maximum nesting depth of free-form fields, such as ring views and control reply bodies."""

_BYTES: Final = frozenset({bytes})
_BYTES_OR_NONE: Final = frozenset({bytes, NoneType})
_INT: Final = frozenset({int})
_LIST: Final = frozenset({list})
_PAIR: Final = frozenset({2})
_PLAIN: Final = frozenset({str, bytes, int, float, bool})
_STR: Final = frozenset({str})


@attrs.frozen
class Columns:
    """The list fields of a message that must have the same length.

    Attributes:
        names: the field names.
        may_lack: whether any list except the first may be empty instead.
    """

    names: tuple[str, ...]
    may_lack: bool = False

    def flaw(self, message: Any) -> str:
        """Describe the first field whose length differs, or return "" if there is none."""
        first, *others = self.names
        wanted = len(getattr(message, first))
        for other in others:
            length = len(getattr(message, other))
            if length != wanted and (length or not self.may_lack):
                return f"{other}: {length} items for {wanted} {first}"
        return ""

    @property
    def condition(self) -> str:
        """The check in `flaw` as source code, with a variable named after each field."""
        first, *others = self.names
        lacks = "not {0} or " if self.may_lack else ""
        return " and ".join(f"({lacks}len({{0}}) == len({first}))".format(each) for each in others)


def are_ids(items: Collection[Any]) -> bool:
    """Whether all items are unsigned 64-bit integers. Ten times faster than a check per item."""
    return not items or (
        set(map(type, items)) == _INT and min(items) >= 0 and max(items) <= U64_MAX
    )


def are_bytes(items: Collection[Any]) -> bool:
    """Whether all items are bytes."""
    return set(map(type, items)) <= _BYTES


def are_bytes_or_none(items: Collection[Any]) -> bool:
    """Whether all items are bytes or None."""
    return set(map(type, items)) <= _BYTES_OR_NONE


def are_numbered(items: Collection[Any]) -> bool:
    """Whether all items are pairs of an unsigned 64-bit integer and bytes."""
    if not _are_pairs(items):
        return not items
    numbers, values = zip(*items, strict=True)
    return are_ids(numbers) and are_bytes(values)


def are_named(items: Collection[Any]) -> bool:
    """Whether all items are pairs of a string and an unsigned 64-bit integer, such as a boot id."""
    if not _are_pairs(items):
        return not items
    names, values = zip(*items, strict=True)
    return set(map(type, names)) == _STR and are_ids(values)


def _are_pairs(items: Collection[Any]) -> bool:
    return set(map(type, items)) == _LIST and set(map(len, items)) == _PAIR


def flaw_of(value: Any, depth: int = 0) -> str:
    """Return why a free-form value is invalid, or "" if it contains only plain values."""
    if depth > JSON_DEPTH_MAX:
        return f"nested deeper than {JSON_DEPTH_MAX}"
    if type(value) is dict:
        if not set(map(type, value)) <= _STR:
            return f"{next(type(key).__name__ for key in value if type(key) is not str)} as key"
        value = list(value.values())
    if type(value) is list:
        return _flaw_of_items(value, depth + 1)
    if type(value) is float and not isfinite(value):
        return f"{value} is not a finite number"
    if value is not None and type(value) not in _PLAIN:
        return f"{type(value).__name__}, expected a plain value"
    return ""


def _flaw_of_items(items: list[Any], depth: int) -> str:
    """Return the first flaw. Flat lists and tables, such as ring members, are checked in bulk."""
    types = set(map(type, items))
    if depth <= JSON_DEPTH_MAX:
        if types == _LIST:
            return _flaw_of_items(list(chain.from_iterable(items)), depth + 1)
        floats = filter(float.__instancecheck__, items) if float in types else ()
        if types <= _PLAIN and all(map(isfinite, floats)):
            return ""
    return next(filter(None, (flaw_of(each, depth) for each in items)), "")


def are_free(items: Collection[Any]) -> bool:
    """Whether all items are valid free-form values."""
    return not any(map(flaw_of, items))
