"""Converts callers' keys, values and durations to their wire form and back.

A body is one flags byte that names the encoding, followed by the value. `bytes` and `str` are
stored unchanged, and everything else is encoded by msgpack or the caller's serializer. Nothing is
pickled. Encoding is strict: a value that would be read back as something else (a tuple as a list, a
subclass as its base) is rejected when it is written. The exceptions are an enum member that
equals its string or integer value, which is stored as that value, and a `bytearray` or
`memoryview`, stored as bytes. `typed_values` handles dates, decimals, UUIDs, sets and frozendicts.

The nodes' value size limit (`--value-max`) is not checked here, since it is known only once the
client has connected.
"""

import datetime as dt
import enum
import inspect
import numbers
import operator
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import cache
from gc import get_referents
from importlib import import_module
from itertools import filterfalse
from types import ModuleType, NoneType
from typing import Any, Final, Literal

import msgpack

from cluster.core.messages.operations import STAMP_FOLLOWS, Purpose
from cluster.core.storage import record
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import KEY_BYTES_MAX, MS_PER_S, bad_key_length
from cluster.core.values import Consistency
from cluster.errors import InvalidKey, InvalidValue, ProtocolError
from cluster.plugins import Serializer

Key = str | bytes
"""A `str` is encoded as UTF-8, so "a" and b"a" are the same key."""

Duration = float | dt.timedelta
"""A `timedelta`, or a number of seconds."""

ConsistencyOrName = Consistency | Literal["ONE", "QUORUM", "ALL", "LINEARIZABLE"]

TTL_S_MAX: Final = 100 * 365 * 86_400
"""The maximum TTL, which is a hundred years."""
TIMEOUT_S_MAX: Final = 86_400.0
"""The maximum timeout of an operation, which is one day."""
AMOUNT_LIMIT: Final = 1 << 63
"""Counters and amounts are signed 64-bit integers, in `range(-AMOUNT_LIMIT, AMOUNT_LIMIT)`."""

_BYTES: Final = bytes((record.BYTES,))
_STR: Final = bytes((record.STR,))
_MSGPACK: Final = bytes((record.MSGPACK,))
_CUSTOM: Final = bytes((record.CUSTOM,))
_BASES: Final = (str, bytes, int, float, list, dict, frozendict, set, frozenset)
"""Types that can be stored, although their subclasses cannot."""
_CONTAINERS: Final = frozenset((list, dict, set, frozenset, frozendict))
_PLAIN: Final = frozenset((NoneType, bool, int, float, str, bytes, list, dict, set, frozenset))
"""Types whose instances refer to nothing but their items."""
_EMPTY_MAP: Final = 0x80
_ONLY_BYTES: Final = frozenset((bytes,))
_ONLY_STR: Final = frozenset((str,))
_SHOWN_CHARS: Final = 80
_SKIMMED_BYTES_MIN: Final = 16 * 1024
"""Values of at least this size are checked for forged list lengths before they are unpacked.

Smaller values skip the check for speed, since they can waste only a few MB of memory.
"""


class Packed(bytes):
    """A value that is already packed by msgpack.

    It is stored unchanged, and other clients read it unpacked.
    """

    __slots__ = ()


class PassOn:
    """A `Serializer` for programs that forward values without decoding them.

    Values packed by msgpack are read as `Packed`, since unpacking 1 MB may take half a second.
    Values of other serializers are read as bytes.
    """

    def dumps(self, value: Any) -> bytes:
        """Reject the value, because only `bytes`, `str` and `Packed` can be stored."""
        raise TypeError(f"give bytes, str or Packed, not {type(value).__name__}")

    def loads(self, data: bytes) -> Any:
        """Return the bytes of the other serializer unchanged."""
        return data


def encode_key(key: Key, prefix: bytes = b"") -> bytes:
    """Encode a key as bytes, and prepend the client's prefix.

    Raises:
        InvalidKey: the key is neither `str` nor `bytes`, has no UTF-8 form, or is not 1 to 1,024
            bytes long, with or without the prefix.
    """
    if type(key) is str:
        try:
            data = key.encode()
        except UnicodeEncodeError:
            raise InvalidKey(
                "a key cannot be encoded as UTF-8: it contains an unpaired surrogate"
            ) from None
    elif type(key) is bytes:
        data = key
    elif isinstance(key, str):  # `str(key)` is `Class.NAME` for a member of a `(str, Enum)`
        return encode_key(str.__str__(key), prefix)
    elif isinstance(key, bytes):
        data = bytes(memoryview(key))
    else:
        raise InvalidKey(f"a key must be str or bytes, not {type_name(key)}{_unawaited(key)}")
    if not 0 < len(data) <= KEY_BYTES_MAX:
        raise InvalidKey(bad_key_length(len(data)))
    if prefix:
        data = prefix + data
        if len(data) > KEY_BYTES_MAX:
            raise InvalidKey(f"with the client's prefix, the {bad_key_length(len(data))}")
    return data


