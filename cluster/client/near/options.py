"""The options of a client's near cache."""

from math import inf
from typing import Any, Final, Self

import attrs

from cluster.client.values import optional_seconds, plain_number, seconds_of
from cluster.errors import InvalidValue

LEASE_S: Final = 1.0
LEASE_S_MAX: Final = 86_400.0
"""Longest lease: a day."""
ENTRIES: Final = 10_000
BYTES: Final = 32 * 1024 * 1024
ABSENT_SHARE: Final = 5
"""An absent key is cached for the lease divided by this, unless `absent` is given."""


@attrs.frozen
class Near:
    """Options of the near cache, which serves reads from this process's memory; see `connect`.

    Attributes:
        lease: seconds for which a value may be served, counted from when it was requested from the
            nodes.
        entries: most keys in the near cache.
        bytes: most memory for values, keys and the index. The least recently used entries are
            removed first.
        absent: seconds for which the near cache may answer that a key is absent; None: a fifth of
            the lease; 0: absent keys are not cached.
        follow: whether nodes send invalidations when other clients change keys, so that most
            changes are visible at once. No guarantee depends on them.

    Raises:
        InvalidValue: an argument is not allowed.
    """

    lease: float = attrs.field(default=LEASE_S, converter=seconds_of)
    entries: int = attrs.field(default=ENTRIES, converter=plain_number)
    bytes: int = attrs.field(default=BYTES, converter=plain_number)
    absent: float | None = attrs.field(default=None, converter=optional_seconds)
    follow: bool = True

    def __attrs_post_init__(self) -> None:
        if not _is_number(self.lease) or not 0 < self.lease <= LEASE_S_MAX:
            raise InvalidValue(
                f"near: a lease is seconds above 0, up to a day, not {self.lease!r:.80}"
            )
        if self.absent is not None and not (
            _is_number(self.absent) and 0 <= self.absent <= self.lease
        ):
            raise InvalidValue(
                f"near: absent is seconds from 0 up to the lease, not {self.absent!r:.80}"
            )
        for name, given in (("entries", self.entries), ("bytes", self.bytes)):
            if type(given) is not int or given < 1:
                raise InvalidValue(f"near: {name} is an integer above 0, not {given!r:.80}")

    @property
    def absent_s(self) -> float:
        """Seconds for which the near cache may answer that a key is absent."""
        return self.lease / ABSENT_SHARE if self.absent is None else self.absent

    @classmethod
    def of(cls, given: Any) -> Self:
        """Turn the `near` argument of `connect` into options; a number is the lease in seconds.

        Raises:
            InvalidValue: the argument is neither a `Near` nor a number that is allowed as a lease.
        """
        if isinstance(given, cls):
            return given
        if _is_number(seconds_of(given)):
            return cls(lease=given)
        raise InvalidValue(f"near is a Near(...) or the seconds of its lease, not {given!r:.80}")


def _is_number(given: Any) -> bool:
    return type(given) in (int, float) and -inf < given < inf
