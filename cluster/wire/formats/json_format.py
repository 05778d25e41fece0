"""Encodes plain values as JSON, which is slow but lets ordinary tools read the traffic.

JSON has neither bytes nor exact integers above 2^53, so they are sent as `{"$b64": "..."}` and
`{"$int": "..."}`. A mapping key that starts with `$` is escaped with another `$`.
"""

import base64
import binascii
import json
import re
from collections.abc import Sequence
from typing import Any, Final, NoReturn

from cluster.errors import ProtocolError
from cluster.wire.formats.limits import FrameLimits

_SAFE_INT: Final = 1 << 53
_INTS: Final = range(-(1 << 63), 1 << 64)
_INT: Final = re.compile(r"-?[0-9]{1,20}")
_BYTES_KEY: Final = "$b64"
_INT_KEY: Final = "$int"
_MARK: Final = "$"
_ITEM_BYTES: Final = (b",", b"[", b"{")
"""Counting these bytes bounds the item count: one precedes each item, and few occur in strings."""


class JsonFormat:
    """Writes and reads rows and frames as JSON."""

    name: Final = "json"
    separator_bytes: Final = 1
    overhead_bytes: Final = 128
    """The maximum size of a frame, excluding its messages and the commas between them."""

    def __init__(self, limits: FrameLimits) -> None:
        self._list_max = max(limits.keys_max, limits.messages_max)
        self._items_max = limits.items_max

    def dumps(self, row: list[Any]) -> bytes:
        """Encode one row.

        Raises:
            TypeError, ValueError: JSON cannot represent a value in the row.
        """
        text = json.dumps(_to_json(row), ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        return text.encode()

    def assemble(self, head: tuple[int, ...], rows: Sequence[bytes], trailer: int = 0) -> bytes:
        """Join encoded rows into a frame."""
        fields = self.dumps(list(head))[:-1]
        end = b"]," + self.dumps([trailer])[1:] if trailer else b"]]"
        return fields + b",[" + b",".join(rows) + end

    def loads(self, frame: bytes) -> Any:
        """Decode a frame.

        Raises:
            ProtocolError: the frame is not JSON, is nested too deeply, or exceeds the limit on
                list length or total items.
        """
        if sum(map(frame.count, _ITEM_BYTES)) > self._items_max:
            raise ProtocolError(f"the frame has more than {self._items_max} items")
        try:
            text = frame.decode()
            content = json.loads(text, parse_constant=_refuse_constant, parse_int=_read_int)
            return self._from_json(content)
        except RecursionError:
            raise ProtocolError("the frame is nested too deeply") from None
        except ValueError as error:
            raise ProtocolError(f"the frame is not valid JSON: {error}") from None

    def _from_json(self, value: Any) -> Any:
        if type(value) is list:
            if len(value) > self._list_max:
                raise ProtocolError(f"a list of {len(value)} items, at most {self._list_max}")
            return [self._from_json(item) for item in value]
        if type(value) is str:
            value.encode()  # raises ValueError for a lone surrogate
        if type(value) is not dict:
            return value
        if len(value) == 1:
            ((key, item),) = value.items()
            if key == _BYTES_KEY and type(item) is str:
                return _read_bytes(item)
            if key == _INT_KEY and type(item) is str:
                return _read_int(item)
        return {_read_key(key): self._from_json(item) for key, item in value.items()}


def _to_json(value: Any) -> Any:
    if isinstance(value, bytes):
        return {_BYTES_KEY: base64.b64encode(value).decode("ascii")}
    if isinstance(value, list | tuple):
        return [_to_json(item) for item in value]
    if isinstance(value, dict):
        return {
            _MARK + key if key.startswith(_MARK) else key: _to_json(item)
            for key, item in value.items()
        }
    if isinstance(value, int) and not -_SAFE_INT < value < _SAFE_INT:
        return {_INT_KEY: str(value)}
    return value


def _read_key(key: str) -> str:
    key.encode()  # raises ValueError for a lone surrogate
    return key[1:] if key.startswith(_MARK) else key


def _read_bytes(text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error as error:
        raise ProtocolError(f"bytes are not valid base64: {error}") from None


def _read_int(text: str) -> int:
    if _INT.fullmatch(text) is None or int(text) not in _INTS:
        raise ProtocolError(f"{text!r:.40} is not a 64-bit integer")
    return int(text)


def _refuse_constant(name: str) -> NoReturn:
    raise ProtocolError(f"{name} is not valid JSON")
