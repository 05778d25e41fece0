"""The library `cjson`, with the settings that it has in Redis.

The module `json` would not do: texts are bytes here, and reading has to stop at the deadline.
"""

import re
from collections.abc import Sequence
from math import isfinite
from typing import Any, Final

from cluster.redis.port.lua.bridge import (
    DEPTH_MAX,
    ArgumentError,
    Bridge,
    Library,
    LibraryError,
    TooDeepError,
    hexadecimal,
)

_SPARSE_FROM: Final = 10
"""A longer list must have values in half of its places."""
_SHORT: Final = dict(zip(b'"\\/bfnrt', b'"\\/\b\f\n\r\t', strict=True))
"""The bytes that a backslash and one letter stand for."""
_ESCAPED: Final = {
    **{bytes((byte,)): b"\\u%04x" % byte for byte in (*range(32), 127)},
    **{bytes((byte,)): bytes((ord("\\"), letter)) for letter, byte in _SHORT.items()},
}
_SPECIAL: Final = re.compile(rb'[\x00-\x1f\x7f"\\/]')
_ESCAPE: Final = re.compile(
    rb"\\(?:u([dD][89abAB][0-9a-fA-F]{2})\\u([dD][c-fC-F][0-9a-fA-F]{2})"
    rb"|u(?![dD][89a-fA-F])([0-9a-fA-F]{4})|(.?))",
    re.DOTALL,
)
_TOKEN: Final = re.compile(
    rb"""[ \t\r\n]*+(?:
    (?P<T_STRING>"(?:[^"\\\0]++|\\[^\0])*+")
    |(?P<T_COMMA>,)|(?P<T_COLON>:)
    |(?P<T_OBJ_BEGIN>\{)|(?P<T_OBJ_END>\})|(?P<T_ARR_BEGIN>\[)|(?P<T_ARR_END>\])
    |(?P<T_NUMBER>(?i:[-+]?(?:0x[0-9a-f]++|\d++\.?\d*+(?:e[-+]?\d++)?|inf(?:inity)?|nan)
        |[-+]\.\d++(?:e[-+]?\d++)?))
    |(?P<T_BOOLEAN>true|false)|(?P<T_NULL>null)|(?P<T_END>\Z|\0)
    |(?P<unended>"(?:[^"\\\0]++|\\[^\0]?)*+)|(?P<number>[-+])|(?P<invalid>))""",
    re.VERBOSE,
)
_WRONG: Final = {
    "unended": "unexpected end of string",
    "number": "invalid number",
    "invalid": "invalid token",
}
"""What errors call the tokens that JSON does not have."""


def _encode(bridge: Bridge, arguments: Sequence[Any]) -> list[bytes]:
    if len(arguments) != 1:
        raise ArgumentError(0, "expected 1 argument")
    return [_written(bridge, arguments[0], 1)]


def _written(bridge: Bridge, value: Any, depth: int) -> bytes:
    kind = bridge.type_of(value)
    if kind == "string":
        if _SPECIAL.search(value):
            value = _SPECIAL.sub(lambda found: _escaped(bridge, found[0]), value)
        return b'"%b"' % value
    if kind == "number":
        if not isfinite(value):
            raise LibraryError("Cannot serialise number: must not be NaN or Inf")
        return b"%.14g" % value
    if kind == "boolean":
        return b"true" if value else b"false"
    if kind in ("nil", "userdata"):  # the only userdata is `cjson.null`
        return b"null"
    if kind != "table":
        raise LibraryError(f"Cannot serialise {kind}: type not supported")
    if depth > DEPTH_MAX:
        raise TooDeepError(f"Cannot serialise, excessive nesting ({depth})")
    pairs = [
        (key or bridge.signed(key, value), item or bridge.signed(item, value, key))
        for key, item in bridge.pairs(value)
    ]
    return _table_written(bridge, pairs, depth + 1)


def _escaped(bridge: Bridge, byte: bytes) -> bytes:
    bridge.count()
    return _ESCAPED[byte]


def _table_written(bridge: Bridge, pairs: list[tuple[Any, Any]], depth: int) -> bytes:
    """A table as JSON: an array if it has keys and all are positive integers, else an object."""
    if pairs and all(type(key) is int and key > 0 for key, _ in pairs):
        items = dict(pairs)
        length = max(items)
        if length > max(_SPARSE_FROM, 2 * len(items)):
            raise LibraryError("Cannot serialise table: excessively sparse array")
        places = range(1, length + 1)
        return b"[%b]" % b",".join([_written(bridge, items.get(at), depth) for at in places])
    fields = list[bytes]()
    for key, value in pairs:
        kind = bridge.type_of(key)
        if kind not in ("number", "string"):
            raise LibraryError(f"Cannot serialise {kind}: table key must be a number or string")
        name = _written(bridge, key, depth)
        name = name if kind == "string" else b'"%b"' % name
        fields.append(b"%b:%b" % (name, _written(bridge, value, depth)))
    return b"{%b}" % b",".join(fields)


