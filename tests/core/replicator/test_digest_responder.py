"""Answers about digests and records, level by level, and refusals.

A partition has 16 inner nodes with 16 leaves each, and a digest has 8 bytes. A question names items
of the level above the one that it asks for: none, partitions, inner nodes or leaves.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.messages.digests import (
    ITEMS_MAX,
    RECORDS_MAX,
    DigestReply,
    DigestRequest,
    RecordsReply,
    RecordsRequest,
)
from cluster.core.messages.operations import FailureCode
from cluster.core.replicator import digest_responder
from cluster.core.replicator.digest_responder import LOOKED_MAX, QUESTION_WORK, DigestResponder
from cluster.core.storage import record as r
from cluster.core.storage.clock import stamp
from cluster.core.storage.merkle import packed
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of
from tests.core.anti_entropy.digests import ask, fold
from tests.core.replicator.replication.coordination import view_of

ROOTS, INNER_NODES, LEAVES, VERSIONS = range(4)
"""The levels of a question, by what it asks for."""
BOOT = 7
VIEW = view_of(5)
KEYS = [b"key %d" % number for number in range(3000)]
SHARED = tuple(p for p, row in enumerate(VIEW.table.rows) if {"n1", "n2"} <= set(row))


def value(hlc):
    return r.make(stamp(hlc, 1), b"\x01value")


class World:
    def __init__(self, **options):
        self.table = RecordTable(256)
        self.table.apply_many(KEYS, [value(1 + number % 7) for number in range(len(KEYS))])
        self.responder = DigestResponder("n1", BOOT, self.table, **options)
        self.responder.set_view(VIEW)

    def ask(self, level, items, root=0, asker="n2", same_ring=True):
        fold(self.table)
        question = DigestRequest(5, level, list(items), root)
        answer = ask(self.responder, asker, question, same_ring=same_ring)
        assert (answer.exchange_id, answer.boot, answer.level) == (5, BOOT, level)
        return answer

    def records(self, keys, asker="n2", same_ring=True, leaves=None):
        fold(self.table)
        hashes = sorted(map(hash_of, keys))
        leaves = [self.table.digests.leaf_of(each) for each in hashes] if leaves is None else leaves
        question = RecordsRequest(5, leaves, hashes)
        return ask(self.responder, asker, question, same_ring=same_ring)

    @property
    def root(self):
        return sum(map(self.table.digests.root, SHARED)) % 2**64


def sums_of(answer):
    return [int.from_bytes(answer.sums[at : at + 8], "big") for at in range(0, len(answer.sums), 8)]


def shared_keys():
    return [key for key in KEYS if VIEW.partition_of(key) in SHARED]


def test_only_partitions_that_both_own_are_compared():
    world = World()
    answer = world.ask(ROOTS, [])
    assert world.responder.shared("n2") == list(SHARED)
    assert 0 < len(SHARED) < 256
    assert sums_of(answer) == [world.table.digests.root(each) for each in SHARED]
    assert world.ask(ROOTS, [], asker="n9").sums == b""


def test_an_equal_root_is_answered_by_nothing_and_any_other_by_all_roots():
    world = World()
    fold(world.table)
    assert world.ask(ROOTS, [], world.root).sums == b""
    assert len(world.ask(ROOTS, [], world.root + 1).sums) == 8 * len(SHARED)


def test_a_recovering_replica_is_never_equal_and_says_so():
    world = World(recovering=lambda: 1 << SHARED[0] | 1 << SHARED[9])
    fold(world.table)
    answer = world.ask(ROOTS, [], world.root)
    assert len(answer.sums) == 8 * len(SHARED)
    bits = int.from_bytes(answer.warming, "little")
    assert [at for at in range(len(SHARED)) if bits >> at & 1] == [0, 9]


def test_no_comparison_counts_while_the_disk_is_behind():
    assert World().ask(ROOTS, []).hinted == []
    assert World(is_behind=lambda: True).ask(ROOTS, []).hinted == list(SHARED)


def test_each_level_leads_to_the_next_and_to_the_key():
    first, second = World(), World()
    changed = shared_keys()[17]
    second.table.apply(changed, value(99))

    def differing(level, items):
        one, other = sums_of(first.ask(level, items)), sums_of(second.ask(level, items))
        return [at for at, pair in enumerate(zip(one, other, strict=True)) if pair[0] != pair[1]]

    (at,) = differing(ROOTS, [])
    (inner,) = differing(INNER_NODES, [SHARED[at]])
    item = SHARED[at] * 16 + inner
    (leaf,) = differing(LEAVES, [item])
    leaf += item * 16
    (one,), (other,) = (
        set(a.ask(VERSIONS, [leaf]).pairs) - set(b.ask(VERSIONS, [leaf]).pairs)
        for a, b in ((first, second), (second, first))
    )
    assert one == (hash_of(changed), r.version(first.table.get(changed)))
    assert other == (hash_of(changed), stamp(99, 1))
    answer = second.records([changed])
    assert (answer.covered, answer.keys, answer.records) == (1, [changed], [value(99)])


def test_pairs_are_counted_by_item():
    world = World()
    leaves = sorted({world.table.digests.leaf_of(hash_of(key)) for key in shared_keys()})[:50]
    answer = world.ask(VERSIONS, leaves)
    assert answer.items == leaves[: len(answer.items)]
    assert sum(answer.counts) == len(answer.pairs)
    at = 0
    for leaf, count in zip(answer.items, answer.counts, strict=True):
        for hashed, version in answer.pairs[at : at + count]:
            assert world.table.digests.leaf_of(hashed) == leaf
            assert len(version) == 16
        at += count


def test_an_answer_covers_what_fits_its_bytes_but_one_at_least():
    world = World(reply_bytes_max=300)
    answer = world.ask(INNER_NODES, SHARED[:9])
    assert answer.items == list(SHARED[:2])
    assert len(answer.sums) == 2 * 16 * 8
    leaves = sorted({world.table.digests.leaf_of(hash_of(key)) for key in shared_keys()})[:50]
    assert 1 <= len(world.ask(VERSIONS, leaves).items) < 50
    keys = sorted(shared_keys()[:50], key=hash_of)
    answer = world.records(keys)
    assert 1 <= answer.covered < 50
    assert answer.keys == keys[: answer.covered]
    tiny = World(reply_bytes_max=1)
    assert tiny.ask(LEAVES, [SHARED[0] * 16, SHARED[1] * 16]).items == [SHARED[0] * 16]
    assert tiny.records(keys).covered == 1


def test_an_answer_looks_at_so_many_records_and_then_ends(monkeypatch):
    monkeypatch.setattr(digest_responder, "LOOKED_MAX", 25)
    world = World()
    leaves = [partition * 256 + 3 for partition in SHARED]
    answer = world.ask(VERSIONS, leaves)
    assert answer.items == leaves[: len(answer.items)]
    assert 1 <= len(answer.items) <= 5
    assert 25 <= world.responder.counters.digest_records_scanned < 25 + 40


def test_a_missing_key_is_left_out_of_the_reply_but_counts_as_covered():
    world = World()
    keys = sorted([*shared_keys()[:3]], key=hash_of)
    world.table.remove(keys[1])
    answer = world.records(keys)
    assert (answer.covered, answer.keys) == (3, [keys[0], keys[2]])


@pytest.mark.parametrize(
    ("level", "items", "code"),
    [
        (4, [0], FailureCode.INVALID),
        (1 << 40, [0], FailureCode.INVALID),
        (1, [], FailureCode.INVALID),
        (0, [SHARED[0]], FailureCode.INVALID),
        (1, [SHARED[0]] * (ITEMS_MAX[1] + 1), FailureCode.INVALID),
        (2, [SHARED[0] * 16] * (ITEMS_MAX[2] + 1), FailureCode.INVALID),
        (3, [SHARED[0] * 256] * (ITEMS_MAX[3] + 1), FailureCode.INVALID),
        (1, [256], FailureCode.NOT_OWNER),
        (2, [256 * 16], FailureCode.NOT_OWNER),
        (3, [(1 << 64) - 1], FailureCode.NOT_OWNER),
        (1, [next(p for p in range(256) if p not in SHARED)], FailureCode.NOT_OWNER),
    ],
)
def test_an_excessive_digest_request_is_refused_and_counted(level, items, code):
    world = World()
    answer = world.ask(level, items)
    assert answer.refused == code
    assert (answer.items, answer.sums, answer.pairs) == ([], b"", [])
    assert world.responder.counters.digests_refused == 1


def test_a_request_from_a_peer_with_another_ring_is_refused():
    world = World()
    assert world.ask(ROOTS, [], same_ring=False).refused == FailureCode.NOT_OWNER
    assert world.records(shared_keys()[:1], same_ring=False).refused == FailureCode.NOT_OWNER
    assert world.records(shared_keys()[:2], leaves=[SHARED[0] * 256]).refused == FailureCode.INVALID
    ringless = DigestResponder("n1", BOOT, world.table)
    answer = ask(ringless, "n2", DigestRequest(5, 0, []))
    assert answer.refused == FailureCode.NOT_OWNER


def test_a_refusal_answers_each_kind_of_question():
    responder = World().responder
    code = FailureCode.OVERLOADED
    assert responder.refuse(DigestRequest(5, 2, [1]), code).refused == code
    assert responder.refuse(RecordsRequest(5, [1], [2]), code) == RecordsReply(
        5, BOOT, 0, [], [], code
    )


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.integers(0, 5), st.lists(st.integers(0, 70_000), max_size=6), st.integers(0, 2**64 - 1))
def test_any_question_gets_an_answer_that_fits_it(level, items, root):
    answer = FUZZED.ask(level, items, root)
    assert isinstance(answer, DigestReply)
    if answer.refused or level == ROOTS:
        assert not answer.items
    else:
        assert answer.items
        assert answer.items == items[: len(answer.items)]
        assert len(answer.sums) == (0 if level == VERSIONS else 16 * 8 * len(answer.items))
    assert packed(sums_of(answer)) == answer.sums


def test_no_answer_is_more_work_than_its_bound():
    world = World()
    largest = max(world.table.digests.size(each) for each in SHARED)
    most = LOOKED_MAX + largest + QUESTION_WORK + RECORDS_MAX
    shared = list(SHARED)
    for level, items in (
        (0, []),
        (1, shared * 2),
        (2, [each * 16 + inner for each in shared for inner in range(16)]),
        (3, [each * 256 + leaf for each in shared for leaf in range(256)]),
    ):
        before = world.responder.work
        answer = world.ask(level, items[: ITEMS_MAX.get(level)])
        assert not answer.refused
        assert len(SHARED) <= world.responder.work - before <= most
    before = world.responder.work
    world.records(sorted(shared_keys(), key=hash_of)[:RECORDS_MAX])
    assert 0 < world.responder.work - before <= most


def test_as_many_items_as_comparisons_ask_for_are_taken_and_no_more():
    world = World()
    for level, per in ((1, 1), (2, 16), (3, 256)):
        items = [SHARED[0] * per] * ITEMS_MAX[level]
        assert not world.ask(level, items).refused
    keys = shared_keys()[: RECORDS_MAX + 1]
    assert not world.records(keys[:-1]).refused
    assert world.records(keys).refused == FailureCode.INVALID


def test_every_question_is_charged_whatever_it_finds():
    """Otherwise one turn would answer all 256 questions of a peer if they are empty or refused."""
    empty = World()
    empty.responder = DigestResponder("n1", BOOT, RecordTable(256))
    empty.responder.set_view(VIEW)
    for level, items in ((0, []), (1, [SHARED[0]]), (3, [SHARED[0] * 256] * 9), (9, [0] * 5000)):
        before = empty.responder.work
        empty.ask(level, items)
        charged = QUESTION_WORK + (len(items) if level < 4 else 0)
        assert empty.responder.work - before >= charged
    before = empty.responder.work
    empty.ask(INNER_NODES, [SHARED[0]], same_ring=False)
    empty.records(KEYS[:1], leaves=[SHARED[0] * 256])
    assert empty.responder.work - before >= 2 * QUESTION_WORK


FUZZED = World()