def encode_prefix(prefix: Key, name: str = "a prefix") -> bytes:
    """Encode a possibly empty part of a key as bytes.

    Raises:
        InvalidKey: it cannot be part of a valid key.
    """
    try:
        return b"" if issubclass(type(prefix), str | bytes) and not prefix else encode_key(prefix)
    except InvalidKey as error:
        raise InvalidKey(f"{name} must be a valid key or empty: {error}") from None


def keys_of_batch[K: (str, bytes, str | bytes)](method: str, keys: Iterable[K]) -> list[K]:
    """Return the keys that were given to a batch method, as a list.

    Raises:
        InvalidKey: `keys` is a single key, whose characters would be taken for keys, or is not
            iterable.
    """
    if isinstance(keys, str | bytes | bytearray | memoryview):
        raise InvalidKey(
            f"{method} takes a list of keys, not {type(keys).__name__}: pass [key], or use "
            f"{method.removesuffix('_many')}"
        )
    if not isinstance(keys, Iterable):
        raise InvalidKey(
            f"{method} takes a list of keys, not {type(keys).__name__}{_unawaited(keys)}"
        )
    return list(keys)


def pairs_of_batch[K: (str, bytes, str | bytes), V](
    method: str, items: Mapping[K, V]
) -> Mapping[K, V]:
    """Check that a batch method was given a mapping, and return it.

    Raises:
        InvalidValue: `items` is not a mapping.
    """
    if hasattr(items, "keys") and hasattr(items, "values"):
        return items
    raise InvalidValue(
        f"{method} takes a dict from keys to values, not "
        f"{type(items).__name__}{_unawaited(items)}; convert pairs with dict(pairs)"
    )


def encode_keys(keys: Iterable[Key]) -> list[bytes]:
    """Return several keys as bytes, in order.

    Raises:
        InvalidKey: one of the keys is not valid.
    """
    keys = list(keys)
    types, encoded = set(map(type, keys)), list[bytes]()
    if types == _ONLY_BYTES:
        encoded = keys  # type: ignore[assignment]  # seen
    elif types == _ONLY_STR:
        with suppress(UnicodeEncodeError):
            encoded = list(map(str.encode, keys))  # type: ignore[arg-type]  # seen: all are str
    lengths = set(map(len, encoded))
    if lengths and min(lengths) > 0 and max(lengths) <= KEY_BYTES_MAX:
        return encoded
    return [encode_key(key) for key in keys]  # other types, or an invalid key


def plain_number(given: Any) -> Any:
    """Convert another numeric type, such as an `IntEnum` or numpy scalar, to int or float.

    Anything else is returned unchecked. That includes a bool, and numpy's `timedelta64`, which
    claims to be an integer but has a unit.
    """
    if type(given) in (int, float, bool):
        return given
    if isinstance(given, numbers.Integral):
        return operator.index(given) if hasattr(given, "__index__") else given
    return float(given) if isinstance(given, numbers.Real) else given


def seconds_of(time: Duration) -> float:
    """Return a `timedelta` as seconds, a number as int or float, and anything else unchecked."""
    if isinstance(time, dt.timedelta):
        return time.total_seconds()
    number: Any = plain_number(time)
    is_decimal = isinstance(number, numbers.Number) and not isinstance(number, numbers.Complex)
    seconds: float = float(number) if is_decimal else number
    return seconds


class _Omitted:
    def __repr__(self) -> str:
        return "..."


OMITTED: Final[Any] = _Omitted()
"""The default of an argument for which None has a different meaning."""


def chosen_ttl(ttl: Duration | None, *, has_timeout: bool) -> Duration | None:
    """Return the `ttl` of a call that stores a value, or None if it was omitted.

    Raises:
        InvalidValue: the call has only a `timeout`, which is the TTL in Django and Flask.
    """
    if ttl is not OMITTED:
        return ttl
    if has_timeout:
        raise InvalidValue(
            "`timeout` limits the call and does not expire the value: pass `ttl=SECONDS` for an "
            "expiry, or add `ttl=None` for none"
        )
    return None


