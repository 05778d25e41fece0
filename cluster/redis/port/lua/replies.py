"""Converts answers to values of Lua and back, by the rules of Redis."""

from collections.abc import Sequence
from typing import Any, Final

from cluster.redis.core.commands.answers import (
    NO_LIST,
    RESP2,
    Answer,
    BigNumber,
    MapItems,
    MapOfPairs,
    Pairs,
    Problem,
    SetItems,
    SetMembers,
    Verbatim,
    Written,
    number_text,
)
from cluster.redis.port.lua.bridge import DEPTH_MAX, Bridge, TooDeepError, truncated

_FORMAT_BYTES: Final = 3


def to_lua(bridge: Bridge, answer: Answer, protocol: int) -> Any:
    """An answer as a script gets it that has chosen this version of RESP."""
    bridge.count(answer)
    is_resp2 = protocol == RESP2
    if isinstance(answer, bytes):
        return answer
    if answer is None or answer is NO_LIST:
        return False if is_resp2 else None
    if isinstance(answer, int):
        return float(answer)
    if isinstance(answer, float):
        return number_text(answer) if is_resp2 else bridge.table([(b"double", answer)])
    if isinstance(answer, str):
        kind = b"err" if isinstance(answer, Problem) else b"ok"
        return bridge.table([(kind, answer.encode(errors="surrogateescape"))])
    assert not isinstance(answer, Written), "commands on one key answer no such list"
    return _table_of(bridge, answer, protocol)


def _table_of(
    bridge: Bridge, answer: Sequence[Answer] | dict[bytes, Answer] | SetMembers, protocol: int
) -> Any:
    """A list, map or set as the Lua table that Redis gives to a script."""
    is_resp2 = protocol == RESP2
    if isinstance(answer, dict):
        if not is_resp2:
            fields = [(key, to_lua(bridge, value, protocol)) for key, value in answer.items()]
            return bridge.table([(b"map", bridge.table(fields))])
        answer = [part for pair in answer.items() for part in pair]
    elif isinstance(answer, SetMembers):
        answer = sorted(answer)  # a script that runs again sees the same order
        if not is_resp2:
            return bridge.table([(b"set", bridge.table((each, True) for each in answer))])
    elif isinstance(answer, MapOfPairs) and not is_resp2:
        pairs = [(key, to_lua(bridge, value, protocol)) for key, value in answer]
        return bridge.table([(b"map", bridge.table(pairs))])
    elif isinstance(answer, Pairs) and is_resp2:
        answer = [part for pair in answer for part in pair]
    return bridge.sequence([to_lua(bridge, each, protocol) for each in answer])


def from_lua(bridge: Bridge, value: Any, protocol: int, depth: int = 0) -> Answer:
    """Convert the result of a script: numbers lose their fraction, and lists end at a nil.

    Raises:
        LibraryError: it is too large, or has too many tables within each other.
    """
    bridge.count()
    kind = bridge.type_of(value)
    if kind == "string":
        return bytes(value)
    if kind == "number":
        return truncated(value)
    if kind == "boolean":
        in_resp2 = 1 if value else None
        return in_resp2 if protocol == RESP2 else bool(value)
    if kind != "table":
        return None
    if depth >= DEPTH_MAX:
        raise TooDeepError("reached lua stack limit")
    fields = fields_of(bridge, value)
    if (marked := _marked(bridge, value, fields)) is not None:
        return marked
    items: list[Answer] = []
    if bridge.type_of(fields.get(b"map")) == "table":
        items = MapItems()
        parts = [part for pair in bridge.pairs(fields[b"map"]) for part in pair]
    elif bridge.type_of(fields.get(b"set")) == "table":
        items = SetItems()
        parts = [key for key, _ in bridge.pairs(fields[b"set"])]
    else:
        parts = []
        while len(parts) + 1 in fields:
            parts.append(fields[len(parts) + 1])
    items += [from_lua(bridge, each, protocol, depth + 1) for each in parts]
    return items


def fields_of(bridge: Bridge, table: Any) -> dict[bytes | int, Any]:
    """The values of a table that have texts or integers as keys."""
    return {key: value for key, value in bridge.pairs(table) if type(key) in (bytes, int)}


def _marked(bridge: Bridge, table: Any, fields: dict[bytes | int, Any]) -> Answer:
    """The single value that a table such as `{ok = 'OK'}` stands for; None for other tables."""
    for name, answer_type in ((b"err", Problem), (b"ok", str)):
        if isinstance(text := fields.get(name), bytes):
            line = text.partition(b"\0")[0].decode(errors="surrogateescape")
            return answer_type(line.strip("\r\n") if answer_type is Problem else line)
    if bridge.type_of(fields.get(b"double")) == "number":
        return float(bridge.signed(fields[b"double"], table, b"double"))
    if isinstance(digits := fields.get(b"big_number"), bytes):
        return BigNumber(digits.replace(b"\r", b" ").replace(b"\n", b" "))
    if bridge.type_of(fields.get(b"verbatim_string")) == "table":
        inner = fields_of(bridge, fields[b"verbatim_string"])
        form, text = inner.get(b"format"), inner.get(b"string")
        if isinstance(form, bytes) and isinstance(text, bytes):
            return Verbatim(b"%b:%b" % (form[:_FORMAT_BYTES].ljust(_FORMAT_BYTES), text))
    return None
