"""Repair sessions of two owners: afterwards both hold the newest record of every key."""

import random
from functools import partial

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.anti_entropy.comparison import RECORDS_AT_ONCE, SECOND_PASS_S, Limits
from cluster.core.anti_entropy.repair_session import SESSION_S
from cluster.core.messages.digests import DigestRequest, RecordsRequest
from cluster.core.messages.operations import FailureCode
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.types import COUNTER_BITS, hash_of
from tests.core.anti_entropy.two_owners import AGES, SHIFT, WALL_MS, Owner, Pair, leaf_of

LEAVES_PER_PARTITION = 256
BEGAN_AT = 100.0
"""The time at which the session of a `Pair` begins."""
HOUR_MS = 3_600_000
KEYS = [b"key-%d" % number for number in range(30)]


def stamp_at(ms, boot=1):
    return stamp(ms << COUNTER_BITS, boot)


def value(ms, body=b"\x01x", expiry_ms=0):
    """Return a record that was written at this time."""
    return rec.make(stamp_at(ms), body, expiry_ms)


def owners(**options):
    return Owner("n1", 1), Owner("n2", 2, **options)


records = st.builds(
    lambda ms, kind: {
        "value": value(ms),
        "expiring": value(ms, expiry_ms=WALL_MS + 1 + ms % 7),
        "gone": rec.expiry_marker(value(ms, expiry_ms=WALL_MS + 1 + ms % 7)),
        "tombstone": rec.tombstone(stamp_at(ms)),
    }[kind],
    st.integers(WALL_MS - 50, WALL_MS),
    st.sampled_from(["value", "expiring", "gone", "tombstone"]),
)
tables = st.dictionaries(st.sampled_from(KEYS), records)


@pytest.mark.slow
@settings(deadline=None, max_examples=60)
@given(tables, tables, st.integers(1, 40))
def test_two_tables_become_the_merge_of_both(mine, theirs, few):
    here, there = owners(few=few)
    here.table, there.table = dict(mine), dict(theirs)
    expected = {
        key: rec.version(max(mine.get(key, b""), theirs.get(key, b""))) for key in {*mine, *theirs}
    }
    behind = {key for key in expected if versions(mine).get(key) != versions(theirs).get(key)}
    result = Pair(here, there).run()
    assert versions(here.table) == versions(there.table) == expected
    assert result.divergent == result.pulled + result.pushed == len(behind)
    assert result.outcome == ("repaired" if behind else "clean")
    assert result.except_leaves == sorted({leaf_of(key) for key in behind})
    assert result.equal == here.shared


def versions(table):
    return {key: rec.version(record) for key, record in table.items()}


@pytest.mark.slow
def test_repair_gets_past_expired_records_that_only_one_owner_holds():
    here, there = owners()
    expired = rec.expiry_marker(value(WALL_MS - HOUR_MS, expiry_ms=WALL_MS - 60_000))
    for number in range(200):
        here.put(b"old-%d" % number, expired)
    last = max(KEYS, key=leaf_of)
    here.put(last, value(WALL_MS - 5000))
    for second in range(20):
        result = Pair(here, there, limits=Limits(leaves=50), at_ms=WALL_MS + 1000 * second).run()
        assert result.outcome == "partial"
    assert [*there.table] == [last]


def test_equal_tables_cost_one_question():
    here, there = owners()
    for key in KEYS:
        here.put(key, value(5))
        there.put(key, value(5))
    pair = Pair(here, there)
    result = pair.run()
    assert result.outcome == "clean"
    assert pair.peer_answers == 1
    assert result.bytes_in == 0
    assert len(result.equal) == 256
    assert here.asked[0].root == 0, "the own sum is still unknown"
    assert there.asked[0].root != 0, "the peer is sent that sum"


def test_two_empty_tables_are_equal():
    result = Pair(*owners()).run()
    assert result.outcome == "clean"
    assert result.equal == list(range(256))


