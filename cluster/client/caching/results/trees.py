"""The stored format for results that are not plain values.

    {["cached result"]: [annotation, names, tree]}

As in `typed_values`, the key of this map is a list. Earlier releases, and every reader other than a
cached function, therefore reject the value instead of misreading it.

`annotation` is the fingerprint of the function's return annotation, `names` lists each `Form` in
the result, and `tree` is the result as msgpack bytes. In the tree, None, numbers, strings, bytes
and dicts represent themselves. Every other object is a list: the index of its form in `names`,
followed by its parts. A name only selects a form that the reader already has. Nothing is imported,
and only sentinels are looked up in a module.

Because this format is stored, a later release that changes a form must give it a new name.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import attrs
import msgpack

from cluster.client.caching.results.forms import Form, form_of_value
from cluster.client.caching.results.shapes import is_model
from cluster.client.typed_values import CACHED_RESULT
from cluster.client.values import AMOUNT_LIMIT, check_lengths, type_name
from cluster.core.storage import record as rec
from cluster.errors import InvalidValue

_HEAD: Final = b"\x81" + msgpack.packb([CACHED_RESULT])  # 0x81: a map with one key
_LEAVES: Final = frozenset((type(None), bool, float, str, bytes))


def is_tree(record: bytes) -> bool:
    """Whether the value of a record has this format."""
    flags = record[rec.FLAGS_AT]
    is_packed = flags & rec.ENCODING_MASK == rec.MSGPACK
    return is_packed and record.startswith(_HEAD, rec.VALUE_AT[flags])


@attrs.frozen
class Tree:
    """A decomposed result.

    Attributes:
        forms: the forms of its objects.
        packed: the result in msgpack.
    """

    forms: list[Form]
    packed: bytes

    def build(self) -> Any:
        """Return a new copy of the result. Malformed data may raise any exception."""
        builders = [form.build for form in self.forms]

        def build_object(items: list[Any]) -> Any:
            return builders[items[0]](items[1:])

        check_lengths(self.packed)
        return msgpack.unpackb(self.packed, list_hook=build_object, strict_map_key=False)


def take_apart(result: Any, bytes_max: float) -> Tree:
    """Return the tree of a result.

    Raises:
        InvalidValue: part of the result has no form or contains itself, or the tree would exceed
            `bytes_max`.
        CopyDiffers: a time value in it would be read back differently.
    """
    writer = _TreeWriter(bytes_max)
    try:
        return Tree(writer.forms, msgpack.packb(writer.tree_of(result)))
    except RecursionError:
        raise InvalidValue("it is nested too deeply: return its objects in a list") from None


def encode_tree(tree: Tree, annotation: str) -> bytes:
    """Return the body of a result, given the fingerprint of its function's return annotation."""
    names = [form.name for form in tree.forms]
    return bytes((rec.MSGPACK,)) + _HEAD + msgpack.packb([annotation, names, tree.packed])


def decode_tree(record: bytes, annotation: str, form_named: Callable[[str], Form]) -> Tree:
    """Return the tree in a record. Malformed data may raise any exception.

    Raises:
        InvalidValue: it was stored under another annotation, or `form_named` lacks a form.
    """
    content = rec.value_of(record).removeprefix(_HEAD)
    check_lengths(content)
    stored_annotation, names, packed = msgpack.unpackb(content)
    forms = [form_named(name) for name in names]
    if stored_annotation != annotation:
        raise InvalidValue("a stored result was made under another return annotation")
    return Tree(forms, packed)


class _ObjectKey(tuple[Any, ...]):
    """The tree of an object used as a dict key. It is hashable even if it contains a dict."""

    __slots__ = ()
    __hash__ = object.__hash__


class _TreeWriter:
    """Decomposes one result, and stops as soon as it is too large.

    An object is decomposed each time it occurs, so a small result may have a huge tree.

    Attributes:
        forms: the forms used so far, in index order.
    """

    def __init__(self, bytes_max: float) -> None:
        self.forms: Final = list[Form]()
        self._bytes_max: Final = bytes_max
        self._bytes = 0
        """A lower bound for the msgpack size of the values so far."""
        self._positions: Final = dict[type, int]()
        self._above: Final = dict[int, Any]()
        """The objects currently being decomposed, by id, outermost first."""

    def tree_of(self, value: Any) -> Any:
        """Return what msgpack stores for a value."""
        kind = type(value)
        self._bytes += 1 + len(value) if kind is str or kind is bytes else 1
        if self._bytes > self._bytes_max:
            raise InvalidValue(f"it is too large: the nodes store at most {self._bytes_max} bytes")
        if kind in _LEAVES or (kind is int and -AMOUNT_LIMIT <= value < AMOUNT_LIMIT):
            return value
        if id(value) in self._above:
            raise InvalidValue(
                f"a value of type {type_name(value)} contains itself: remove the circular reference"
            )
        self._above[id(value)] = value
        tree = self._map_of(value) if kind is dict else self._branch_of(value)
        del self._above[id(value)]
        return tree

    def _map_of(self, mapping: dict[Any, Any]) -> dict[Any, Any]:
        return {self._key_of(key): self.tree_of(item) for key, item in mapping.items()}

    def _key_of(self, key: Any) -> Any:
        tree = self.tree_of(key)
        return _ObjectKey(tree) if type(tree) is tuple else tree

    def _branch_of(self, value: Any) -> tuple[Any, ...]:
        """Return the position of a value's form in `forms`, followed by the trees of its parts."""
        kind = type(value)
        if kind not in self._positions:
            form = form_of_value(value)
            if form is None:
                raise self._refusal(value)
            self._positions[kind] = len(self.forms)
            self.forms.append(form)
        position = self._positions[kind]
        parts = self.forms[position].parts_of(value)
        return (position, *map(self.tree_of, parts))

    def _refusal(self, value: Any) -> InvalidValue:
        """Return an error that names the type of a value, the class that holds it, and a remedy."""
        kinds = [type(each) for each in self._above.values() if each is not value]
        holders = [kind.__qualname__ for kind in kinds if kind.__module__ != "builtins"]
        place = f" in {holders[-1]}" if holders else ""
        return InvalidValue(
            f"a value of type {type_name(value)}{place} cannot be stored: {_remedy(type(value))}"
        )


def _remedy(kind: type) -> str:
    """Return advice for a result type that cannot be stored."""
    if hasattr(kind, "get_secret_value"):
        return "every client could read the secret. Leave it out of the result"
    if issubclass(kind, Awaitable):
        return "the function is async, so connect with the client of its event loop"
    if hasattr(kind, "_asdict"):  # a SQLAlchemy row, which also references its query's columns
        return "return tuple(row), row._asdict(), or a named tuple of your own"
    if kind.__module__.startswith("sqlalchemy.orm"):  # the state of a mapped dataclass or model
        return "copy its columns into a dataclass or model that is not mapped to a table"
    if is_model(kind):
        return "return a model without `__del__`, and without a base class like list or Exception"
    if issubclass(kind, Mapping):
        return "return dict(value)"
    return (
        "return plain values, tuples, enumerations, dataclasses, attrs classes or pydantic "
        "models, or give `connect` a serializer"
    )
