"""Encodes and decodes the contents of journal frames, which are msgpack.

Each content is a map with named fields. Empty fields are left out, and unknown ones are ignored, so
that a later release can add some.
"""

import re
from collections.abc import Mapping
from itertools import compress
from operator import attrgetter
from typing import Any, Final

import attrs
import msgpack

from cluster.core.journal.replay import InvalidEntryError, Moment, SegmentHead
from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.storage.unsaved import Portion

_HEAD: Final = {
    each.name: each.type for each in attrs.fields(SegmentHead) if each.default is attrs.NOTHING
}
_MOMENT_DEFAULTS: Final = {each.name: each.default for each in attrs.fields(Moment)}
_PORTION_NAMES: Final = tuple(each.name for each in attrs.fields(Portion))
_NAMES: Final = (*_MOMENT_DEFAULTS, *_PORTION_NAMES)
_values_of_moment: Final = attrgetter(*_MOMENT_DEFAULTS)
_values_of_portion: Final = attrgetter(*_PORTION_NAMES)
_ENDING: Final = re.compile(r"[\w.]{1,40}", re.ASCII)
_PAIRS: Final = frozenset(("retired", "watermarks"))


def packed_head(head: SegmentHead) -> bytes:
    """Return the content of a segment's first frame."""
    return packed_fields(attrs.asdict(head))


def head_of(content: bytes) -> SegmentHead:
    """Read the first frame of a segment.

    Raises:
        InvalidEntryError: it is something else.
    """
    fields = fields_of(content)
    if any(type(fields.get(name)) is not kind for name, kind in _HEAD.items()):
        raise InvalidEntryError("a segment begins with its number, cluster, node and boot")
    return SegmentHead(
        **{name: fields[name] for name in _HEAD},
        boots=_numbers(fields, "boots"),
        ends_ms=_numbers(fields, "ends_ms"),
        is_strict=fields.get("is_strict") is True,
    )


def _numbers(fields: dict[str, Any], name: str) -> list[int]:
    numbers = fields.get(name, [])
    if type(numbers) is not list or any(type(each) is not int for each in numbers):
        raise InvalidEntryError(f"{name} are numbers")
    return numbers


def packed(moment: Moment, portion: Portion) -> bytes:
    """Return the content of a frame with saved states."""
    values = _values_of_moment(moment) + _values_of_portion(portion)
    return packed_fields(dict(compress(zip(_NAMES, values, strict=True), values)))


def states_of(content: bytes) -> tuple[Moment, Portion]:
    """Read a frame with saved states.

    Raises:
        InvalidEntryError: it is something else.
    """
    fields = fields_of(content)
    moment_fields = {name: fields[name] for name in _MOMENT_DEFAULTS if name in fields}
    if any(
        type(value) is not (list if _MOMENT_DEFAULTS[name] == () else type(_MOMENT_DEFAULTS[name]))
        for name, value in moment_fields.items()
    ):
        raise InvalidEntryError("wall clock and clock reading are numbers")
    lists = {name: fields.get(name, []) for name in _PORTION_NAMES}
    if any(type(value) is not list for value in lists.values()):
        raise InvalidEntryError("keys and records are lists")
    if len(lists["keys"]) != len(lists["records"]):
        raise InvalidEntryError("each key has a record")
    if {*map(type, lists["keys"]), *map(type, lists["records"])} - {bytes}:
        raise InvalidEntryError("keys and records are bytes")
    for name in _PAIRS:
        lists[name] = [tuple(each) for each in lists[name]]
    if not all(map(_is_number_and_ending, moment_fields.get("aside", ()))):
        raise InvalidEntryError("segments that are set aside have a number and an ending")
    if [*map(type, fields.get("position", (0, 0)))] != [int, int]:
        raise InvalidEntryError("a journal position is a boot and a number of flushes")
    if "state" in moment_fields:
        try:
            SavedReplicas.from_row(moment_fields["state"][0])
        except LookupError, TypeError, ValueError:
            raise InvalidEntryError("the states of replicas are rows of four fields") from None
    return Moment(**moment_fields), Portion(**lists)


def _is_number_and_ending(row: object) -> bool:
    match row:
        case [int(), str(ending)]:
            return _ENDING.fullmatch(ending) is not None
    return False


def packed_fields(fields: Mapping[str, Any]) -> bytes:
    """Return the content of a frame with these fields."""
    content: bytes = msgpack.packb(fields)
    return content


def fields_of(content: bytes) -> dict[str, Any]:
    """Read the fields of a frame.

    Raises:
        InvalidEntryError: it is something else.
    """
    try:
        fields = msgpack.unpackb(content)
    except ValueError as error:
        raise InvalidEntryError(f"not valid msgpack: {error}") from None
    if type(fields) is not dict:
        raise InvalidEntryError("a frame contains named fields")
    return fields
