"""The options of a client's near cache."""

from math import inf
from typing import TYPE_CHECKING, Any, Final, Self

import attrs

from cluster.client.values import optional_seconds, plain_number, seconds_of
from cluster.errors import InvalidValue

if TYPE_CHECKING:
    from cluster.client.near.shared_table import TableMemory

AGE_S: Final = 0.1
AGE_S_MIN: Final = 0.01
LEASE_S: Final = 1.0
LEASE_S_MAX: Final = 86_400.0
"""The maximum lease, which is one day."""
ENTRIES: Final = 10_000
BYTES: Final = 32 * 1024 * 1024
ABSENT_SHARE: Final = 5
"""By default, a private cache keeps a key's absence for the lease divided by this."""


@attrs.frozen
class Near:
    """Options for the near cache, which serves reads from local memory; see `connect`.

    Attributes:
        lease: seconds for which a value may be served, counted from when it was requested.
        entries: maximum number of cached keys.
        bytes: memory limit for values, keys and the index. The least recently used entries are
            evicted first.
        absent: seconds for which a key's absence is cached. The default is a fifth of the lease,
            and 0 disables this.
        follow: whether nodes send invalidations when other clients change keys, so that most
            changes are visible at once. No guarantee depends on them.
        shared: True or a name selects a cache shared by this host's processes. Its entries last as
            long as the nodes confirm them, so `lease`, `entries` and `follow` cannot be set,
            `absent` is unlimited by default, and `bytes` is the file size. Simulated clients pass
            their shared memory.
        age: with `shared`, the maximum number of seconds for which a read can miss a write that
            bypassed this cache.

    Raises:
        InvalidValue: an argument is invalid.
    """

    lease: float = attrs.field(default=LEASE_S, converter=seconds_of)
    entries: int = attrs.field(default=ENTRIES, converter=plain_number)
    bytes: int = attrs.field(default=BYTES, converter=plain_number)
    absent: float | None = attrs.field(default=None, converter=optional_seconds)
    follow: bool = True
    shared: "bool | str | TableMemory" = attrs.field(default=False, kw_only=True)
    age: float = attrs.field(default=AGE_S, converter=seconds_of, kw_only=True)

    def __attrs_post_init__(self) -> None:
        if not _is_number(self.lease) or not 0 < self.lease <= LEASE_S_MAX:
            raise InvalidValue(
                "near: the lease must be a positive number of seconds, at most one day, not "
                f"{self.lease!r:.80}"
            )
        if self.absent is not None and not (
            _is_number(self.absent) and 0 <= self.absent <= (inf if self.shared else self.lease)
        ):
            raise InvalidValue(
                "near: absent must be a number of seconds between 0 and the lease, not "
                f"{self.absent!r:.80}"
            )
        for name, given in (("entries", self.entries), ("bytes", self.bytes)):
            if type(given) is not int or given < 1:
                raise InvalidValue(f"near: {name} must be an integer above 0, not {given!r:.80}")
        self._check_sharing()

    def _check_sharing(self) -> None:
        shared = self.shared
        if shared == "" or not (isinstance(shared, bool | str) or hasattr(shared, "buffer")):
            raise InvalidValue(f"near: shared is True, False or a name, not {shared!r:.80}")
        if not _is_number(self.age) or not AGE_S_MIN <= self.age <= LEASE_S_MAX:
            raise InvalidValue(
                f"near: age is seconds from {AGE_S_MIN} up to a day, not {self.age!r:.80}"
            )
        if not shared and self.age != AGE_S:
            raise InvalidValue("near: age requires shared=True; otherwise set the lease")
        if shared and (self.lease, self.entries, self.follow) != (LEASE_S, ENTRIES, True):
            raise InvalidValue(
                "near: lease, entries and follow do not apply to a shared cache; set age and bytes"
            )

    @property
    def absent_s(self) -> float:
        """Seconds for which a private near cache may answer that a key is absent."""
        return self.lease / ABSENT_SHARE if self.absent is None else self.absent

    @classmethod
    def of(cls, given: Any) -> Self:
        """Convert the `near` argument of `connect` to options. A number is the lease in seconds.

        Raises:
            InvalidValue: the argument is neither a `Near` nor a valid lease.
        """
        if isinstance(given, cls):
            return given
        if _is_number(seconds_of(given)):
            return cls(lease=given)
        raise InvalidValue(f"near must be a Near(...) or a lease in seconds, not {given!r:.80}")


def _is_number(given: Any) -> bool:
    return type(given) in (int, float) and -inf < given < inf
