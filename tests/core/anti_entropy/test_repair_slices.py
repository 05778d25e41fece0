"""A repair session works in short steps, however much the two owners differ."""

import pytest

from cluster.core.anti_entropy import comparison
from cluster.core.anti_entropy.comparison import DIGESTS_AT_ONCE, PAIRS_AT_ONCE, Limits
from cluster.core.anti_entropy.digest_queries import AskOwn, AskPeer, MergeHere
from cluster.core.messages.digests import shared_with_all
from cluster.core.replicator.digest_responder import DigestResponder
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.table import RecordTable
from tests.core.anti_entropy.digests import ask, fold
from tests.core.anti_entropy.two_owners import Owner, Pair, leaf_of

MEMBERS = tuple(RingMember(f"n{number}", f"h{number}:1") for number in (1, 2))


class RealOwner(Owner):
    """An owner with a real table and a real digest responder, fast enough for thousands of keys."""

    def __init__(self, name, boot):
        super().__init__(name, boot)
        self.table = RecordTable(256)
        self.responder = DigestResponder(name, boot, self.table)
        self.responder.set_view(RingView(1, MEMBERS, 256, 2))

    def put(self, key, record):
        self.table.apply(key, record)

    def answer(self, request):
        fold(self.table)
        asker = "n1" if self.name == "n2" else "n2"
        return ask(self.responder, asker, request)


class Watched(Pair):
    """A session whose steps are measured: `work` is that of the longest step."""

    def __init__(self, here, there, **options):
        super().__init__(here, there, **options)
        self.work = 0
        self.done_now = 0
        self.largest_step = 0
        self.session.start = self.watched(self.session.start)
        self.session.tick = self.watched(self.session.tick)
        self.session.on_own = self.watched(self.session.on_own)
        self.session.on_peer = self.watched(self.session.on_peer)
        self.session.on_merged = self.watched(self.session.on_merged)
        self.session.on_pushed = self.watched(self.session.on_pushed)

    def watched(self, call):
        def step(*arguments):
            self.done_now = 0
            actions = call(*arguments)
            self.work = max(self.work, self.done_now)
            self.largest_step = max(self.largest_step, len(self.session._step))
            return actions

        return step

    def do(self, action):
        session = self.session
        if isinstance(action, AskOwn | AskPeer):
            return super().do(action)
        if isinstance(action, MergeHere):
            self.here.table.apply_many(action.keys, action.records)
            return session.on_merged(action.exchange_id, len(action.keys))
        records = self.here.table.get_many(action.keys)
        self.there.table.apply_many(action.keys, records)
        return session.on_pushed(action.exchange_id, len(action.keys), 1, "")


@pytest.fixture
def apart(monkeypatch):
    """Return a maker of measured sessions of two owners that each lack a quarter of 8,000 keys."""
    here, there = RealOwner("n1", 1), RealOwner("n2", 2)
    for number in range(8_000):
        record = rec.make(stamp((1_700_000_000_000 + number) << 16, 1), b"\x01x")
        key = b"key-%d" % number
        if number % 4:
            here.put(key, record)
        if number % 4 != 1:
            there.put(key, record)
    pairs = []

    def counting(name, size_of):
        """Let each call of this function of `comparison` count as work of the current step."""
        original = getattr(comparison, name)

        def counted(*arguments):
            for pair in pairs:
                pair.done_now += size_of(*arguments)
            return original(*arguments)

        monkeypatch.setattr(comparison, name, counted)

    counting("compare_pairs", lambda _leaf, mine, theirs, *_: len(mine) + len(theirs))
    counting("still_behind", lambda _first, _second, among: len(among))

    def make(**options):
        pair = Watched(here, there, **options)
        pairs.append(pair)
        return pair

    return make


def versions(owner):
    table = owner.table
    return dict(item for at in range(table.partitions) for item in table.partition(at).items())


@pytest.mark.slow
def test_no_step_looks_at_more_pairs_than_its_bound(apart):
    pair = apart(limits=Limits(leaves=1 << 16))
    result = pair.run()
    assert result.outcome == "repaired"
    assert result.pulled == result.pushed == 2_000
    assert PAIRS_AT_ONCE / 2 < pair.work <= PAIRS_AT_ONCE
    assert pair.largest_step <= DIGESTS_AT_ONCE
    assert versions(pair.here) == versions(pair.there)


@pytest.mark.slow
def test_partitions_beyond_the_key_limit_are_left_to_later_sessions(apart):
    pair = apart(limits=Limits(leaves=1 << 16, keys=500))
    result = pair.run()
    assert result.outcome == "partial"
    assert 500 <= result.divergent < 4_000
    left = {key for key, _ in versions(pair.here).items() ^ versions(pair.there).items()}
    unequal = {leaf_of(key) // 256 for key in left}
    assert result.equal
    assert unequal.isdisjoint(result.equal), "what was not looked at is not said to be equal"
    sessions = 1
    while apart(limits=Limits(leaves=1 << 16, keys=500)).run().outcome != "clean":
        sessions += 1
        assert sessions < 40
    assert versions(pair.here) == versions(pair.there)


def test_partitions_shared_with_each_peer_are_found_in_one_pass():
    rows = RingView(1, tuple(RingMember(f"n{n}", f"h{n}:1") for n in range(9)), 256, 3).table.rows
    passes = []

    class Rows(tuple):
        __slots__ = ()

        def __iter__(self):
            passes.append(1)
            return super().__iter__()

    found = shared_with_all("n1", Rows(rows))
    assert len(passes) == 1
    for other in (f"n{n}" for n in range(9) if n != 1):
        expected = [at for at, owners in enumerate(rows) if {"n1", other} <= {*owners}]
        assert found.get(other, []) == expected
    assert "n1" not in found
    assert shared_with_all("n99", rows) == {}
