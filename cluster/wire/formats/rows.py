"""Reads rows that the generated code of `compiled` does not accept.

A message is a row `[tag, field, ...]`, and an object inside a message a row `[field, ...]`. Unknown
fields at the end of a row are ignored. Fields may only be missing if they have a default. So newer
and older releases understand each other.

Deadlines are ordinary floats here; the codec converts them from budgets.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs
from cattrs import Converter

from cluster.parsing.converter import (
    FieldError,
    exact,
    of_fields,
    outside,
    strict_converter,
    structure,
    unexpected,
)
from cluster.wire.formats.values import U64_MAX, Columns, flaw_of


def read_row(row: list[Any], kind: type[Any], columns: Columns | None) -> Any:
    """Read the message in a row whose tag was already checked.

    Raises:
        FieldError: the row is invalid; the text is the path to the error, and the reason.
    """
    message = structure(_CONVERTER, row[1:], kind)
    if columns is not None and (flaw := columns.flaw(message)):
        raise FieldError(flaw)
    return message


def _row(kind: type[Any], converter: Converter) -> Callable[[Any, Any], Any]:
    hook, names = of_fields(kind, converter), list(map(outside, attrs.fields(kind)))
    return lambda row, _: hook(dict(zip(names, exact(row, list), strict=False)), kind)


def _id(value: Any, kind: type[int]) -> int:
    number = exact(value, kind)
    if not 0 <= number <= U64_MAX:
        raise FieldError("out of range, expected 0 to 2^64 - 1")
    return number


def _scalar(value: Any, _: Any) -> Any:
    if type(value) not in (str, int, float, bool):
        raise unexpected(value, "str, int, float or bool")
    return _free(value, Any)


def _free(value: Any, _: Any) -> Any:
    if flaw := flaw_of(value):
        raise FieldError(flaw)
    return value


_CONVERTER: Final = strict_converter(allow_unknown=True)
_CONVERTER.register_structure_hook(int, _id)
_CONVERTER.register_structure_hook(str | int | float | bool, _scalar)
_CONVERTER.register_structure_hook_func(lambda kind: kind is Any, _free)
_CONVERTER.register_structure_hook_factory(attrs.has, _row)
