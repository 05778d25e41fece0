"""Decodes any msgpack value for display, including the results of cached functions.

An object becomes `{"module.Class": fields}`. Its class is neither imported nor called, so fields
that are stored by position (slots, named tuples) have no names. The format is described in
`caching.results.trees`.
"""

from collections.abc import Iterable
from typing import Any, Final

import msgpack

from cluster.client.typed_values import CACHED_RESULT, typed, unpacked
from cluster.client.values import check_lengths
from cluster.errors import InvalidValue

_SEQUENCES: Final = ("list", "tuple", "set", "frozenset")


def displayed_value(data: bytes) -> Any:
    """Decode a value that is stored as msgpack.

    Raises:
        InvalidValue: the data is malformed.
    """
    try:
        check_lengths(data)
        return unpacked(data, _typed_or_result)
    except (ValueError, TypeError, LookupError, RecursionError, msgpack.UnpackException) as error:
        raise InvalidValue(f"a stored value cannot be decoded: {error!r:.200}") from error


def _typed_or_result(name: str, content: Any) -> Any:
    if name != CACHED_RESULT:
        return typed(name, content)
    _, forms, tree = content
    check_lengths(tree)
    return msgpack.unpackb(
        tree,
        list_hook=lambda items: _object(str(forms[items[0]]), items[1:]),
        object_pairs_hook=_mapping,
        strict_map_key=False,
    )


def _object(form: str, parts: list[Any]) -> Any:
    name, _, _ = form.partition("#")  # without the fingerprint of the class
    if name in _SEQUENCES:
        return parts
    match parts:
        case [dict(named), dict(slots)] if all(type(x) is int and x not in named for x in slots):
            return {name: named | slots}
        case [only]:
            return {name: only}
    return {name: parts}


def _mapping(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, Any]:
    """Build a dict, converting keys that were objects to strings."""
    return {str(key) if isinstance(key, list | dict) else key: value for key, value in pairs}
