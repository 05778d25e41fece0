"""Generates code that reads and writes messages, much as attrs generates an `__init__`.

For example, the first function below writes a `Delete` as fast as handwritten code would, and the
second reads one. Both are shown without the rarely used fields:

    def made(m):
        return [2, m.request_id, m.level, m.deadline, m.keys]

    def made(row):
        if len(row) == 5:
            _, request_id, level, deadline, keys = row
            if (type(request_id) is int and not request_id >> 64
                and ...
                and type(keys) is list
                and (not keys or len(keys) == 1 and type(keys[0]) is bytes or are_bytes(keys))):
                return _kind(request_id, level, deadline, keys)
        return _general(row)

A row either has all fields or omits the rarely used ones. Generated code accepts only rows that are
obviously valid. Every other row goes to the general reader, which explains the error or accepts a
row from another release. Rows are therefore rejected in only one place.
"""

import linecache
from collections.abc import Callable
from math import inf
from typing import Any, Final, get_args, get_origin

import attrs

from cluster.wire.client_messages import DEADLINE_FIELD
from cluster.wire.formats import values

_AN_ID: Final = "type({0}) is int and not {0} >> 64"
"""Shifting right by 64 bits gives 0 only for the numbers from 0 to 2^64 - 1."""
_ITEMS: Final = "type({{0}}) is list and (not {{0}} or len({{0}}) == 1 and {} or {}({{0}}))"
"""Most lists have at most one item, so that case is checked without calling a helper."""
_LIST: Final = "type({{0}}) is list and (not {{0}} or {}({{0}}))"
_IS_RIGHT: Final[dict[Any, str]] = {
    int: _AN_ID,
    int | None: f"({{0}} is None or {_AN_ID})",
    float: "type({0}) is float and -inf < {0} < inf",
    bytes: "type({0}) is bytes",
    str: "type({0}) is str",
    bool: "type({0}) is bool",
    bool | None: "({0} is None or type({0}) is bool)",
    Any: "not flaw_of({0})",
    list[int]: _ITEMS.format(_AN_ID.format("{0}[0]"), "are_ids"),
    list[int] | None: f"({{0}} is None or {_LIST.format('are_ids')})",
    list[bytes]: _ITEMS.format("type({0}[0]) is bytes", "are_bytes"),
    list[bytes | None]: _ITEMS.format("type({0}[0]) is bytes", "are_bytes_or_none"),
    list[tuple[int, bytes]]: _LIST.format("are_numbered"),
    list[tuple[str, int]]: _LIST.format("are_named"),
    list[Any]: _LIST.format("are_free"),
    list[Any] | None: f"({{0}} is None or {_LIST.format('are_free')})",
}
"""The check for each field type. Lists of other types take the fast path only when they are empty,
because they are too rarely filled to matter.
"""


def compile_reader(
    kind: type[Any],
    rare: str | None,
    aligned: values.Columns | None,
    general: Callable[[list[Any]], Any],
) -> Callable[[list[Any]], Any]:
    """Generate the function that reads the common rows of a message type.

    Args:
        kind: the message type.
        rare: the first of the trailing fields that most rows omit, or None if none are omitted.
        aligned: the list fields that must have the same length, if any.
        general: the fallback that reads all other rows.
    """
    usual, rest = _split(kind, rare)
    lines = ["def made(row):"]
    for fields in [usual, usual + rest] if rest else [usual]:
        checks = [
            _IS_RIGHT.get(field.type, "{0} == []" if get_origin(field.type) is list else "")
            for field in fields
        ]
        if not all(checks):
            continue
        names = [field.name for field in fields]
        conditions = [check.format(name) for check, name in zip(checks, names, strict=True)]
        if aligned is not None and set(aligned.names) <= set(names):
            conditions.append(aligned.condition)
        all_right = "\n            and ".join(conditions) or "True"
        lines += [
            f"    if len(row) == {1 + len(names)}:",
            f"        {', '.join(['_', *names])}, = row",
            f"        if ({all_right}):",
            f"            return _kind({', '.join(map(_taken, fields))})",
        ]
    if len(lines) == 1:
        return general
    source = "\n".join([*lines, "    return _general(row)\n"])
    return _compile(f"<reader of {kind.__name__}>", source, _kind=kind, _general=general)


def _taken(field: "attrs.Attribute[Any]") -> str:
    """Return the expression that reads a field, converting pairs in a list to tuples."""
    (item,) = get_args(field.type) if get_origin(field.type) is list else (None,)
    return f"list(map(tuple, {field.name}))" if get_origin(item) is tuple else field.name


def compile_writer(kind: type[Any], tag: int, rare: str | None) -> Callable[[Any], list[Any]]:
    """Generate the function that writes a message type as a row.

    Args:
        kind: the message type.
        tag: the first item of the row.
        rare: the first of the trailing fields that are omitted when all of them are empty, if any.
    """
    usual, rest = ([_written(field, "m") for field in fields] for fields in _split(kind, rare))
    row = f"[{', '.join([str(tag), *usual])}]"
    if rest:
        row = f"{row} + [{', '.join(rest)}] if {' or '.join(rest)} else {row}"
    return _compile(f"<writer of {kind.__name__}>", f"def made(m):\n    return {row}\n")


def _split(kind: type[Any], rare: str | None) -> tuple[list[Any], list[Any]]:
    """Split a type's fields into those before `rare` and the rest."""
    fields = list(attrs.fields(kind))
    at = len(fields) if rare is None else [field.name for field in fields].index(rare)
    return fields[:at], fields[at:]


def _written(field: "attrs.Attribute[Any]", owner: str) -> str:
    """Return the expression that writes a field, converting nested objects to lists."""
    value, kind = f"{owner}.{field.name}", field.type
    if kind is float and field.name != DEADLINE_FIELD:
        return f"float({value})"  # the reader expects a float, not an int
    if kind is not None and attrs.has(kind):
        return _written_object(kind, value)
    (item,) = get_args(kind) if get_origin(kind) is list else (None,)
    if item is None or not attrs.has(item):
        return value
    return f"[{_written_object(item, 'item')} for item in {value}]"


def _written_object(kind: type[Any], value: str) -> str:
    """Return the expression that writes a nested object as a list of its fields."""
    return f"[{', '.join(_written(each, value) for each in attrs.fields(kind))}]"


def _compile(name: str, source: str, **names: Any) -> Callable[[Any], Any]:
    """Compile a function, and register its source so that tracebacks and profilers can show it."""
    linecache.cache[name] = (len(source), None, source.splitlines(keepends=True), name)
    names = {**vars(values), "inf": inf, **names}
    exec(compile(source, name, "exec"), names)  # noqa: S102 - made of names of fields only
    made: Callable[[Any], Any] = names["made"]
    return made
