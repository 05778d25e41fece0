"""Encodes loader results, but only those that later callers would read back unchanged."""

from typing import Any

from cluster.client.methods.loading.differences import difference
from cluster.client.values import ValueCodec, record_of
from cluster.errors import InvalidValue


class CopyDiffers(Exception):
    """A value can be encoded, but would be read back differently. The message reveals no data."""


class UnexpectedType(InvalidValue):
    """A stored value does not have the declared type, so it may be used only with a type note."""


def check_copy(value: Any, copy: Any) -> None:
    """Raise `CopyDiffers` unless the copy has the same value and type as the original."""
    if why := difference(value, copy):
        raise CopyDiffers(why)


class LoadCodec:
    """Stores loaded values as `set` does. Cached functions have a subclass that stores more."""

    def encode(self, values: ValueCodec, value: Any, _bytes_max: float, /) -> bytes:
        """Encode a value as a body. A subclass may stop early at the nodes' size limit.

        Raises:
            InvalidValue: the value cannot be encoded.
            CopyDiffers: it would be read back differently.
        """
        body = values.encode(value)
        check_copy(value, values.decode(record_of(body)))
        return body

    def decode(self, values: ValueCodec, record: bytes) -> Any:
        """Decode the value of a record, or raise `InvalidValue`."""
        return values.decode(record)

    def accepts(self, _value: Any, /) -> bool:
        """Return whether an already decoded plain value is acceptable as the loader's result."""
        return True

    def type_note(self, _body: bytes, /) -> bytes:
        """Return the type note that other processes need to use a body, or b"" if none."""
        return b""

    def accepts_note(self, _note: bytes, _record: bytes, /) -> bool:
        """Return whether a note matches a record. If so, `decode` accepts it from now on."""
        return False
