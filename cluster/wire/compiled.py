"""Generates code that reads and writes messages, as attrs generates an `__init__`.

A `Delete` is written by the first function below, which is as fast as handwritten code, and read by
the second:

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

Rows have all fields, or lack those that are rarely used. Generated code accepts a row that is
obviously valid. Every other row goes to the general reader, which explains the error, or accepts a
row from another release. So rows are refused in one place only.
"""

import linecache
from collections.abc import Callable
from math import inf
from typing import Any, Final, get_args, get_origin

import attrs

from cluster.wire.client_messages import DEADLINE_FIELD
from cluster.wire.formats import values

_AN_ID: Final = "type({0}) is int and not {0} >> 64"
"""Only the numbers from 0 to 2^64 - 1 have no higher bit."""
_ITEMS: Final = "type({{0}}) is list and (not {{0}} or len({{0}}) == 1 and {} or {}({{0}}))"
"""Most lists have one item or none, which is checked without a call."""
_LIST: Final = "type({{0}}) is list and (not {{0}} or {}({{0}}))"
_IS_RIGHT: Final[dict[Any, str]] = {
    int: _AN_ID,
    int | None: f"({{0}} is None or {_AN_ID})",
    float: "type({0}) is float and -inf < {0} < inf",
    bytes: "type({0}) is bytes",
    str: "type({0}) is str",
    bool: "type({0}) is bool",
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
"""Checks by field type. For other lists, generated code only accepts empty ones: messages with
other content are too rare to matter."""


def compile_reader(
    kind: type[Any],
    rare: str | None,
    aligned: values.Columns | None,
    general: Callable[[list[Any]], Any],
) -> Callable[[list[Any]], Any]:
    """Generate the function that reads the usual rows of a message type.

    Args:
        kind: the type.
        rare: the first of the fields that most rows lack; None if all rows have all fields.
        aligned: its fields that are lists of the same length; None if there are none.
        general: reads all other rows.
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
    """The expression for the value of a field: pairs in a list become tuples."""
    (item,) = get_args(field.type) if get_origin(field.type) is list else (None,)
    return f"list(map(tuple, {field.name}))" if get_origin(item) is tuple else field.name


def compile_writer(kind: type[Any], tag: int, rare: str | None) -> Callable[[Any], list[Any]]:
    """Generate the function that writes a message type as a row.

    Args:
        kind: the type.
        tag: begins the row.
        rare: the first of the fields that are omitted if all of them are empty; None omits none.
    """
    usual, rest = ([_written(field, "m") for field in fields] for fields in _split(kind, rare))
    row = f"[{', '.join([str(tag), *usual])}]"
    if rest:
        row = f"{row} + [{', '.join(rest)}] if {' or '.join(rest)} else {row}"
    return _compile(f"<writer of {kind.__name__}>", f"def made(m):\n    return {row}\n")


def _split(kind: type[Any], rare: str | None) -> tuple[list[Any], list[Any]]:
    """Split the fields of a type into those of usual rows, and those from `rare` on."""
    fields = list(attrs.fields(kind))
    at = len(fields) if rare is None else [field.name for field in fields].index(rare)
    return fields[:at], fields[at:]


def _written(field: "attrs.Attribute[Any]", owner: str) -> str:
    """The expression for a field in a row: objects become lists, the rest is unchanged."""
    value, kind = f"{owner}.{field.name}", field.type
    if kind is float and field.name != DEADLINE_FIELD:
        return f"float({value})"  # an int would be read as an int
    if kind is not None and attrs.has(kind):
        return _written_object(kind, value)
    (item,) = get_args(kind) if get_origin(kind) is list else (None,)
    if item is None or not attrs.has(item):
        return value
    return f"[{_written_object(item, 'item')} for item in {value}]"


def _written_object(kind: type[Any], value: str) -> str:
    """The expression for an object within a message: the list of its fields."""
    return f"[{', '.join(_written(each, value) for each in attrs.fields(kind))}]"


def _compile(name: str, source: str, **names: Any) -> Callable[[Any], Any]:
    """Compile a function from source that tracebacks and profilers can show."""
    linecache.cache[name] = (len(source), None, source.splitlines(keepends=True), name)
    names = {**vars(values), "inf": inf, **names}
    exec(compile(source, name, "exec"), names)  # noqa: S102 - made of names of fields only
    made: Callable[[Any], Any] = names["made"]
    return made
