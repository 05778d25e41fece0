"""Detects models that cache their hash, which differs between processes.

Such a model is not stored as a result. A copy read in another process would equal the local models,
but would not be found in a set of them.
"""

import dataclasses
from collections.abc import Collection
from typing import Any, Final

import attrs

from cluster.client._interruption import is_of_signal_handler

ATTRS_HASH: Final = "_attrs_cached_hash"
"""The attribute in which attrs caches a hash. Keys and stored results omit its value."""
REMEMBERS_HASH: Final = (
    "caches its hash or a number used to compute it, which may differ from process to process: "
    "let `__hash__` compute it each time from the fields"
)

_PRIVATE: Final = "__pydantic_private__"


def remembers_hash(model: Any) -> bool:
    """Return whether a model's hash uses a stored number instead of one of its fields.

    The attributes that the hash uses are found by replacing them in a copy, which changes its hash
    or makes hashing fail.
    """
    kind: Any = type(model)
    if kind.__hash__ in (None, object.__hash__):
        return False
    given = _given_fields_of(kind)
    attributes = attributes_of(model)
    attributes |= attributes.pop(_PRIVATE, None) or {}
    derived = attributes.keys() - given - {ATTRS_HASH}
    numbers = [name for name in derived if _has_number(attributes[name])]
    if not numbers:
        return False
    own = _hash_without(model, ())
    if own is None or _hash_without(model, numbers) == own:
        return False
    return not given or any(_hash_without(model, [name]) == own for name in given)


def _given_fields_of(kind: Any) -> set[str]:
    """Return the names of the fields that a model's constructor accepts."""
    if attrs.has(kind):
        return {field.name for field in attrs.fields(kind) if field.init}
    if dataclasses.is_dataclass(kind):
        return {field.name for field in dataclasses.fields(kind) if field.init}
    return set(kind.model_fields if hasattr(kind, "model_fields") else kind.__fields__)


def _has_number(value: Any) -> bool:
    kind = type(value)
    if kind in (tuple, list, set, frozenset, dict):
        return any(map(_has_number, value.values() if kind is dict else value))
    return kind is int


def attributes_of(model: Any) -> dict[str, Any]:
    """Return the attributes of an object, including those in slots."""
    state: Any = object.__getstate__(model)
    in_dict, in_slots = state if type(state) is tuple else (state, {})
    return {**(in_dict or {}), **in_slots}


def _hash_without(model: Any, names: Collection[str]) -> int | None:
    """Return the hash of a copy with the named attributes replaced, or None if hashing fails."""

    def replaced(attributes: dict[str, Any]) -> dict[str, Any]:
        return {name: object() if name in names else held for name, held in attributes.items()}

    attributes = replaced(attributes_of(model))
    if attributes.get(_PRIVATE):
        attributes[_PRIVATE] = replaced(attributes[_PRIVATE])
    if ATTRS_HASH in attributes:
        attributes[ATTRS_HASH] = None
    in_dict = getattr(model, "__dict__", ())
    copy: Any = object.__new__(type(model))
    for name, held in attributes.items():
        if name in in_dict:
            vars(copy)[name] = held
        else:
            object.__setattr__(copy, name, held)
    try:
        return hash(copy)
    except Exception as error:  # the program's `__hash__` may raise anything for such a value
        if is_of_signal_handler(error):
            raise
        return None
