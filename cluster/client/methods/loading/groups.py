"""Invalidation groups: deleting one key invalidates values whose keys the deleter cannot know.

A group key holds a random token. **A member's value is used only if the member's key was deleted
after the current token was created.** That delete also stops earlier loaders from storing
(`misses`). So once the group key is deleted, evicted or expired, no older member value is used
again. A new claim counts as a delete, since it proves that the key had neither a value nor a
loader.

For example, a caller of `price(7.0)` finds no group key. It claims that key, deletes `price(7.0)`,
and stores a token that names this first member. A caller of `price(Decimal(7))` finds that token.
It deletes its own key, and records that under a membership key derived from the token. Then
`price.invalidate(7)` deletes the group key, and the next callers start over with a new token.

Tokens and memberships are loaded like any other value, so concurrent callers delete a key only
once, and both are refreshed in the background while in use. Both also hold the stamp of the delete,
since a power cut may lose the delete but keep them. An older value resets the group.
"""

from collections.abc import Awaitable, Callable
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client.entry import Consistency
from cluster.client.methods.loading.load_codec import LoadCodec
from cluster.client.methods.loading.load_request import Loading
from cluster.client.methods.loading.misses import Miss, begin_miss
from cluster.client.methods.loading.stored_values import StoredValue, StoredValues
from cluster.client.near.outcomes import MISSED
from cluster.client.values import TTL_S_MAX, ValueCodec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import stamp_of

if TYPE_CHECKING:
    from cluster.client.methods.data import DataCache

MEMBERS_REMEMBERED: Final = 10_000
"""The number of memberships that a client remembers. Reading those keys takes one round trip."""
LOAD_MARGIN_S: Final = 300.0
"""A token outlives a member's `ttl` by at least this much, since the member is stored later."""

_TOKEN_BYTES: Final = 12


class _RawCodec(LoadCodec):
    """Skips decoding for a value that will not be used."""

    def decode(self, _values: ValueCodec, record: bytes) -> bytes:
        return record


_RAW: Final = _RawCodec()


class Groups:
    """The group memberships of one client's keys.

    Args:
        calls: deletes keys.
        stored: reads values.
        load: returns the value of a request, loaded if necessary.
    """

    def __init__(
        self, calls: "DataCache", stored: StoredValues, load: Callable[[Loading], Awaitable[Any]]
    ) -> None:
        self._calls: Final = calls
        self._stored: Final = stored
        self._load: Final = load
        self._joined: Final = dict[bytes, tuple[bytes, bytes]]()
        """Maps each member to the token under which it joined and the stamp of its delete."""
        self.claims: Final = dict[bytes, Miss]()
        """Claims made while joining, kept until the members' loads use them."""

    async def read_nearby(self, member: Loading) -> Any:
        """Return a member's fresh value from the near cache, or `MISSED`.

        A shared cache also holds other clients' memberships. Its entries differ in age, so the
        value may be the one that was deleted when the member joined. The stamp check detects that.
        """
        near = self._calls._near
        known, joined_at = self._joined.get(member.encoded, (None, b""))
        if near is None or not (known or near.is_shared):
            return MISSED
        token = await self._stored.read_nearby(self._request(member))
        if token is MISSED or not (token == known or near.is_shared):
            return MISSED
        if token != known:
            membership = token
            if suffix := _membership_suffix(token, member):
                membership = await self._stored.read_nearby(self._request(member, suffix))
            if membership is MISSED:
                return MISSED
            joined_at = self._remember(member, token, membership)
        return await self._stored.read_nearby(member, joined_at)

    async def read(self, member: Loading) -> tuple[Loading, StoredValue | None]:
        """Join the group if necessary, and read the member's value. May raise `ClusterError`.

        The result also includes the request to use for further reads.
        """
        # The two reads may run in any order, so the value is usable only if the member joined
        # before they started. Otherwise the read merely predicts whether there will be a miss.
        known, joined_at = self._joined.get(member.encoded, (None, b""))
        first = attrs.evolve(member, joined_at=joined_at, codec=member.codec if known else _RAW)
        current, found = await self._stored.read_together(self._request(member), first)
        if current is None or not current.is_fresh:
            group = self._request(member, has_value=found is not None)
            token = await self._load(attrs.evolve(group, expects_miss=current is None))
        elif (token := current.value) == known and found and found.is_fresh:
            return first, found
        membership = token
        if suffix := _membership_suffix(token, member):
            request = self._request(member, suffix, has_value=found is not None)
            is_new = token != known and (known is not None or found is None)
            membership = await self._load(attrs.evolve(request, expects_miss=is_new))
        member = attrs.evolve(member, joined_at=membership[:STAMP_BYTES])
        is_claimed = member.encoded in self.claims
        (found,) = [None] if is_claimed else await self._stored.read_together(member)
        self._remember(member, token, membership)
        return member, found

    def _remember(self, member: Loading, token: bytes, membership: bytes) -> bytes:
        """Record that a member has joined under a token, and return its join stamp."""
        if len(self._joined) >= MEMBERS_REMEMBERED:
            self._joined.clear()
        joined_at = membership[:STAMP_BYTES]
        self._joined[member.encoded] = token, joined_at
        return joined_at

    async def _claim(self, key: bytes) -> bytes | None:
        """Claim the key and return the stamp, or None if it has a value or another claim."""
        miss = await begin_miss(self._calls, key)
        if not miss.has_claimed or miss.record is None:
            return None
        if len(self.claims) >= MEMBERS_REMEMBERED:  # left by cancelled callers
            self.claims.clear()
        self.claims[key] = miss
        return stamp_of(miss.record)

    async def _delete(self, key: bytes) -> bytes:
        """Delete a member at LINEARIZABLE. It is a register, so QUORUM would waste a round trip."""
        self.claims.pop(key, None)
        return bytes(await self._calls.delete(key, consistency=Consistency.LINEARIZABLE))

    def _request(self, member: Loading, suffix: str = "", *, has_value: bool = True) -> Loading:
        """Return the load request for the group key or, given a suffix, for a membership key."""
        calls, key = self._calls, f"{member.group}{suffix}"

        def token_after(stamp: bytes) -> bytes:
            return stamp + calls._driver.rng.randbytes(_TOKEN_BYTES) + _digest(member.encoded)

        async def join() -> bytes:
            stamp = None if has_value else await self._claim(member.encoded)
            if stamp is None:
                stamp = await self._delete(member.encoded)
                await self._claim(member.encoded)
            return token_after(stamp)

        async def prolong() -> Any:
            record = await calls._read_value(key, None)
            if record is None:
                return token_after(await self._delete(member.encoded))
            return calls._values.decode(record)

        vars(join)["__wrapped__"] = member.loader  # see `Loading.name`
        fresh_s = member.stored_s
        if fresh_s is not None:
            fresh_s = min(fresh_s + max(LOAD_MARGIN_S, member.renewed_s), TTL_S_MAX / 2)
        return Loading(
            key,
            join,
            fresh_s,
            stale_s=fresh_s or 0.0,
            timeout_s=member.timeout_s,
            refresh_wait_s=0.0,
            refresher=prolong,
            needs_cluster=True,
        )


def _membership_suffix(token: bytes, member: Loading) -> str:
    """Return the suffix of the membership key, or "" if the token itself names the member."""
    is_first = token.endswith(_digest(member.encoded))
    return "" if is_first else ":" + _digest(token + member.encoded).hex()


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=_TOKEN_BYTES).digest()
