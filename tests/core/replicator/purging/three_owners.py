"""The tables and purges of three owners of one key. Comparisons repair nothing."""

import itertools

from cluster.core.anti_entropy.differences import PurgeAges, compare_pairs
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.storage import record as r
from cluster.core.storage.promises import Promises
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of, partition_of
from tests.core.anti_entropy.digests import fold
from tests.core.replicator.replication.coordination import START_MS, view_of

TTL_MS = 3_600_000
OFFSET_MS = 500
NAMES = ("n1", "n2", "n3")
KEY = b"key"
VIEW = view_of(3)
PARTITION = partition_of(KEY, VIEW.shift)
LEAF = RecordTable(256).digests.leaf_of(hash_of(KEY))


class Owner:
    def __init__(self, name, boot, is_current):
        self.name = name
        self.boot = boot
        self.table = RecordTable(256)
        self.promises = Promises(self.table)
        self.purge = TombstoneGc(
            name,
            self.table,
            self.promises,
            tombstone_ttl_ms=TTL_MS,
            offset_ms=OFFSET_MS,
            is_current=is_current,
        )
        self.purge.set_view(VIEW)

    def look(self, wall_ms):
        fold(self.table)
        self.purge.note_new_markers(wall_ms)

    def versions(self):
        record = self.table.get(KEY)
        return [(hash_of(KEY), r.version(record))] if record else []


class ThreeOwners:
    def __init__(self):
        self.wall_ms = START_MS
        self.owners = {}
        for name in NAMES:
            self.start(name)

    def start(self, name):
        """Start a new boot of an owner, with an empty table."""
        self.owners[name] = Owner(name, self.wall_ms << 16, self._is_current)

    def _is_current(self, name, boot):
        return self.owners[name].boot == boot

    def held(self):
        return [self.owners[name].table.get(KEY) for name in NAMES]

    def bring(self, name, record, origin):
        """Deliver a record, and return whether the owner acknowledges it."""
        owner = self.owners[name]
        refused = owner.promises.apply([KEY], [record], origin)
        owner.look(self.wall_ms)
        return not refused

    def compare(self, after_ms):
        """Let time pass, and then compare each owner with each other one."""
        self.wall_ms += after_ms
        now_ms = self.wall_ms
        ages = PurgeAges(TTL_MS, OFFSET_MS)
        for owner, peer in itertools.permutations(self.owners.values(), 2):
            apart, is_lacking = compare_pairs(LEAF, owner.versions(), peer.versions(), ages, now_ms)
            differed = [LEAF] if apart else []
            lacking = [LEAF] if is_lacking else []
            owner.look(now_ms)
            owner.purge.compared(
                peer.name, now_ms, [PARTITION], differed, now_ms, peer.boot, lacking
            )

    def work(self, *names):
        """Let these owners, or all, purge what their comparisons allow."""
        self.wall_ms += 1
        for name in names or NAMES:
            owner = self.owners[name]
            owner.table.expire(self.wall_ms, 1000)
            owner.look(self.wall_ms)
            while owner.purge.work(self.wall_ms, 1):
                pass
