"""Subscribes a client with a near cache or watches to invalidations, and handles them.

To *follow* a partition is to ask a node for invalidations of all its keys. The frame that first
requests a key begins with the request to follow its partition, so no change can slip in between the
answer and the first invalidation. The node is nearly always an owner, and so sees all writes.

No operation waits for invalidations, and no guarantee depends on them. But if some may have been
missed (after a gap in their sequence numbers, a lost connection or a ring change), all entries in
the affected partitions are removed, and watches read their keys again.
"""

import threading
from collections.abc import Callable, Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary, WeakValueDictionary

import attrs

from cluster.client.machine.links import ClientLink
from cluster.core.messages.invalidations import CHANGE_BYTES, HASH_BYTES, Changed, Follow
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import BITS_PER_BYTE, bytes_for_bits, hash_of, partition_shift

if TYPE_CHECKING:  # short programs never compute the owners
    from cluster.core.ring.ring import RingView


IN_VAIN_MAX: Final = 1000
"""After this many invalidations of uncached keys from one node, idle partitions are unfollowed."""


@attrs.define(eq=False)
class _Followed:
    """The client's subscription at one node."""

    partitions: set[int] = attrs.field(factory=set)
    number: int = 0
    """The sequence number of the node's last `Changed` message."""
    in_vain: int = 0


@attrs.define(eq=False)
class WatchedKey:
    """The key of one watch, the event that wakes it, and the stamp of the last invalidation."""

    key: bytes
    event: Any = None
    stamp: bytes = b""


class Feed:
    """The client's subscriptions at all nodes.

    Args:
        on_changed: takes the payload of a `Changed`, and returns how many of its keys were cached.
        on_missed: called with partitions for which invalidations may be missing, and the number of
            partitions in the ring.
        held: takes the number of partitions in the ring, and returns those that have cached keys.
            None if there is no near cache, in which case only watched keys are followed.
    """

    def __init__(
        self,
        on_changed: Callable[[bytes], int] = lambda _: 0,
        on_missed: Callable[[set[int], int], None] = lambda *_: None,
        held: Callable[[int], set[int]] | None = None,
    ) -> None:
        self._on_changed = on_changed
        self._drop = on_missed
        self._held = held
        self._watches: Final = WeakKeyDictionary[WatchedKey, int]()
        """Maps each watch to the hash of its key."""
        self._latest: Final = WeakValueDictionary[int, WatchedKey]()
        """Maps each key hash to the watch that read the key last."""
        self._lock: Final = threading.RLock()  # any thread may begin a watch
        self._at: dict[ClientLink, _Followed] = {}
        self._followed: set[int] = set()
        """The partitions that are followed at any node."""
        self._ring_digest = 0
        self._partitions = 1

    @property
    def is_followed(self) -> bool:
        """Whether a partition is followed at any node."""
        return bool(self._at)

    def watch(self, watched: WatchedKey) -> None:
        """Wake a watch whenever its key may have changed, until it is garbage collected."""
        with self._lock:
            self._watches[watched] = hashed = hash_of(watched.key)
            self._latest[hashed] = watched

    def watches(self) -> list[tuple[WatchedKey, int]]:
        """Return the watches, with the hashes of their keys."""
        with self._lock:
            return list(self._watches.items())

    def asks(
        self, link: ClientLink, messages: Iterable[Any], ring: RingSpec | None
    ) -> Sequence[Follow]:
        """Return the requests to follow partitions that must be sent before these messages."""
        if ring is None:
            return ()
        self.moved(ring)
        shift = partition_shift(self._partitions)
        asked = {
            hashed >> shift
            for message in messages
            for hashed in map(hash_of, getattr(message, "keys", ()))
            if self._held or hashed in self._latest
        }
        new = asked - self._followed
        known = self._at.get(link)
        hears_too_much = known is not None and known.in_vain > IN_VAIN_MAX
        if not new and not hears_too_much:
            return ()
        if known is None:
            known = self._at[link] = _Followed()
        if hears_too_much:
            self._leave_idle_partitions(known, asked)
        known.partitions |= new
        self._followed |= new
        bits = bytearray(bytes_for_bits(self._partitions))
        for partition in known.partitions:
            byte, bit = divmod(partition, BITS_PER_BYTE)
            bits[byte] |= 1 << bit
        return (Follow(bytes(bits)),)

    def _leave_idle_partitions(self, known: _Followed, asked: set[int]) -> None:
        """Unfollow a node's partitions that have no requested, watched or cached keys."""
        known.in_vain = 0
        shift = partition_shift(self._partitions)
        watched = {hashed >> shift for _, hashed in self.watches()}
        idle = known.partitions - asked - watched
        if self._held:
            idle -= self._held(self._partitions)
        known.partitions -= idle
        self._followed -= idle
        self._on_missed(idle, self._partitions)  # the answer to a read may be in transit

    def met(self, nodes: AbstractSet[str], view: "RingView") -> None:
        """Unfollow partitions at non-owners once one of their owners is among the healthy `nodes`.

        The client follows non-owners at startup, when one connection serves all keys, and while it
        avoids the owners. A non-owner does not see a partition's writes. So the partition's entries
        are removed, and the next read follows it at an owner.
        """
        self.moved(view)
        for link, known in self._at.items():
            owned = {
                each
                for each in known.partitions
                if link.node_id not in (owners := view.rows[each]) and not nodes.isdisjoint(owners)
            }
            if owned:
                known.partitions -= owned
                self._followed -= owned
                self._on_missed(owned, self._partitions)

    def heard(self, link: ClientLink, message: Changed) -> None:
        """Handle invalidations from a node."""
        known = self._at.get(link)
        if known is None:
            return
        if message.number != known.number + 1:
            self._on_missed(known.partitions, self._partitions)
        known.number = message.number
        if message.number:
            told = len(message.changes) // CHANGE_BYTES
            known.in_vain += told - self._on_changed(message.changes)
            for watched, hashed in self.watches():
                if (at := message.changes.find(hashed.to_bytes(HASH_BYTES, "big"))) >= 0:
                    watched.stamp = message.changes[at + HASH_BYTES : at + CHANGE_BYTES]
                    watched.event.set()
        else:
            self._leave(link)

    def lost(self, link: ClientLink) -> None:
        """Handle the end of a connection."""
        known = self._at.get(link)
        if known is not None:
            self._on_missed(known.partitions, self._partitions)
            self._leave(link)

    def moved(self, ring: RingSpec) -> None:
        """Drop all subscriptions if the ring has changed, since partitions may have new owners."""
        if ring.digest != self._ring_digest:
            for link in list(self._at):
                self.lost(link)
            self._ring_digest, self._partitions = ring.digest, ring.virtual_nodes

    def _on_missed(self, partitions: set[int], count: int) -> None:
        self._drop(partitions, count)
        for watched, hashed in self.watches():
            if hashed >> partition_shift(count) in partitions:
                watched.event.set()

    def _leave(self, link: ClientLink) -> None:
        self._followed -= self._at.pop(link).partitions
