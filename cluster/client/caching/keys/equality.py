"""Gives equal values the same text, so that `invalidate` finds the results for all of them.

`7`, `7.0` and `Decimal("7.00")` all become `7`, and dicts are sorted. Unequal values may also share
a text, which merely invalidates more. Most plain values get the same text as in `descriptions`, so
their calls need no invalidation group (`call_keys`).
"""

import dataclasses
import datetime as dt
import enum
import math
import numbers
import sys
from collections import Counter
from pathlib import PurePath, PureWindowsPath
from types import FunctionType
from typing import Any, Final

import attrs

from cluster.client.caching.keys.descriptions import NAMED_TYPES, bases_of, text_of
from cluster.client.caching.keys.escapes import with_stable_escapes
from cluster.client.caching.keys.hashes import attributes_of
from cluster.errors import InvalidKey

_ANY: Final = "?"
"""The text for all values with unknown equality semantics."""
_KNOWN_PACKAGES: Final = sys.stdlib_module_names | {"pydantic"}


def canonical_text(value: Any) -> str:
    """Return a text that is the same for equal values, in every process."""
    kind: Any = type(value)
    if value is None or kind is str:
        return with_stable_escapes(repr(value))
    if kind is int or kind is bool:
        return _text_of_number(value)
    if _has_custom_equality(kind):
        if issubclass(kind, str | bytes):  # `invalidate` could not find the plain strings it equals
            raise InvalidKey(
                f"an argument of type {kind.__name__} is a string with its own `__eq__`. Pass a "
                "plain string, or use cached(..., name=..., key=...)"
            )
        return _ANY
    if issubclass(kind, str):
        return canonical_text(str.__str__(value))
    if issubclass(kind, bytes):
        return bytes.__repr__(value)
    if kind is bytearray or kind is memoryview:
        return repr(bytes(value))
    if issubclass(kind, list | tuple | set | frozenset | dict | frozendict):
        return _text_of_items(value)
    if issubclass(kind, PurePath):
        path = str(value).lower() if isinstance(value, PureWindowsPath) else str(value)
        return f"Path[{canonical_text(path)}]"
    return _text_of_object(value, kind)


def _has_custom_equality(kind: type) -> bool:
    """Return whether `__eq__` is hand-written. Generated methods have no source file."""
    equals = kind.__eq__
    if not isinstance(equals, FunctionType):
        return False
    is_generated = equals.__code__.co_filename.startswith("<") and _is_declared(kind)
    is_typed_in = equals.__code__.co_qualname.endswith(f"{kind.__name__}.__eq__")
    is_known = str(equals.__module__).partition(".")[0] in _KNOWN_PACKAGES
    return not is_known and (is_typed_in or not is_generated)


def _is_declared(kind: type) -> bool:
    return dataclasses.is_dataclass(kind) or attrs.has(kind)


def _text_of_object(value: Any, kind: Any) -> str:
    bases = bases_of(kind)
    if "numpy.generic" in bases:
        is_plain = value.dtype.kind in "biuf"
        return _text_of_number(value.item()) if is_plain else _ANY
    if issubclass(kind, numbers.Number):
        return _text_of_number(value)
    for name, base in bases.items():
        if name in NAMED_TYPES:
            return _text_of_named(value, base)
    if issubclass(kind, enum.Enum):
        return f"member[{value._name_}]"
    if issubclass(kind, type):
        return f"type[{value.__name__}]"
    held = attributes_of(value) if _compared_fields(kind) else {}
    texts = ", ".join(canonical_text(held.get(name)) for name in _compared_fields(kind))
    return f"{kind.__name__.partition('[')[0]}({texts})"  # `Page[int]` may equal `Page`


def _compared_fields(kind: Any) -> list[str]:
    """Return the fields that `__eq__`, which may be inherited, compares unmodified."""
    owner = next(base for base in kind.__mro__ if "__eq__" in vars(base))
    kind = owner if _is_declared(owner) else kind
    if attrs.has(kind):
        return [field.name for field in attrs.fields(kind) if field.eq and not field.eq_key]
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind) if field.compare]
    return [*kind.model_fields, "__pydantic_extra__"] if hasattr(kind, "model_fields") else []


def _text_of_number(number: Any) -> str:
    if type(number) is complex and not number.imag:
        number = number.real
    try:
        rounded = float(number)
    except OverflowError, TypeError, ValueError:  # too large, complex, or a signalling NaN
        return "inf"
    if not math.isfinite(rounded):
        return repr(abs(rounded))
    return repr(int(number)) if number == int(number) else repr(rounded)


def _text_of_items(value: Any) -> str:
    if isinstance(value, dict | frozendict):
        base: Any = dict if isinstance(value, dict) else frozendict
        items = [pair for pair in base.items(value) if type(value) is not Counter or pair[1]]
        pairs = sorted(f"{canonical_text(key)}: {canonical_text(held)}" for key, held in items)
        return f"dict{{{', '.join(pairs)}}}" if len(pairs) > 1 else f"dict[{''.join(pairs)}]"
    texts = map(canonical_text, value)
    if isinstance(value, set | frozenset):
        return f"set[{', '.join(sorted(texts))}]"
    return f"{'list' if isinstance(value, list) else 'tuple'}[{', '.join(texts)}]"


def _text_of_named(value: Any, base: Any) -> str:
    """Return the text of a date, time, UUID or IP address, as a value of its standard class."""
    if not hasattr(base, "isoformat"):
        return f"{base.__name__}[{base.__str__(value)}]"
    plain = base.fromisoformat(base.isoformat(value))
    if getattr(plain, "tzinfo", None) is None:
        return text_of(plain)
    try:
        return text_of(plain.astimezone(dt.UTC)) if hasattr(plain, "astimezone") else _ANY
    except OverflowError:
        return _ANY