def test_a_write_on_its_way_is_no_difference():
    here, there = owners()
    here.put(b"k", value(9))
    pair = Pair(here, there)
    result = pair.run(meanwhile=lambda: there.put(b"k", value(9)))
    assert result.outcome == "settled"
    assert result.divergent == 0
    assert pair.now == BEGAN_AT + SECOND_PASS_S
    assert result.except_leaves == [leaf_of(b"k")]


def test_a_peer_that_caught_up_is_not_repaired_for_a_later_write():
    here, there = owners()
    here.put(b"k", value(9))
    there.put(b"k", value(3))

    def meanwhile():
        there.put(b"k", value(9))
        here.put(b"k", value(12))

    assert Pair(here, there).run(meanwhile).outcome == "settled"


def test_a_peer_that_is_still_behind_is_repaired_with_the_later_write():
    here, there = owners()
    here.put(b"k", value(9))
    result = Pair(here, there).run(meanwhile=lambda: here.put(b"k", value(12)))
    assert result.outcome == "repaired"
    assert there.table[b"k"] == value(12)


@pytest.mark.parametrize(
    ("record", "is_over"),
    [
        (rec.tombstone(stamp_at(WALL_MS - 4 * HOUR_MS - 1)), True),
        (rec.tombstone(stamp_at(WALL_MS - 4 * HOUR_MS)), False),
        (value(WALL_MS - HOUR_MS, expiry_ms=WALL_MS - 501), True),
        (rec.expiry_marker(value(WALL_MS - HOUR_MS, expiry_ms=WALL_MS - 501)), True),
        (value(WALL_MS - HOUR_MS, expiry_ms=WALL_MS - 500), False),
        (value(WALL_MS - 9 * HOUR_MS), False),
    ],
)
@pytest.mark.parametrize("held_here", [True, False])
def test_a_record_that_may_have_been_purged_is_not_copied_back(record, is_over, held_here):
    here, there = owners()
    (here if held_here else there).put(b"k", record)
    result = Pair(here, there).run()
    assert len(here.table) + len(there.table) == (1 if is_over else 2)
    assert result.outcome == ("clean" if is_over else "repaired")
    assert bool(result.except_leaves) == (not is_over)
    assert result.lacking_leaves == [], "it is no register"


def test_an_old_register_tombstone_that_one_owner_lacks_is_reported_not_sent():
    here, there = owners()
    over = rec.tombstone(ballot((WALL_MS - 5 * HOUR_MS) << COUNTER_BITS, 1))
    for owner, key in ((here, b"a"), (there, b"b")):
        owner.put(key, over)
    for owner in (here, there):
        owner.put(b"both", over)
    result = Pair(here, there).run()
    assert result.outcome == "clean"
    assert result.except_leaves == []
    assert result.lacking_leaves == sorted([leaf_of(b"a"), leaf_of(b"b")])
    assert (len(here.table), len(there.table)) == (2, 2), "nobody is sent it"


def test_an_old_tombstone_still_overrules_an_older_value():
    here, there = owners()
    here.put(b"k", rec.tombstone(stamp_at(WALL_MS - 5 * HOUR_MS)))
    there.put(b"k", value(WALL_MS - 6 * HOUR_MS))
    assert Pair(here, there).run().outcome == "repaired"
    assert there.table == here.table


def test_an_empty_peer_removes_nothing():
    here, there = owners()
    for key in KEYS:
        here.put(key, value(5))
    assert Pair(here, there).run().pushed == len(KEYS)
    assert there.table == here.table
    assert len(here.table) == len(KEYS)


def test_partitions_that_either_is_recovering_are_left_out():
    here, there = owners()
    for key in KEYS:
        here.put(key, value(5))
    recovering = [hash_of(key) >> SHIFT for key in KEYS[:10]]
    here.recovering, there.recovering = recovering[:5], recovering[5:]
    result = Pair(here, there).run()
    left_out = [key for key in KEYS if hash_of(key) >> SHIFT in recovering]
    assert sorted(there.table) == sorted(set(KEYS) - set(left_out))
    assert not set(recovering) & set(result.equal)