def optional_seconds(time: Duration | None) -> float | None:
    """Like `seconds_of`, but pass None through."""
    return None if time is None else seconds_of(time)


def ttl_to_ms(ttl: Duration | None, name: str = "a ttl") -> int:
    """Convert a TTL to whole milliseconds. None becomes 0, which means no expiry.

    Args:
        ttl: seconds, or a `timedelta`.
        name: the argument's name in the error message.

    Raises:
        InvalidValue: the TTL is not a positive duration of at most `TTL_S_MAX`.
    """
    if ttl is None:
        return 0
    if (type(ttl) is int or type(ttl) is float) and 0 < ttl <= TTL_S_MAX:
        return max(1, round(ttl * MS_PER_S))
    if (seconds := seconds_of(ttl)) is not ttl:
        return ttl_to_ms(seconds, name)
    raise InvalidValue(
        f"{name} must be a positive number of seconds up to {TTL_S_MAX}, or None, not {_shown(ttl)}"
    )


def _shown(given: object) -> str:
    """Describe an invalid number. Anything else may be a private value in the wrong position."""
    is_number = isinstance(given, numbers.Number)
    return f"{given!r:.{_SHOWN_CHARS}}" if is_number else type_name(given)


def check_timeout(timeout: Duration, name: str = "a timeout") -> float:
    """Validate a timeout, and return it in seconds.

    Raises:
        InvalidValue: the timeout is not a positive duration of at most `TIMEOUT_S_MAX`.
    """
    if (type(timeout) is float or type(timeout) is int) and 0 < timeout <= TIMEOUT_S_MAX:
        return timeout
    if (seconds := seconds_of(timeout)) is not timeout:
        return check_timeout(seconds, name)
    raise InvalidValue(
        f"{name} must be a positive number of seconds up to {TIMEOUT_S_MAX:.0f}, not "
        f"{timeout!r:.{_SHOWN_CHARS}}"
    )


def check_level(level: Consistency | str) -> Consistency:
    """Check a consistency level or its name, and return the level.

    Raises:
        InvalidValue: it is not a member of `Consistency`, nor the name of one.
    """
    if type(level) is Consistency:
        return level
    if isinstance(level, str) and level in Consistency.__members__:
        return Consistency[level]
    known = ", ".join(f"Consistency.{name}" for name in Consistency.__members__)
    raise InvalidValue(f"consistency must be one of {known}, not {level!r:.{_SHOWN_CHARS}}")


class ValueCodec:
    """Encodes values to bodies and decodes records to values, with the serializer of one cache."""

    __slots__ = ("_packers", "_serializer")

    def __init__(self, serializer: Serializer | None = None) -> None:
        self._serializer = serializer
        self._packers: list[Callable[[Any], bytes]] = []
        """A pool of idle packers, so that no two threads use the same one."""

    @property
    def has_serializer(self) -> bool:
        """Whether the program has given a serializer in place of msgpack."""
        return self._serializer is not None

    def encode(self, value: Any) -> bytes:
        """Encode a value as a body.

        Raises:
            InvalidValue: the value cannot be encoded, or would not be read back the same.
        """
        try:
            if type(value) is bytes:
                return _BYTES + value
            if type(value) is str:
                return _STR + value.encode()
            if type(value) is Packed:
                return _MSGPACK + value
            if self._serializer is not None:
                return _CUSTOM + dumped(self._serializer, value)
            kind = type(value)
            if kind not in _PLAIN and isinstance(value, enum.Enum):
                return self.encode(_plain(value))
            try:
                pack = self._packers.pop()
            except IndexError:
                pack = _packer()
            data = pack(value)
            if kind in _CONTAINERS and (kind is frozendict or _holds_frozendict(value, data)):
                data = pack(_typed_values().with_frozendicts_marked(value))
            self._packers.append(pack)  # a failed packer is dropped: it still holds partial output
            return _MSGPACK + data
        except Exception as error:
            _let_interruptions_pass(error)
            if self._serializer is None or inspect.isawaitable(value):
                raise InvalidValue(_cannot_encode(value, error)) from error
            why = _described(error)
            text = f"the serializer cannot store a value of type {type_name(value)}: {why}"
            raise InvalidValue(text) from error

    def encode_all(self, values: Iterable[Any]) -> list[bytes]:
        """Encode several values as bodies, in order.

        Raises:
            InvalidValue: one of the values cannot be encoded.
        """
        values = list(values)
        if set(map(type, values)) == _ONLY_BYTES:
            return [_BYTES + value for value in values]
        encode = self.encode
        return [encode(value) for value in values]

    def decode(self, data: bytes) -> Any:
        """Decode a record's value. The record must have one.

        Raises:
            InvalidValue: the bytes do not match their encoding, or need a serializer.
        """
        flags = data[record.FLAGS_AT]
        value = data[record.VALUE_AT[flags] :]
        encoding = flags & record.ENCODING_MASK
        if encoding == record.BYTES:
            return value
        try:
            if encoding == record.STR:
                return value.decode()
            if encoding == record.MSGPACK:
                if type(self._serializer) is PassOn:
                    return Packed(value)
                return _unpacked(value)
            if self._serializer is not None:
                return self._serializer.loads(value)
        except Exception as error:
            _let_interruptions_pass(error)
            by = "" if encoding in (record.STR, record.MSGPACK) else " by the serializer"
            text = f"a stored value cannot be decoded{by}: {_described(error)}"
            raise InvalidValue(text) from error
        raise InvalidValue("the value was stored with a serializer: connect with the same one")


