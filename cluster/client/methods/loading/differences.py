"""Compares a loader's result with the copy that a later caller would read.

Equality is not sufficient: a member of a `(str, Enum)` equals its string, and 1.0 equals 1. Nor is
it necessary: NaN and most picklable objects do not equal their copies.
"""

import dataclasses
import datetime as dt
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeAlias

import attrs

from cluster.client._interruption import is_of_signal_handler
from cluster.client.typed_values import name_of_type

_Pairs: TypeAlias = Iterable[tuple[Any, Any]]

_PICKLE_PROTOCOL: Final = 4
"""Later protocols wrap buffers in objects whose state cannot be inspected."""

_SCALARS: Final = frozenset((str, bytes, int, float, bool))


def difference(value: Any, copy: Any) -> str:
    """Describe how a copy differs from a value, revealing neither. Return "" if it does not."""
    try:
        return _first_difference(value, copy)
    except Exception as error:  # raised by the program's own classes
        if is_of_signal_handler(error):
            raise
        return f"it cannot be compared with its copy ({type(error).__name__})"


def _first_difference(value: Any, copy: Any) -> str:
    """Search depth first for a difference and describe it, or return "" if there is none."""
    pending = [iter([(value, copy)])]
    compared: dict[tuple[int, int], object] = {}  # keeps objects alive, so ids are not reused
    while pending:
        for one, other in pending[-1]:
            if one is other:
                continue
            kind = type(one)
            if kind is not type(other) and not _is_stand_in(one, other):
                return f"{kind.__qualname__} would come back as {type(other).__qualname__}"
            if kind in _SCALARS and one == other:
                continue
            if (id(one), id(other)) in compared:
                continue
            compared[id(one), id(other)] = (one, other)
            parts = _parts(one, other)
            if parts is None:
                return f"a value of type {kind.__qualname__} would come back changed"
            pending.append(iter(parts))
            break  # descend into the parts; the outer iterator resumes afterwards
        else:
            pending.pop()
    return ""


def _parts(one: Any, other: Any) -> _Pairs | None:
    """Pair up the parts of two objects of one type, or return None if they clearly differ."""
    if type(one) in _SCALARS:
        return () if repr(one) == repr(other) else None
    if isinstance(one, list | tuple | dict | frozendict | set | frozenset):
        return _items(one, other) if len(one) == len(other) else None
    if isinstance(one, dt.datetime | dt.time) and _zone_of(one) != _zone_of(other):
        return None
    if not _are_equal(one, other):
        return [(_state_of(one), _state_of(other))]
    return [(getattr(one, name, None), getattr(other, name, None)) for name in _fields_of(one)]


def _is_stand_in(one: Any, other: Any) -> bool:
    """Return whether two classes count as the same type, like asyncpg's and Python's UUID."""
    name = name_of_type(one)
    return name is not None and name == name_of_type(other)


def _fields_of(value: Any) -> Iterable[str]:
    """Return the fields that a dataclass, an attrs class or a pydantic model compares."""
    if dataclasses.is_dataclass(value):
        return [each.name for each in dataclasses.fields(value) if each.compare]
    if attrs.has(type(value)):
        return [each.name for each in attrs.fields(type(value)) if each.eq]
    return getattr(type(value), "model_fields", ())


def _items(one: Any, other: Any) -> _Pairs:
    """Pair the items of two collections of one type and length."""
    if isinstance(one, list | tuple):
        return zip(one, other, strict=True)
    copied_keys = {key: key for key in other}
    has_equal_keys = all(key in copied_keys for key in one)
    if not has_equal_keys and isinstance(one, set | frozenset):  # the items cannot be paired up
        return [(Counter(map(type, one)), Counter(map(type, other)))]
    keys = [copied_keys[key] for key in one] if has_equal_keys else list(other)
    pairs = list(zip(one, keys, strict=True))
    if isinstance(one, dict | frozendict):
        pairs += [(one[key], other[copied]) for key, copied in pairs]
    return pairs


def _zone_of(time: dt.datetime | dt.time) -> object:
    """Return a time's offset and zone name, and the zone's offset unless that is seasonal."""
    return time.utcoffset(), zone_name_of(time), time.tzinfo and time.tzinfo.utcoffset(None)


def zone_name_of(time: dt.datetime | dt.time) -> str:
    """Return a zone name such as CEST, or "" if there is none or it is merely the offset."""
    if time.tzinfo is None or type(time.tzinfo).tzname is dt.tzinfo.tzname:  # would raise
        return ""
    name = time.tzname() or ""
    return name if name.removeprefix("UTC").strip("+-:.0123456789") else ""


def _are_equal(one: Any, other: Any) -> bool:
    try:
        return bool(one == other)
    except TypeError, ValueError, ArithmeticError, AttributeError, RuntimeError:
        return False  # for example arrays, which are then compared by state


def _state_of(value: Any) -> list[Any]:
    """Return the parts from which pickle and `copy` would rebuild an object."""
    parts = value.__reduce_ex__(_PICKLE_PROTOCOL)
    return [list(part) if isinstance(part, Iterator) else part for part in parts]