def _decode(bridge: Bridge, arguments: Sequence[Any]) -> list[Any]:
    if len(arguments) != 1:
        raise ArgumentError(0, "expected 1 argument")
    text = bridge.text(arguments, 0)
    if len(text) > 1 and 0 in text[:2]:
        raise LibraryError("JSON parser does not support UTF-16 or UTF-32")
    reader = _Reader(bridge, text)
    value = reader.value(1)
    reader.take("T_END", "the end")
    return [value]


class _Reader:
    """Reads JSON, with one token ahead."""

    def __init__(self, bridge: Bridge, text: bytes) -> None:
        self._bridge: Final = bridge
        self._tokens: Final = _TOKEN.finditer(text)
        self._token = next(self._tokens)

    def value(self, depth: int) -> Any:
        """Read one value."""
        self._bridge.count()
        token = self._token
        kind = token.lastgroup
        if kind == "T_STRING":
            return self._text("value")
        if kind not in ("T_NUMBER", "T_BOOLEAN", "T_NULL", "T_OBJ_BEGIN", "T_ARR_BEGIN"):
            raise self._unexpected("value")
        self._token = next(self._tokens)
        word = token[kind]
        if kind == "T_NUMBER":
            return hexadecimal(word) if b"x" in word.lower() else float(word)
        if kind in ("T_BOOLEAN", "T_NULL"):
            return self._bridge.null if kind == "T_NULL" else word == b"true"
        if depth > DEPTH_MAX:
            where = f"({depth}) at character {token.end()}"
            raise TooDeepError(f"Found too many nested data structures {where}")
        return self._object(depth + 1) if kind == "T_OBJ_BEGIN" else self._array(depth + 1)

    def _array(self, depth: int) -> Any:
        items = list[Any]()
        while not self._skips("T_ARR_END"):
            if items:
                self.take("T_COMMA", "comma or array end")
            items.append(self.value(depth))
        return self._bridge.sequence(items)

    def _object(self, depth: int) -> Any:
        pairs = list[tuple[bytes, Any]]()
        while not self._skips("T_OBJ_END"):
            if pairs:
                self.take("T_COMMA", "comma or object end")
            name = self._text("object key string")
            self.take("T_COLON", "colon")
            pairs.append((name, self.value(depth)))
        return self._bridge.table(pairs)

    def _text(self, wanted: str) -> bytes:
        """Take a JSON string and resolve its escapes; an error says that `wanted` was expected."""
        token = self._token
        self.take("T_STRING", wanted)
        text = token["T_STRING"][1:-1]
        if b"\\" not in text:
            return text

        def unescaped(found: re.Match[bytes]) -> bytes:
            self._bridge.count()
            *code_units, letter = found.groups()
            if letter is None:
                digits = b"".join(filter(None, code_units)).decode()
                return bytes.fromhex(digits).decode("utf-16-be").encode()
            if letter[0] in _SHORT:
                return bytes((_SHORT[letter[0]],))
            what = "invalid unicode escape code" if letter == b"u" else "invalid escape code"
            raise _expected(wanted, what, token.start("T_STRING") + 1 + found.start())

        return _ESCAPE.sub(unescaped, text)

    def _skips(self, kind: str) -> bool:
        """Whether the next token is of this kind; it is read then."""
        if self._token.lastgroup != kind:
            return False
        self._token = next(self._tokens, self._token)
        return True

    def take(self, kind: str, wanted: str) -> None:
        """Read a token of this kind; `wanted` names it in the error."""
        if not self._skips(kind):
            raise self._unexpected(wanted)

    def _unexpected(self, wanted: str) -> LibraryError:
        kind = self._token.lastgroup or ""
        at = self._token.end() if kind == "unended" else self._token.start(kind)
        return _expected(wanted, _WRONG.get(kind, kind), at)


def _expected(wanted: str, found: str, at: int) -> LibraryError:
    return LibraryError(f"Expected {wanted} but found {found} at character {at + 1}")


FUNCTIONS: Final[Library] = {"encode": _encode, "decode": _decode}
