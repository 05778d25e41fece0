"""Collects changed keys, to send invalidations to clients that have a near cache.

A client follows partitions, not keys. This module therefore stores only a partition bitmap and a
message number per client, however many keys the client caches. Nothing is recorded while no client
follows any partition.

An invalidation is 24 bytes: the key's hash and its record's stamp. If a key changes several times,
only the latest change is sent. Each client's messages are numbered consecutively. When there are
too many changes and some are dropped, one number is skipped so that the client can detect the loss.

Delivery is best effort: an owner that missed a write reports nothing, and an invalidation may
arrive late or not at all. Clients expire their cached values themselves.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from cluster.core.messages.invalidations import HASH_BYTES
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import FLAGS_AT, KEPT, value_stamp_of
from cluster.core.types import BITS_PER_BYTE, bytes_for_bits, hash_of, partition_shift

WAITING_MAX: Final = 2000
"""The maximum number of pending changes. Beyond it, clients are told that they missed some."""


@attrs.define(eq=False)
class _Follower:
    partitions: bytes
    """One bit for each partition."""
    number: int = 0
    """The number of the last message."""


class KeyChanges[W]:
    """The pending changes and the clients that follow them. `W` identifies a client.

    Args:
        partitions: the number of partitions in the ring.
    """

    def __init__(self, partitions: int) -> None:
        self._size: Final = bytes_for_bits(partitions)
        self._shift: Final = partition_shift(partitions)
        self._followers: dict[W, _Follower] = {}
        self._followed = bytes(self._size)
        """Partitions that any client follows, or has stopped following since the last `take`."""
        self._has_left = False
        """Whether a client has left, or has changed its partitions, since the last `take`."""
        self._waiting: dict[int, dict[int, bytes]] = {}
        """The stamps of the changed records, by partition and key hash."""
        self._room = WAITING_MAX

    def __len__(self) -> int:
        """Return the number of clients that follow any partition."""
        return len(self._followers)

    def __contains__(self, who: object) -> bool:
        """Whether a client follows any partition."""
        return who in self._followers

    def follow(self, who: W, partitions: bytes) -> None:
        """Replace the set of partitions that a client follows.

        Args:
            who: the client.
            partitions: a little-endian bitmap. If no bit is set, the client is removed.
        """
        partitions = partitions[: self._size].ljust(self._size, b"\0")
        if not any(partitions):
            self.leave(who)
            return
        known = self._followers.get(who)
        if known is None:
            self._followers[who] = _Follower(partitions)
        else:
            known.partitions = partitions
            self._has_left = True
        self._followed = _union((self._followed, partitions))

    def leave(self, who: W) -> None:
        """Remove a client's subscription, if it has one."""
        if self._followers.pop(who, None) is not None:
            self._has_left = True

    def note(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Record the keys of merged records. Including a record that lost the merge is harmless."""
        followed, shift, waiting = self._followed, self._shift, self._waiting
        for key, hashed, record in zip(keys, map(hash_of, keys), records, strict=True):
            partition = hashed >> shift
            if not _has(followed, partition) or self._room <= 0 or key.startswith(PREFIX):
                continue
            # Clients identify a value by the stamp that it was originally written with.
            is_kept = record[FLAGS_AT] & KEPT
            stamp = value_stamp_of(record) if is_kept else record[:STAMP_BYTES]
            changed = waiting.setdefault(partition, {})
            if hashed not in changed:
                self._room -= 1
            if stamp > changed.get(hashed, b""):
                changed[hashed] = stamp

    def take(self) -> Iterator[tuple[W, int, bytes]]:
        """Yield each pending message as the client, the message number and the changes.

        The caller may consume them gradually. A client that leaves meanwhile gets no message.
        """
        waiting, self._waiting = self._waiting, {}
        if self._has_left:
            self._has_left = False
            self._followed = _union([bytes(self._size), *self._each()])
        if not waiting:
            return
        has_missed = self._room <= 0
        self._room = WAITING_MAX
        packed = {partition: _told(changed) for partition, changed in waiting.items()}
        messages: dict[bytes, bytes] = {}
        """Messages by partition bitmap, shared by clients that follow the same partitions."""
        for who, follower in list(self._followers.items()):
            if self._followers.get(who) is not follower:
                continue
            partitions = follower.partitions
            if partitions not in messages:
                messages[partitions] = b"".join(
                    packed[partition] for partition in packed if _has(partitions, partition)
                )
            if has_missed:  # skip a number to tell the client that it missed changes
                follower.number += 1
            if messages[partitions] or has_missed:
                follower.number += 1
                yield who, follower.number, messages[partitions]

    def _each(self) -> Iterator[bytes]:
        """Yield each distinct partition bitmap that clients follow."""
        yield from {follower.partitions for follower in self._followers.values()}


def _has(partitions: bytes, partition: int) -> int:
    """Return a partition's bit in a bitmap."""
    byte, bit = divmod(partition, BITS_PER_BYTE)
    return partitions[byte] >> bit & 1


def _union(some: Iterable[bytes]) -> bytes:
    """Return the union of partition bitmaps that all have the same size."""
    found = size = 0
    for each in some:
        found |= int.from_bytes(each, "little")
        size = len(each)
    return found.to_bytes(size, "little")


def _told(changed: dict[int, bytes]) -> bytes:
    """Pack a partition's changes as pairs of key hash and stamp."""
    return b"".join(hashed.to_bytes(HASH_BYTES, "big") + stamp for hashed, stamp in changed.items())
