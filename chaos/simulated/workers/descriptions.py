"""Describes cache requests, queries and their results for failure reports."""

import io
import pickle
import re
import zlib
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import msgpack

from cluster import errors
from cluster.client.machine.operation import AtomicOperation, BatchOperation, ReadOperation
from cluster.core.storage import record

CHARS_MAX: Final = 80
DECODED_BYTES_MAX: Final = 4096
KEYS_SHOWN: Final = 3
PICKLE_START: Final = (b"\x80\x04\x95", b"\x80\x05\x95")
"""The protocol number and the first frame."""
WORD: Final = re.compile(rb"[\w:./@{}+-]{1,80}")
TABLE: Final = re.compile(r"\b(?:FROM|INTO|JOIN|^UPDATE) (\w+)", re.IGNORECASE)
NOISE: Final = re.compile(r"[\"`]\w+[\"`]\.|[\"`]")
"""The quotes of names, and the tables of columns."""
EMPTY: Final = re.compile(r"(?:nil|0|nothing|not applied.*|rows: 0|[][, ])+")
FAILED: Final = re.compile(r"(\w+Error|cancelled|discarded|READONLY|LOADING|OOM|EXECABORT)\b")


def key_text(key: bytes) -> str:
    """Return a key in quotes."""
    return _cut(repr(key.decode(errors="backslashreplace")))


def request_text(name: str, operation: BatchOperation, ttl_s: float) -> str:
    """Describe a request, such as `set 'cart' = 'tea' ttl 60`."""
    bodies = getattr(operation, "bodies", ())
    parts = [
        key_text(key) + (f" = {_value(bodies[index])}" if bodies else "")
        for index, key in enumerate(operation.keys[:KEYS_SHOWN])
    ]
    text = f"{name or 'request'} {_listed(parts, operation)}"
    return f"{text} ttl {ttl_s:.10g}" if ttl_s else text


def result_text(operation: BatchOperation) -> str:
    """Describe the outcomes of a request that has ended."""
    return _listed([_outcome(operation, e) for e in operation.outcomes[:KEYS_SHOWN]], operation)


def redis_text(value: object) -> str:
    """Describe an argument or the reply of a Redis command."""
    if isinstance(value, list):
        return _cut(f"[{', '.join(map(redis_text, value[:CHARS_MAX]))}]")
    if not isinstance(value, bytes):
        return "nil" if value is None else _cut(str(value))
    if WORD.fullmatch(value):
        return value.decode()
    return _value(bytes([record.BYTES]) + value).removeprefix("b" * (value[:3] not in PICKLE_START))


def is_empty(result: str) -> bool:
    """Whether the described result says that a call has found nothing."""
    return EMPTY.fullmatch(result) is not None


def is_failure(result: str) -> bool:
    """Whether the described result is an error, or the lack of a reply."""
    return FAILED.match(result) is not None or isinstance(vars(errors).get(result), type)


def query_text(sql: object, parameters: object) -> tuple[str, tuple[str, ...]]:
    """Return a short form of a query, and its tables."""
    text = NOISE.sub("", " ".join(str(sql).split()))
    tables = tuple(TABLE.findall(text))
    text = _cut(re.sub(r"(?i)^(SELECT) .{20,}? (FROM) ", r"\1 ... \2 ", text), 2 * CHARS_MAX)
    return (f"{text} {_cut(repr(parameters))}" if parameters else text), tables


def _listed(parts: Sequence[str], operation: BatchOperation) -> str:
    more = len(operation.keys) - len(parts)
    return ", ".join(parts) + (f" and {more} more" if more else "")


def _outcome(operation: BatchOperation, outcome: Any) -> str:
    if isinstance(outcome, Exception):
        return type(outcome).__name__
    if isinstance(operation, ReadOperation):
        return _value(record.body_of(outcome)) if record.has_value(outcome) else "nothing"
    stamp, found = outcome if isinstance(operation, AtomicOperation) else (outcome, None)
    text = "ok" if stamp else "not applied"
    return f"{text}, it is {_value(record.body_of(found))}" if record.has_value(found) else text


def _value(body: bytes) -> str:
    encoding, data = body[0], body[record.ENCODING_BYTES :]
    if len(data) <= DECODED_BYTES_MAX:
        with suppress(Exception):  # arbitrary bytes may look like a pickle; they are shown below
            if encoding == record.STR:
                return _cut(repr(data.decode()))
            if encoding == record.MSGPACK:
                return _cut(repr(msgpack.unpackb(data, strict_map_key=False)))
            if data.startswith(PICKLE_START):
                return _cut(repr(_InertUnpickler(io.BytesIO(data)).load()))
    return _cut(repr(data[:DECODED_BYTES_MAX]))


def _cut(text: str, most: int = CHARS_MAX) -> str:
    """Shorten a text. A checksum tells apart those with the same beginning."""
    if len(text) <= most:
        return text
    return f"{text[:most]}...#{zlib.crc32(text.encode(errors='replace')) & 0xFFFF:04x}"


class _InertUnpickler(pickle.Unpickler):
    """Loads objects as `_Object`, so that none of the application's code runs."""

    def find_class(self, _module: str, name: str) -> type:
        return type(name, (_Object,), {})


class _Object:
    """Shows the public attributes of a pickled object."""

    def __init__(self, *_: object) -> None:
        """Ignore the arguments."""

    def __repr__(self) -> str:
        shown = [f"{name}={value!r}" for name, value in vars(self).items() if name[0] != "_"]
        return f"<{', '.join(shown) or type(self).__name__}>"
