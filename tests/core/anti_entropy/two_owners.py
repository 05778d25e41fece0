"""Two owners that compare: tables as plain dicts, with digests computed again for every question.

The answers are computed in the slow and obvious way, as a reference for the fast one.
"""

from collections import Counter, defaultdict, deque

import xxhash

from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.anti_entropy.digest_queries import AskOwn, AskPeer, Geometry, MergeHere, PushThere
from cluster.core.anti_entropy.repair_session import RepairSession
from cluster.core.messages.digests import DigestReply, DigestRequest, RecordsReply
from cluster.core.storage.merkle import LEAVES
from cluster.core.storage.record import version
from cluster.core.types import hash_of, partition_shift

PARTITIONS = 256
SHIFT = partition_shift(PARTITIONS)
AGES = PurgeAges(tombstone_ms=4 * 3_600_000, offset_ms=500)
WALL_MS = 1_700_000_000_000


def leaf_of(key):
    return hash_of(key) >> (SHIFT - 8)


def sums_of(table, width):
    """Return the sum over each run of `width` leaves, by its number."""
    sums = Counter()
    for key, record in table.items():
        sums[leaf_of(key) // width] += xxhash.xxh3_64_intdigest(version(record), hash_of(key))
    return Counter({run: total % (1 << 64) for run, total in sums.items()})


def packed(numbers):
    return b"".join(number.to_bytes(8, "big") for number in numbers)


class Owner:
    """An owner's records and its answers; `few` is the most items or records in one answer."""

    def __init__(self, name, boot=7, few=1000, shared=tuple(range(PARTITIONS))):
        self.name, self.boot, self.few, self.shared = name, boot, few, list(shared)
        self.table = {}
        self.recovering = []
        self.hinted = []
        self.refused = 0
        self.asked = []

    def put(self, key, record):
        self.table[key] = max(record, self.table.get(key, b""))

    def answer(self, request):
        self.asked.append(request)
        if isinstance(request, DigestRequest):
            return self._digests(request)
        found = {hash_of(key): (key, record) for key, record in self.table.items()}
        wanted = request.key_hashes[: self.few]
        held = [found[each] for each in wanted if each in found]
        keys, records = [k for k, _ in held], [r for _, r in held]
        return RecordsReply(request.exchange_id, self.boot, len(wanted), keys, records)

    def _digests(self, request):
        level, items = request.level, request.items[: self.few]
        counts, pairs, sums = [], [], b""
        if level == 0:
            of_partitions = sums_of(self.table, LEAVES)
            roots = [of_partitions[each] for each in self.shared]
            own = sum(n for at, n in enumerate(roots) if at not in self.recovering) % (1 << 64)
            sums = b"" if own == request.root else packed(roots)
        elif level == 3:
            leaves = defaultdict(list)
            for key, record in self.table.items():
                leaves[leaf_of(key)].append((key, record))
            for item in items:
                held = leaves[item]
                counts.append(len(held))
                pairs += [(hash_of(k), version(r)) for k, r in held]
        else:
            of_runs = sums_of(self.table, LEAVES // 16**level)
            sums = packed(of_runs[item * 16 + n] for item in items for n in range(16))
        bitmap = bytearray((len(self.shared) + 7) // 8 if self.recovering else 0)
        for at in self.recovering:
            bitmap[at // 8] |= 1 << at % 8
        first = level == 0
        return DigestReply(
            request.exchange_id,
            self.boot,
            level,
            items,
            sums,
            counts,
            pairs,
            bytes(bitmap) if first else b"",
            self.hinted if first else [],
            self.refused,
        )


class Pair:
    """A repair session of one owner with another, and the messages between them."""

    def __init__(self, here, there, *, limits=None, first=(), lose=lambda _: False, at_ms=WALL_MS):
        self.here, self.there, self.lose = here, there, lose
        self.now = 100.0
        self.ids = 0
        self.session = RepairSession(
            there.name,
            there.boot,
            Geometry(here.shared, SHIFT),
            self.new_id,
            now=self.now,
            wall_ms=at_ms,
            ages=AGES,
            first=first,
            limits=limits,
        )
        self.peer_answers = 0

    def new_id(self):
        self.ids += 1
        return self.ids

    def run(self, meanwhile=lambda: None):
        """Run the session to its end; `meanwhile` is called whenever time passes."""
        todo = deque(self.session.start())
        while not self.session.has_ended:
            while todo:
                todo.extend(self.do(todo.popleft()))
            if not self.session.has_ended:
                meanwhile()
                self.now = max(self.now, self.session.wake_at)
                todo.extend(self.session.tick(self.now))
        return self.session.result

    def do(self, action):
        session = self.session
        if isinstance(action, AskOwn):
            return session.on_own(self.here.answer(action.request))
        if isinstance(action, AskPeer):
            if self.lose(action.request):
                return []
            self.peer_answers += 1
            return session.on_peer(self.there.answer(action.request), self.now)
        if isinstance(action, MergeHere):
            before = dict(self.here.table)
            for key, record in zip(action.keys, action.records, strict=True):
                self.here.put(key, record)
            news = sum(self.here.table[key] != before.get(key) for key in action.keys)
            return session.on_merged(action.exchange_id, news)
        assert isinstance(action, PushThere)
        size = 0
        for key in action.keys:
            size += len(key) + len(self.here.table[key])
            self.there.put(key, self.here.table[key])
        return session.on_pushed(action.exchange_id, len(action.keys), size, "")
