"""Stores a loaded value only if its key was neither written nor deleted since the miss.

A stale or unreadable value is replaced only if its stamp is unchanged. An absent key has no stamp,
so it is claimed first (`core.storage.claims`).
"""

from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Final

import attrs

from cluster.client.methods.retry_pauses import PAUSE_FIRST_S
from cluster.client.values import Key, has_stamp
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.claims import token_of
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import absent, has_value, stamp_of
from cluster.errors import ClusterError

if TYPE_CHECKING:
    from cluster.client.methods.calls import Calls

_ENDED_CLAIM: Final = absent(bytes(STAMP_BYTES))
"""A placeholder claim for a key that is written constantly. Storing under it always fails."""

CLAIM_ATTEMPTS: Final = 5
"""The maximum number of attempts to claim a key that has only just been written."""

ABANDON_WAIT_S: Final = 0.25
"""Seconds that a caller with no value to store waits for its claim to be deleted."""


@attrs.frozen
class Miss:
    """The state of a key just before its loader is called.

    Attributes:
        record: the key's value or claim.
        has_claimed: whether this caller created the claim, which others may share.
        seen_at: when the answer arrived, on the client's clock.
        latency_s: the request's latency, which also estimates that of a lease or a store.
    """

    _calls: "Calls"
    _key: Key
    record: bytes
    has_claimed: bool = False
    seen_at: float = -inf
    latency_s: float = 0.0

    async def store(
        self, body: bytes, ttl_s: float | None, timeout_s: float | None = None, purpose: int = 0
    ) -> bool:
        """Store a value if the key is still in this state, and return whether it was stored.

        After a timeout or cancellation, a paused node may still store the value later, and its TTL
        would start only then. To prevent that, the claim is deleted, even if another caller made
        it.
        """
        try:
            stamp, _ = await self._calls._decide(
                self._key, AtomicKind.REPLACE, body=body, condition=self._condition, ttl=ttl_s,
                timeout=timeout_s, purpose=purpose,
            )  # fmt: skip
        except BaseException as error:
            is_refused = isinstance(error, ClusterError) and error.executed is False
            if not has_value(self.record) and ttl_s is not None and not is_refused:
                await self._calls._driver.finish(self._delete, ABANDON_WAIT_S)
            raise
        return bool(stamp)

    async def abandon(self, *, deletes_old: bool = False) -> None:
        """Delete this caller's claim, and optionally the old value, without storing a value."""
        if self.has_claimed or (deletes_old and has_value(self.record)):
            await self._delete()

    async def _delete(self) -> None:
        with suppress(ClusterError):  # the next caller reuses the claim, or it expires
            await self._calls._decide(
                self._key, AtomicKind.DELETE, condition=self._condition, timeout=ABANDON_WAIT_S
            )

    @property
    def _condition(self) -> bytes:
        return has_stamp(stamp_of(self.record) if has_value(self.record) else token_of(self.record))


async def begin_miss(calls: "Calls", key: Key, timeout_s: float | None = None) -> Miss:
    """Read a key, and claim it if it is absent."""
    for _ in range(CLAIM_ATTEMPTS):
        asked_at = calls._driver.now()
        stamp, record = await calls._decide(key, AtomicKind.CLAIM, timeout=timeout_s)
        if record is not None:
            now = calls._driver.now()
            return Miss(calls, key, record, bool(stamp), now, now - asked_at)
        await calls._driver.sleep(PAUSE_FIRST_S)
    return Miss(calls, key, _ENDED_CLAIM)
