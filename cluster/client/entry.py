"""Stamps and entries, which the client returns to its callers.

A `Stamp` is the 16-byte version that orders a record's writes. Its string form can be printed,
compared, stored and parsed. An `Entry` is the result of one read: the value and its metadata.

Values are encoded and decoded in `values`.
"""

from typing import Any, Final, Self

import attrs

from cluster.core.storage.clock import STAMP_BYTES, boot_of, hlc_of, wall_ms_of
from cluster.core.types import COUNTER_BITS
from cluster.core.values import Consistency
from cluster.errors import InvalidValue

__all__ = ["Consistency", "Entry", "Stamp"]

_HALF: Final = STAMP_BYTES // 2
_HALF_DIGITS: Final = 2 * _HALF
_TEXT_CHARS: Final = 2 * _HALF_DIGITS + 1


class Stamp(bytes):
    """A record's 16-byte version. The write with the higher stamp wins.

    As a string it is `<clock>-<boot>`, with 16 hexadecimal digits each. These strings sort in the
    same order as the stamps.
    """

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a stamp from its string form.

        Raises:
            InvalidValue: the string is not a stamp.
        """
        clock, dash, boot = text.partition("-")
        if len(text) != _TEXT_CHARS or len(clock) != _HALF_DIGITS or not dash:
            raise InvalidValue(
                f"a stamp looks like 0193a5b2f1c00000-0193a5b2f1c0d4e5, not {text!r}"
            )
        try:
            stamp = cls(bytes.fromhex(clock) + bytes.fromhex(boot))
        except ValueError:
            raise InvalidValue(f"a stamp must be hexadecimal, not {text!r}") from None
        if len(stamp) != STAMP_BYTES:  # fromhex skips whitespace
            raise InvalidValue(f"a stamp must be hexadecimal, not {text!r}")
        return stamp

    @property
    def wall_ms(self) -> int:
        """When the record was stamped, in milliseconds since the epoch by that node's clock.

        For an atomic operation, this can be up to 10 s before the write.
        """
        return wall_ms_of(self)

    @property
    def counter(self) -> int:
        """Position among the stamps of the same millisecond and boot."""
        return hlc_of(self) & ((1 << COUNTER_BITS) - 1)

    @property
    def boot(self) -> int:
        """The boot id of the node that stamped the record."""
        return boot_of(self)

    def __str__(self) -> str:
        return f"{self[:_HALF].hex()}-{self[_HALF:].hex()}"

    def __repr__(self) -> str:
        return f"Stamp.parse({str(self)!r})"


@attrs.frozen
class Entry:
    """The result of reading a key.

    Attributes:
        value: the decoded value.
        stamp: the record's version.
        expires_at: the expiry in seconds since the epoch, or None.
        level: the consistency level of the read.
        asked: how many replicas were asked, by a coordinator or by this client.
        answered: how many of them had answered when the outcome was known.
        epoch: the ring epoch used to choose the replicas.
    """

    value: Any
    stamp: Stamp
    expires_at: float | None
    level: Consistency
    asked: int
    answered: int
    epoch: int