def test_partitions_with_hints_are_compared_and_are_no_proof():
    here, there = owners()
    here.put(b"k", value(5))
    there.hinted = [3, hash_of(b"k") >> SHIFT]
    here.hinted = [4]
    result = Pair(here, there).run()
    assert result.outcome == "repaired"
    assert not {3, 4, hash_of(b"k") >> SHIFT} & set(result.equal)


@pytest.mark.parametrize(
    "limits", [Limits(partitions=4), Limits(leaves=4), Limits(keys=4), Limits(bytes=100)]
)
def test_differences_beyond_a_limit_are_left_to_the_next_session(limits):
    here, there = owners(few=3)
    for number, key in enumerate(KEYS):
        (here if number % 2 else there).put(key, value(5))
    marked = [hash_of(key) >> SHIFT for key in KEYS[-2:]]
    sessions = []
    while here.table != there.table:
        sessions.append(Pair(here, there, limits=limits, first=marked).run())
        assert len(sessions) < 40
        differing = {hash_of(k) >> SHIFT for k in KEYS if here.table.get(k) != there.table.get(k)}
        without_exception = differing - {
            leaf // LEAVES_PER_PARTITION for leaf in sessions[-1].except_leaves
        }
        assert not without_exception & set(sessions[-1].equal)
    assert sessions[0].outcome == "partial"
    assert sessions[-1].outcome == "repaired"
    if limits.partitions == 4:
        assert {leaf // LEAVES_PER_PARTITION for leaf in sessions[0].except_leaves} > set(marked)


@pytest.mark.slow
@given(st.integers(0, 1000))
@settings(deadline=None, max_examples=25)
def test_questions_that_are_lost_are_asked_again(seed):
    rng = random.Random(seed)
    here, there = owners(few=rng.randint(1, 9))
    for key in KEYS:
        for each in (here, there):
            if rng.random() < 0.7:
                each.put(key, value(rng.randint(1, 4)))
    result = Pair(here, there, lose=lambda _: rng.random() < 0.3).run()
    if result.outcome != "timeout":
        assert versions(here.table) == versions(there.table)


@pytest.mark.parametrize(
    ("kind", "seconds"), [(DigestRequest, range(4, 8)), (RecordsRequest, range(13, 17))]
)
def test_progress_of_other_messages_postpones_a_resend_for_a_limited_time(kind, seconds):
    here, there = owners()
    there.put(b"key", value(1))
    sent_at = []

    def lose_the_first(request):
        if isinstance(request, kind):
            sent_at.append(pair.now)
        return isinstance(request, kind) and len(sent_at) == 1

    def keep_the_link_busy():
        while len(sent_at) == 1 and pair.now + 0.1 < pair.session.wake_at:
            pair.now += 0.1
            pair.session.progressed(pair.now)

    pair = Pair(here, there, lose=lose_the_first)
    assert pair.run(keep_the_link_busy).outcome == "repaired"
    assert int(sent_at[1] - sent_at[0]) in seconds


def test_a_peer_that_never_answers_ends_it_at_its_deadline():
    pair = Pair(*owners(), lose=lambda _: True)
    result = pair.run()
    assert result.outcome == "timeout"
    assert pair.now == BEGAN_AT + SESSION_S
    assert result.equal == []
    assert not result.compared


def test_another_boot_ends_it():
    here, there = owners()
    pair = Pair(here, there)
    there.boot = 9
    assert pair.run().outcome == "restarted"


def test_a_refusal_ends_it():
    here, there = owners()
    pair = Pair(here, there)
    there.refused = FailureCode.NOT_OWNER
    result = pair.run()
    assert (result.outcome, result.reason) == ("refused", "n2 refuses: NOT_OWNER")


def unfit(change, level):
    """Return two owners, one of which sends changed answers at one level; None: changed records."""

    def answer(request, original=Owner.answer):
        reply = original(there, request)
        is_to_change = (
            request.level == level if isinstance(request, DigestRequest) else level is None
        )
        return change(reply) if is_to_change else reply

    here, there = owners()
    for key in KEYS[:3]:
        there.put(key, value(5))
    there.answer = answer
    return here, there


@pytest.mark.parametrize(
    ("level", "change"),
    [
        (0, lambda r: attrs.evolve(r, sums=r.sums[:-8])),
        (0, lambda r: attrs.evolve(r, warming=bytes(33))),
        (0, lambda r: attrs.evolve(r, items=[1])),
        (1, lambda r: attrs.evolve(r, items=[])),
        (1, lambda r: attrs.evolve(r, items=[*r.items, 5])),
        (1, lambda r: attrs.evolve(r, items=[r.items[0] + 1, *r.items[1:]])),
        (1, lambda r: attrs.evolve(r, sums=r.sums + bytes(8))),
        (2, lambda r: attrs.evolve(r, level=1)),
        (2, lambda r: attrs.evolve(r, sums=b"")),
        (3, lambda r: attrs.evolve(r, counts=r.counts[:-1])),
        (3, lambda r: attrs.evolve(r, counts=[-1, *r.counts[1:]])),
        (3, lambda r: attrs.evolve(r, pairs=r.pairs[:-1])),
        (3, lambda r: attrs.evolve(r, pairs=[(n ^ 1 << 63, v) for n, v in r.pairs])),
        (3, lambda r: attrs.evolve(r, pairs=[(n, v + b"!") for n, v in r.pairs])),
        (None, lambda r: attrs.evolve(r, covered=0)),
        (None, lambda r: attrs.evolve(r, covered=4)),
        (None, lambda r: attrs.evolve(r, keys=[*r.keys, b"other"], records=[*r.records, b"x"])),
        (None, lambda r: attrs.evolve(r, records=r.records[:-1])),
    ],
)
def test_an_answer_that_does_not_fit_ends_it_and_changes_nothing(level, change):
    here, there = unfit(change, level)
    result = Pair(here, there).run()
    assert result.outcome == "invalid"
    assert result.refused == 1
    assert here.table == {}
    assert result.equal == [] or level is None


def test_answers_that_nobody_waits_for_change_nothing():
    here, there = owners()
    pair = Pair(here, there)
    pair.session.start()
    stray = there.answer(DigestRequest(999, 0, [], 0))
    assert pair.session.on_peer(stray, 100.5) == []
    assert not pair.session.has_ended
    pair.session.end("stopped", "enough")
    assert pair.session.on_peer(attrs.evolve(stray, exchange_id=1), 101.0) == []
    assert pair.session.result.outcome == "stopped"
    pair.session.end("lost")
    assert pair.session.result.outcome == "stopped"


@pytest.mark.swarm
@pytest.mark.parametrize("side", ["here", "there", "both"])
def test_a_full_owner_gets_no_more_records_and_the_other_is_repaired(side):
    here, there = owners()
    for number in range(600):
        here.put(b"here-%d" % number, value(5))
        there.put(b"there-%d" % number, value(5))
    pair, refused = Pair(here, there), []

    def full(token, *_, is_here):
        refused.append(is_here)
        return pair.session.on_full(token, "it has no memory left", here=is_here)

    if side != "there":
        pair.session.on_merged = partial(full, is_here=True)
    if side != "here":
        pair.session.on_pushed = partial(full, is_here=False)
    result = pair.run()
    assert (result.outcome, result.reason) == ("full", "it has no memory left")
    assert result.compared, "what was equal is proven all the same"
    assert result.pulled == (600 if side == "there" else 0)
    assert result.pushed == (600 if side == "here" else 0)
    assert refused.count(True) <= RECORDS_AT_ONCE
    assert refused.count(False) <= RECORDS_AT_ONCE


def test_a_push_that_fails_leaves_the_rest_to_the_next_session():
    here, there = owners()
    here.put(b"k", value(5))
    pair = Pair(here, there)
    push = pair.session.on_pushed
    pair.session.on_pushed = lambda token, _keys, _size, _reason: push(token, 0, 0, "it is away")
    result = pair.run()
    assert (result.outcome, result.reason, result.pushed) == ("partial", "it is away", 0)
    assert AGES.tombstone_ms == 4 * HOUR_MS
