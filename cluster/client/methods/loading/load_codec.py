"""Encodes the values of loaders, but only those that later callers would read unchanged."""

from typing import Any

from cluster.client.methods.loading.differences import difference
from cluster.client.values import ValueCodec, record_of
from cluster.errors import InvalidValue


class CopyDiffers(Exception):
    """A value can be encoded, but would be read as another one. The message shows neither."""


class UnexpectedType(InvalidValue):
    """A stored value does not have the declared type, so it may be used only with a type note."""


def check_copy(value: Any, copy: Any) -> None:
    """Raise `CopyDiffers` unless a copy is the same as a value, also in type."""
    if why := difference(value, copy):
        raise CopyDiffers(why)


class LoadCodec:
    """Stores loaded values as `set` does. Cached functions have a subclass that stores more."""

    def encode(self, values: ValueCodec, value: Any, _bytes_max: float, /) -> bytes:
        """Encode a value as a body. A subclass may give up at the nodes' limit for values.

        Raises:
            InvalidValue: the value cannot be encoded.
            CopyDiffers: it would come back changed.
        """
        body = values.encode(value)
        check_copy(value, values.decode(record_of(body)))
        return body

    def decode(self, values: ValueCodec, record: bytes) -> Any:
        """Decode the value of a record, or raise `InvalidValue`."""
        return values.decode(record)

    def accepts(self, _value: Any, /) -> bool:
        """Whether a plain value may stand for a result of the loader."""
        return True

    def type_note(self, _body: bytes, /) -> bytes:
        """Return the note that other processes need to use a body; empty if they need none."""
        return b""

    def accepts_note(self, _note: bytes, _record: bytes, /) -> bool:
        """Whether a note belongs to a record. If so, `decode` accepts that record from now on."""
        return False
