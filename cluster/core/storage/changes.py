"""Collects which keys have changed, for clients that keep answers in a near cache.

A client follows partitions, not keys. For each client this module knows a set of partitions and the
number of its last message, however many keys the client caches. While no client follows anything,
no change is noted.

An invalidation is the hash of the key and the stamp of its record, 24 bytes. Of a key that changes
often, only the last one is sent. The messages to a client are numbered without gaps. If changes had
to be left out because there were too many, one number is skipped, which tells the client.

Nothing is guaranteed here: an owner that missed a write reports nothing, and an invalidation may
arrive late or not at all. Clients expire their cached answers themselves.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Generic, TypeVar

import attrs

from cluster.core.messages.invalidations import HASH_BYTES
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import FLAGS_AT, KEPT, value_stamp_of
from cluster.core.types import BITS_PER_BYTE, bytes_for_bits, hash_of, partition_shift

WAITING_MAX: Final = 2000
"""Most changes that wait to be sent. Beyond that, clients are told that they have missed some."""

W = TypeVar("W")


@attrs.define(eq=False)
class _Follower:
    partitions: bytes
    """One bit for each partition."""
    number: int = 0
    """The number of the last message."""


class KeyChanges(Generic[W]):
    """The changes that wait to be sent, and the clients that follow them; `W` identifies a client.

    Args:
        partitions: number of partitions of the ring.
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
        """Stamps of the changed records, by partition and hash of the key."""
        self._room = WAITING_MAX

    def __len__(self) -> int:
        """Number of clients that follow any partition."""
        return len(self._followers)

    def __contains__(self, who: object) -> bool:
        """Whether a client follows any partition."""
        return who in self._followers

    def follow(self, who: W, partitions: bytes) -> None:
        """Set the partitions that a client follows from now on.

        Args:
            who: the client.
            partitions: one bit for each, the lowest of the first byte first. If no bit is set, the
                client leaves.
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
        """Forget a client that follows no partition any more."""
        if self._followers.pop(who, None) is not None:
            self._has_left = True

    def note(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Note the keys of merged records; a record that lost against a newer one does no harm."""
        followed, shift, waiting = self._followed, self._shift, self._waiting
        for key, hashed, record in zip(keys, map(hash_of, keys), records, strict=True):
            partition = hashed >> shift
            if not _has(followed, partition) or self._room <= 0 or key.startswith(PREFIX):
                continue
            # Clients know a value by the stamp that it was written with.
            is_kept = record[FLAGS_AT] & KEPT
            stamp = value_stamp_of(record) if is_kept else record[:STAMP_BYTES]
            changed = waiting.setdefault(partition, {})
            if hashed not in changed:
                self._room -= 1
            if stamp > changed.get(hashed, b""):
                changed[hashed] = stamp

    def take(self) -> Iterator[tuple[W, int, bytes]]:
        """Yield the messages that are due: the client, the message number, and the changes.

        The caller need not consume all at once. A client that leaves meanwhile gets no message.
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
        """Messages by set of partitions: clients that follow the same partitions get the same
        bytes."""
        for who, follower in list(self._followers.items()):
            if self._followers.get(who) is not follower:
                continue
            partitions = follower.partitions
            if partitions not in messages:
                messages[partitions] = b"".join(
                    packed[partition] for partition in packed if _has(partitions, partition)
                )
            if has_missed:  # a gap in the numbers tells the client that it has missed changes
                follower.number += 1
            if messages[partitions] or has_missed:
                follower.number += 1
                yield who, follower.number, messages[partitions]

    def _each(self) -> Iterator[bytes]:
        """The sets of partitions that clients follow, each set once."""
        yield from {follower.partitions for follower in self._followers.values()}


def _has(partitions: bytes, partition: int) -> int:
    """The bit of a partition in a bitmap."""
    byte, bit = divmod(partition, BITS_PER_BYTE)
    return partitions[byte] >> bit & 1


def _union(some: Iterable[bytes]) -> bytes:
    """The union of some sets of partitions, which all have the same size."""
    found = size = 0
    for each in some:
        found |= int.from_bytes(each, "little")
        size = len(each)
    return found.to_bytes(size, "little")


def _told(changed: dict[int, bytes]) -> bytes:
    """Pack the changes of a partition: the hash of each key, then its stamp."""
    return b"".join(hashed.to_bytes(HASH_BYTES, "big") + stamp for hashed, stamp in changed.items())