def check_amount(amount: int) -> int:
    """Validate a counter amount, and return it as an int.

    Raises:
        InvalidValue: the amount is not a signed 64-bit integer.
    """
    amount = plain_number(amount)
    if type(amount) is int and -AMOUNT_LIMIT <= amount < AMOUNT_LIMIT:
        return amount
    raise InvalidValue(f"the amount must be a signed 64-bit integer, not {_shown(amount)}")


def body_of_amount(amount: int) -> bytes:
    """Validate a counter amount, and encode it with msgpack regardless of the serializer."""
    return _MSGPACK + msgpack.packb(check_amount(amount))


def amount_of(data: bytes) -> int:
    """Decode the integer in a counter's record, independent of the serializer.

    Raises:
        ProtocolError: the record has no integer, although a node returned it as a sum.
    """
    try:
        amount = msgpack.unpackb(record.value_of(data))
    except Exception as error:  # noqa: BLE001 - any failure means that this is not a sum
        _let_interruptions_pass(error)
        amount = None
    if type(amount) is not int:
        raise ProtocolError("a node answered with a sum that is not an integer")
    return amount


def purpose_for(evictable: object, default: Purpose) -> int:
    """Return the `Write.purpose` for a call's `evictable`, or raise `InvalidValue`."""
    if evictable is None:
        return default.value
    if not isinstance(evictable, bool):
        raise InvalidValue(f"evictable must be True, False or None, not {type_name(evictable)}")
    return (Purpose.CACHE if evictable else Purpose.STATE).value


def has_stamp(stamp: object) -> bytes:
    """Return the atomic operation condition that requires the key to have this stamp.

    Raises:
        InvalidValue: the argument is not a stamp.
    """
    if isinstance(stamp, bytes) and len(stamp) == STAMP_BYTES:
        return STAMP_FOLLOWS + stamp
    raise InvalidValue(
        f"expected must be a Stamp, such as entry.stamp, not {type_name(stamp)}: omit it for an "
        "unconditional call, or use `add` to require an absent key"
    )


def record_of(body: bytes) -> bytes:
    """Return a record with this body and an empty stamp, to decode a body that is not stored."""
    return record.make(bytes(STAMP_BYTES), body)


def expires_at(data: bytes) -> float | None:
    """Return a record's expiry in seconds since the epoch, or None if it has none."""
    expiry_ms = record.expiry_of(data)
    return expiry_ms / MS_PER_S if expiry_ms else None


def _described(error: Exception) -> str:
    from cluster.parsing.plugin_errors import described  # noqa: PLC0415 - seldom needed

    return described(error)


def _let_interruptions_pass(error: Exception) -> None:
    """Re-raise an exception if it came from a signal handler."""
    from cluster.client._interruption import is_of_signal_handler  # noqa: PLC0415 - seldom needed

    if is_of_signal_handler(error):
        raise error


