"""Stores the types that msgpack lacks: dates, times, decimals, UUIDs, sets and frozendicts.

Such a value is a map whose only key is a list that names its type: `{["date"]: "2030-01-31"}`. No
dict has that form.

This is a stored format, which every later release must be able to read.
"""

import datetime as dt
import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any, Final
from uuid import UUID  # noqa: TID251 - none is drawn
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import attrs
import msgpack

_READERS: Final[Mapping[str, Callable[[Any], Any]]] = {
    "datetime": lambda text: _moment_in(dt.datetime, text),
    "date": lambda text: dt.date.fromisoformat(text),  # noqa: PLW0108 - freezegun swaps the class
    "time": lambda text: _moment_in(dt.time, text),
    "timedelta": lambda text: _duration_in(text),  # noqa: PLW0108 - defined below
    "decimal": Decimal,
    "uuid": UUID,
    "set": set,
    "frozenset": frozenset,
    "frozendict": frozendict,
}
_CONTENTS: Final[Mapping[str, Any]] = {"set": list, "frozenset": list, "frozendict": dict}
"""What each collection is stored as. All other types are stored as a string."""
_NAMES: Final = {
    **{f"datetime.{name}": name for name in ("datetime", "date", "time", "timedelta")},
    "decimal.Decimal": "decimal",
    "uuid.UUID": "uuid",
    "builtins.set": "set",
    "builtins.frozenset": "frozenset",
    "asyncpg.pgproto.pgproto.UUID": "uuid",
    "freezegun.api.FakeDatetime": "datetime",
    "freezegun.api.FakeDate": "date",
}
"""The stored name of each class. The last three are subclasses that stand in for their base."""
HEADS: Final = tuple(b"\x81" + msgpack.packb([name]) for name in _READERS)
"""The byte prefixes that identify these values."""
CACHED_RESULT: Final = "cached result"
"""The type name for values that only a cached function can read (`caching.results.trees`)."""
_FOLD: Final = "[fold=1]"


@attrs.frozen
class _TypeName:
    """A hashable map key that is packed as a list with the type name."""

    name: str


@attrs.frozen(eq=False)
class _Frozen:
    """Stands in for a frozendict, which msgpack would pack as a plain map."""

    items: dict[Any, Any]


@attrs.frozen
class MissingZone(dt.tzinfo):
    """Replaces a time zone that this machine lacks. Storing the value again keeps the name.

    Attributes:
        key: the zone's name.
        offset: the stored UTC offset. As in the real zone, most times without a date have none.
    """

    key: str
    offset: dt.timedelta | None

    def utcoffset(self, _: dt.datetime | None, /) -> dt.timedelta | None:
        """Return the stored offset, for every date."""
        return self.offset

    def dst(self, _: dt.datetime | None, /) -> dt.timedelta:
        """Return zero, since the offset is fixed."""
        return dt.timedelta(0)

    def tzname(self, _: dt.datetime | None, /) -> str:
        """Return the name of the zone."""
        return self.key

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.key, self.offset)


def packable(value: Any, new_packer: Callable[[], Callable[[Any], bytes]]) -> Any:
    """Return a value's msgpack-compatible form, or None if its type is not supported."""
    if type(value) is _TypeName:
        return [value.name]
    if type(value) is _Frozen:
        return {_TypeName("frozendict"): value.items}
    name = name_of_type(value)
    if name is None:
        return None
    if isinstance(value, set | frozenset):  # sorted, so that `replace` can compare the bytes
        return {_TypeName(name): sorted(value, key=new_packer())}
    return {_TypeName(name): text_of(value)}


def with_frozendicts_marked(value: Any) -> Any:
    """Return a copy of a value in which every frozendict is replaced so that `packable` gets it."""
    kind: Any = type(value)
    if kind in (list, set, frozenset):
        return kind(map(with_frozendicts_marked, value))
    if kind not in (dict, frozendict):
        return value
    items = {with_frozendicts_marked(key): with_frozendicts_marked(value[key]) for key in value}
    return items if kind is dict else _Frozen(items)


def name_of_type(value: Any) -> str | None:
    """Return the stored name of a value's type, or None if the type is not supported."""
    return _NAMES.get(f"{type(value).__module__}.{type(value).__qualname__}")


def text_of(value: Any) -> str:
    """Format a non-set value as a string. Times use ISO 8601, followed by the zone's name."""
    if isinstance(value, dt.timedelta):
        seconds, rest = divmod(abs(value), dt.timedelta(seconds=1))
        fraction = f".{rest.microseconds:06}".rstrip(".0")
        return f"{'-' if value.days < 0 else ''}PT{seconds}{fraction}S"
    if isinstance(value, dt.datetime | dt.time):
        zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo | MissingZone) else None
        text = f"{value.isoformat()}[{zone}]" if zone else value.isoformat()
        return text + _FOLD if value.fold else text
    return str(value)


def typed(name: str, content: Any) -> Any:
    """Build a value from its type name and its string or members, or raise `ValueError`."""
    if name == CACHED_RESULT:
        raise ValueError(
            "it holds objects that a cached function has returned; only that function can read it"
        )
    if name not in _READERS:
        raise ValueError(f"the type {name!r:.80} is not one of {', '.join(_READERS)}")
    if type(content) is not _CONTENTS.get(name, str):
        raise ValueError(f"a {name} is not made of {type(content).__name__}")
    try:
        return _READERS[name](content)
    except (ValueError, TypeError, ArithmeticError, LookupError, OSError) as error:
        raise ValueError(f"it has an invalid {name} ({type(error).__name__})") from error


def unpacked(data: bytes, convert: Callable[[str, Any], Any] = typed) -> Any:
    """Unpack msgpack data, and build typed values with `convert`."""

    def of_pairs(given: Any) -> Any:
        match pairs := list(given):
            case [(list([str(name)]), content)]:
                return convert(name, content)
        return dict(pairs)

    return msgpack.unpackb(data, strict_map_key=False, object_pairs_hook=of_pairs)


def _moment_in(kind: type[dt.datetime | dt.time], text: str) -> dt.datetime | dt.time:
    """Parse a time written by `text_of`: ISO 8601, then optionally `[zone]` and `[fold=1]`."""
    written, _, zone = text.removesuffix(_FOLD).removesuffix("]").partition("[")
    moment = kind.fromisoformat(written).replace(fold=int(text.endswith(_FOLD)))
    zoned = moment.replace(tzinfo=_zone_of(moment, zone)) if zone else moment
    if isinstance(moment, dt.datetime) and moment.utcoffset() not in (None, zoned.utcoffset()):
        return moment.astimezone(zoned.tzinfo)  # the writer had other rules for this zone
    return zoned


def _zone_of(moment: dt.datetime | dt.time, name: str) -> dt.tzinfo:
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError:
        if isinstance(moment, dt.datetime) and moment.utcoffset() is None:
            raise  # without an offset, the instant is unknown; no client stores this
        return MissingZone(name, moment.utcoffset())


def _duration_in(text: str) -> dt.timedelta:
    found = re.fullmatch(r"(-?)PT([0-9]+)(?:\.([0-9]{1,6}))?S", text)
    if found is None:
        raise ValueError("a duration looks like PT90.5S")
    sign, seconds, fraction = found.groups("")
    return dt.timedelta(microseconds=int(f"{sign}{seconds}{fraction:0<6}"))
