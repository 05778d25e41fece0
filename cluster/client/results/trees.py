"""The stored format of a result that is more than a plain value.

    {["cached result"]: [names, tree]}

As in `typed_values`, the key of this map is a list. So earlier releases, and all methods but a
cached function, refuse the value and cannot take it for another one.

`names` has the name of each `Form` in the result, and `tree` is the result in msgpack, as bytes.
None, numbers, texts, bytes and dicts stand for themselves in it. Every other object is a list: the
position of its form in `names`, and then its parts. A name only selects one of the forms that the
reader already has. Nothing is imported or looked up in a module.

This is stored data. A later release with other forms has to give them other names.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import msgpack

from cluster.client.results.forms import Form, form_of_value
from cluster.client.typed_values import CACHED_RESULT
from cluster.client.values import AMOUNT_LIMIT, check_lengths, type_name
from cluster.core.storage import record as rec
from cluster.errors import InvalidValue

_HEAD: Final = b"\x81" + msgpack.packb([CACHED_RESULT])
_LEAVES: Final = frozenset((type(None), bool, float, str, bytes))


def is_tree(record: bytes) -> bool:
    """Whether the value of a record has this format."""
    flags = record[rec.FLAGS_AT]
    is_packed = flags & rec.ENCODING_MASK == rec.MSGPACK
    return is_packed and record.startswith(_HEAD, rec.VALUE_AT[flags])


def encode_tree(result: Any) -> tuple[bytes, list[Form]]:
    """Return the body of a result, and the forms that are needed to read it.

    Raises:
        InvalidValue: a part of the result has no form, or contains itself.
    """
    writer = _TreeWriter()
    tree = msgpack.packb(writer.tree_of(result))
    names = [form.name for form in writer.forms]
    return bytes((rec.MSGPACK,)) + _HEAD + msgpack.packb([names, tree]), writer.forms


def decode_tree(record: bytes, form_named: Callable[[str], Form]) -> Any:
    """Build the result in a record. Data that is malformed may raise any exception."""
    content = rec.value_of(record).removeprefix(_HEAD)
    check_lengths(content)
    names, tree = msgpack.unpackb(content)
    builders = [form_named(name).build for name in names]

    def build(items: list[Any]) -> Any:
        return builders[items[0]](items[1:])

    check_lengths(tree)
    return msgpack.unpackb(tree, list_hook=build, strict_map_key=False)


class _ObjectKey(tuple[Any, ...]):
    """The tree of an object that is the key of a dict. It can be hashed even if it holds a dict."""

    __slots__ = ()
    __hash__ = object.__hash__


class _TreeWriter:
    """Takes one result apart.

    Attributes:
        forms: those of the objects so far, in the order of their positions.
    """

    def __init__(self) -> None:
        self.forms: Final = list[Form]()
        self._positions: Final = dict[type, int]()
        self._above: Final = dict[int, Any]()
        """The objects that are being taken apart, by id, the outermost first."""

    def tree_of(self, value: Any) -> Any:
        """Return what msgpack stores for a value."""
        kind = type(value)
        if kind in _LEAVES or (kind is int and -AMOUNT_LIMIT <= value < AMOUNT_LIMIT):
            return value
        if id(value) in self._above:
            raise InvalidValue(
                f"a value of type {type_name(value)} contains itself: leave out the reference back"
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
    if hasattr(kind, "get_secret_value"):
        return "every client could read the secret. Leave it out of the result"
    if hasattr(kind, "_asdict"):  # a row of SQLAlchemy, which also knows the columns of its query
        return "return tuple(row), row._asdict(), or a named tuple of your own"
    if kind.__module__.startswith("sqlalchemy.orm"):  # the state of a mapped dataclass or model
        return "copy its columns into a dataclass or model that is not mapped to a table"
    if issubclass(kind, Mapping):
        return "return dict(value)"
    return (
        "return plain values, tuples, enumerations, dataclasses, attrs classes or pydantic "
        "models, or give `connect` a serializer"
    )