def check_lengths(data: bytes) -> None:
    """Raise `ValueError` if large msgpack data claims to have more items than it has.

    Some releases of msgpack allocate each list at the length that the data claims, and a thousand
    such lists may be nested: see `wire.formats.msgpack_format`.
    """
    if len(data) >= _SKIMMED_BYTES_MIN:
        from cluster.wire.formats.msgpack_format import flaw_of  # noqa: PLC0415 - loaded once connected

        if flaw := flaw_of(data, strict=False, what="it"):
            raise ValueError(flaw)


def _unpacked(data: bytes) -> Any:
    """Unpack a msgpack value, which any client may have packed."""
    if len(data) >= _SKIMMED_BYTES_MIN:
        with suppress(ValueError, TypeError):  # lists that would fit a small value need no check
            return msgpack.unpackb(data, strict_map_key=False, max_array_len=_SKIMMED_BYTES_MIN)
        check_lengths(data)
    try:
        return msgpack.unpackb(data, strict_map_key=False)
    except TypeError:  # a map key is a list, so this has a typed value
        return _typed_values().unpacked(data)


@cache
def _typed_values() -> ModuleType:
    """Import `typed_values` lazily, because its imports would slow down every program's start."""
    return import_module("cluster.client.typed_values")


def _packer() -> Callable[[Any], bytes]:
    packer = msgpack.Packer(strict_types=True, autoreset=True, default=_plain)
    pack: Callable[[Any], bytes] = packer.pack
    return pack


def _holds_frozendict(container: Any, packed: bytes) -> bool:
    """Return whether a container that was packed has a frozendict at any depth.

    msgpack packs one like a dict, without asking `_plain`. This search runs for every container, so
    it handles a whole level of nesting at a time in C, and skips the types of the last level.
    """
    level = container if type(container) is list else get_referents(container)
    while below := get_referents(*level):
        if not _PLAIN.issuperset(map(type, level)):
            if frozendict in map(type, level):
                return True
            below = get_referents(*[each for each in level if type(each) in _CONTAINERS])
        level = below
    return _EMPTY_MAP in packed and frozendict in map(type, filterfalse(None, level))


def _plain(value: Any) -> Any:
    """Return a substitute for a value that msgpack does not support, or raise an error."""
    if isinstance(value, enum.Enum) and isinstance(value, str | int) and value == value.value:
        return value.value
    if type(value) is int:
        raise OverflowError("an integer does not fit in 64 bits")
    if (form := _typed_values().packable(value, _packer)) is not None:
        return form
    raise _UnsupportedError(type_name(value), _advice(value))


class _UnsupportedError(TypeError):
    """Raised with the name of a type that cannot be stored, and the remedy."""


def dumped(serializer: Serializer, value: Any) -> bytes:
    """Serialize a value, and return the result as bytes."""
    data: object = serializer.dumps(value)
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    if isinstance(data, str):  # as from `json`, whose `loads` also accepts bytes
        return data.encode()
    raise TypeError(f"its dumps returned {type(data).__name__}, not bytes or str")


def type_name(value: object) -> str:
    """Return a value's type name for messages, with its module, since numpy also has a `bool`."""
    kind = type(value)
    return kind.__name__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__name__}"


def _unawaited(given: object) -> str:
    """Return a hint for an error message if an awaitable was given instead of its result."""
    if isinstance(given, AsyncIterable):
        return " (collect it first: [key async for key in ...])"
    return " (await it first)" if inspect.isawaitable(given) else ""


def _cannot_encode(value: Any, error: Exception) -> str:
    whole = type_name(value)
    part, why = error.args if isinstance(error, _UnsupportedError) else (whole, error)
    if inspect.isawaitable(value):
        why = "await it first"
    inside = "" if part == whole else f" inside a {whole}"
    return f"cannot store a value of type {part}{inside}: {why}"


def _advice(value: Any) -> str:
    """Return the remedy for a value of an unsupported type."""
    if type(value) is tuple:
        return "convert it to a list, or to a str if it is a dict key or set member"
    if hasattr(type(value), "model_dump"):  # a pydantic model
        return "convert it with model_dump()"
    if hasattr(type(value), "__dataclass_fields__"):
        return "convert it with dataclasses.asdict()"
    if type(value).__module__ == "numpy" and hasattr(value, "tolist"):
        return "convert it with tolist()"
    base = next((each for each in _BASES if isinstance(value, each)), None)
    if base is None or type(value) is base:
        return "convert it to a type such as dict or str, or pass a serializer to `connect`"
    return f"convert it to a plain {base.__name__}"
