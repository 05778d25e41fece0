"""Session guarantees at level ONE, and the stamps that a session remembers."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.client.machine.health import LATE_MIN_S
from cluster.client.machine.in_flight.budget import RETRIES_AT_START
from cluster.client.machine.operation import ExpireOperation, TouchOperation
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import Expire, FailureCode, Read, ReadReply, Refused, Touch
from cluster.core.storage import record as rec
from cluster.core.storage.clock import above, ballot
from cluster.core.storage.sealing import seal
from cluster.core.types import COUNTER_BITS, Level
from cluster.errors import Unavailable
from tests.client.kit.fakes import WALL_MS, address_of, stamp_at
from tests.client.kit.world import World, cluster, key_of

NAMES = ("n1", "n2", "n3")
BODY = b"\x01v"
KEY = b"k"
OLD, NEW = rec.make(stamp_at(8), BODY), rec.make(stamp_at(9), BODY)
SEARCH = [Level.ONE] * 3 + [Level.QUORUM]
"""The requests of a read to which no single owner gives an answer that will do."""


def reading_at(after_ms):
    """Return the reading of a hybrid clock so many milliseconds after `WALL_MS`."""
    return (WALL_MS + after_ms) << COUNTER_BITS


def is_stale(session, key, record):
    return session.is_stale(session.mark_of(key), record)


def own_tables():
    """Return three nodes with a common ring and clock, each with replicas of its own."""
    nodes = [attrs.evolve(node, table={}) for node in cluster(*NAMES)]
    return World(nodes, [address_of("n1")])


def test_an_older_answer_at_one_makes_it_ask_the_next_owner():
    world = own_tables()
    key = key_of(world.core.view, "n2")
    stamp = world.set(key).outcomes[0]
    fresh = world.nodes[address_of("n2")].table.pop(key)
    world.nodes[address_of("n2")].table[key] = rec.make(stamp_at(1), BODY)
    world.nodes[address_of("n1")].table[key] = fresh
    world.nodes[address_of("n3")].table[key] = fresh
    assert rec.stamp_of(world.get(key, level=Level.ONE).outcomes[0]) == stamp
    counts = {name: len(messages) for name, messages in world.asked(Read).items()}
    assert counts["n2"] == 1
    assert sum(counts.values()) == 2


def with_replicas(*replicas, seen=NEW):
    """Return a session that has read a record of a key, whose owners now hold these replicas.

    The owners come in the order in which they are asked. A read at QUORUM finds the last replica.
    """
    world = own_tables()
    world.core.session.read([KEY], [seen])
    hold(world, *replicas)
    return world


def hold(world, *replicas):
    """Give each owner its replica of the key. A read at QUORUM finds the last of them."""

    def at_quorum(message):
        if type(message) is not Read or message.level is not Level.QUORUM:
            return NotImplemented
        return ReadReply(message.request_id, [replicas[-1]] * len(message.keys), [], 3, 2)

    for node, replica in zip(owners(world), replicas, strict=True):
        node.table = {KEY: replica} if replica else {}
        node.script = at_quorum


def owners(world):
    return [world.nodes[address_of(name)] for name in world.core.view.owners_of(KEY)]


def at_one(world):
    """Read the key at ONE; returns the outcome and the levels of the requests, lowest first."""
    for node in world.nodes.values():
        node.requests.clear()
    (outcome,) = world.get(KEY, level=Level.ONE).outcomes
    return outcome, sorted(m.level for asked in world.asked(Read).values() for m in asked)


@pytest.mark.parametrize("left", [None, OLD], ids=["absent", "older"])
@pytest.mark.parametrize("away", [0, 1, 2])
def test_if_no_owner_in_reach_has_what_was_seen_the_read_is_a_miss(left, away):
    world = with_replicas(left, left, left)
    world.cut(address_of(owners(world)[away].node_id))
    assert at_one(world) == (None, [Level.ONE, Level.ONE, Level.QUORUM])
    assert world.get(KEY).outcomes == [left], "other levels need no memory"


def test_after_a_miss_one_owner_may_say_absent_but_show_no_older_value():
    world = with_replicas(None, None, None)
    assert at_one(world) == (None, SEARCH)
    assert at_one(world) == (None, [Level.ONE])
    hold(world, OLD, OLD, OLD)
    assert at_one(world) == (None, SEARCH)


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_an_evicted_value_does_not_come_back_from_an_owner_that_was_cut_off(level):
    world = with_replicas(None, None, None)
    assert world.get(KEY, level=level).outcomes == [None]
    hold(world, NEW, None, None)
    assert at_one(world)[0] is None


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_a_missed_value_is_back_for_good_once_a_majority_has_it(level):
    world = with_replicas(None, None, None)
    assert at_one(world)[0] is None
    hold(world, NEW, NEW, NEW)
    assert world.get(KEY, level=level).outcomes == [NEW]
    hold(world, None, NEW, NEW)
    assert at_one(world)[0] == NEW
    hold(world, NEW, NEW, NEW)
    assert at_one(world) == (NEW, [Level.ONE])


@pytest.mark.parametrize("frozen", [0, 1, 2])
def test_a_frozen_owner_delays_many_reads_no_longer_than_a_hedge(frozen):
    world = with_replicas(None, None, None)
    world.hold_replies.add(address_of(owners(world)[frozen].node_id))
    keys = [KEY] if frozen == 0 else [KEY] * 3 * int(RETRIES_AT_START)
    reads = [world.get(key, level=Level.ONE) for key in keys]
    world.advance(2 * LATE_MIN_S)
    assert [read.outcomes for read in reads] == [[None]] * len(reads)
    world.core.session.wrote([KEY], stamp_at(10), ttl_ms=0, deleted=False)
    assert at_one(world) == (None, [Level.ONE, Level.ONE, Level.QUORUM]), "it is known to be late"


@pytest.mark.parametrize("code", ["UNAVAILABLE", "OVERLOADED", "DRAINING", "INTERNAL"])
@pytest.mark.parametrize("refusing", [1, 2])
def test_an_owner_that_refuses_leaves_the_read_to_a_majority(code, refusing):
    world = with_replicas(None, None, None)
    owners(world)[refusing].script = lambda m: Refused(m.request_id, FailureCode[code], "no")
    assert at_one(world) == (None, SEARCH)


def test_without_a_majority_a_stale_answer_is_an_error_that_says_why():
    def script(message):
        if type(message) is Read and message.level is Level.QUORUM:
            return Refused(message.request_id, FailureCode.UNAVAILABLE, "2 of 3 owners")
        return NotImplemented

    world = with_replicas(OLD, None, None)
    for node in owners(world):
        node.script = script
    error, _ = at_one(world)
    assert isinstance(error, Unavailable)
    assert "2 of 3 owners" in str(error)
    assert "than this session" in str(error)


def test_a_write_that_overtakes_a_read_does_not_make_its_answer_stale():
    world = with_replicas(NEW, NEW, NEW)
    world.hold_replies.update(world.nodes)
    read = world.get(KEY, level=Level.ONE)
    world.core.session.wrote([KEY], stamp_at(10), ttl_ms=0, deleted=False)
    world.release()
    assert read.outcomes == [NEW]


def test_a_miss_says_nothing_about_a_write_that_has_overtaken_it():
    session = SeenStamps()
    session.read([KEY], [OLD])
    began_at = session.mark_of(KEY)
    session.read([KEY], [NEW])
    assert session.conclude(KEY, began_at, None) is None
    assert is_stale(session, KEY, None)


def test_a_register_that_one_owner_took_for_expired_lives_on_if_it_was_touched():
    """The value keeps the stamp of its write, and the marker has the ballot of an earlier touch."""
    value = rec.make(ballot(reading_at(-900), 1), BODY, WALL_MS + 5000)
    marker = rec.absent(ballot(reading_at(-800), 1), WALL_MS - 100)
    world = with_replicas(value, value, value, seen=marker)
    assert at_one(world) == (value, SEARCH)
    assert at_one(world) == (value, [Level.ONE])


@pytest.mark.parametrize("kind", ["seal", "value"])
def test_no_older_value_of_a_register_follows_its_seal_or_its_value(kind):
    older, stamp = rec.make(ballot(reading_at(-900), 1), BODY), ballot(reading_at(-800), 1)
    value = rec.make(stamp, BODY, WALL_MS - 100)
    world = with_replicas(
        older, older, older, seen=seal(stamp, WALL_MS) if kind == "seal" else value
    )
    world.core.session.read([KEY], [rec.expiry_marker(value)])
    assert at_one(world)[0] is None


def test_a_batch_at_one_asks_again_only_for_what_is_older():
    world = own_tables()
    keys = [b"a", b"b", b"c"]
    world.set(*keys, level=Level.ONE)
    full = next(node for node in world.nodes.values() if node.table)
    for node in world.nodes.values():
        node.table.update(full.table)
    writer = next(name for name, messages in world.asked().items() if messages)
    for node in world.nodes.values():
        if node.node_id != writer:
            node.table.pop(b"b")
    read = world.get(*keys, level=Level.ONE)
    assert all(type(outcome) is bytes for outcome in read.outcomes)
    keys_by_request = [m.keys for messages in world.asked(Read).values() for m in messages]
    *repeats, _whole_batch = sorted(keys_by_request, key=len)
    assert repeats == [[b"b"]] * len(repeats)


@pytest.mark.parametrize("kind", [TouchOperation, ExpireOperation])
def test_another_end_at_one_is_for_what_the_session_has_written(kind):
    def set_expiry(key):
        """Return the key's stamp, or empty bytes if the key is absent."""
        operation = kind(Level.ONE, world.now + 2, [key], 1000)
        return world.submit(operation).outcomes[0]

    world = own_tables()
    key = key_of(world.core.view, "n2")
    at_n1, at_n2, at_n3 = (world.nodes[address_of(name)].table for name in NAMES)
    world.set(key)
    at_n3[key] = at_n2.pop(key)
    assert set_expiry(key), "only n3 has it"
    world.delete(key)
    at_n1[key] = at_n3[key] = at_n2[key]
    at_n2[key] = rec.make(stamp_at(1), BODY)
    assert set_expiry(key) == b"", "n2 has missed the delete"
    world.set(key)
    for table in (at_n1, at_n2, at_n3):
        table.clear()
    assert set_expiry(key) == b"", "a majority was asked"
    levels = [m.level for asked in world.asked(Touch | Expire).values() for m in asked]
    assert levels.count(Level.QUORUM) == 1


def with_right_clocks():
    """Return a session for which the clock readings are the time."""
    session = SeenStamps(reached_ms=lambda: session.clock >> COUNTER_BITS)
    return session


def test_a_deleted_key_may_disappear():
    session = with_right_clocks()
    session.wrote([b"k"], stamp_at(5), ttl_ms=0, deleted=True)
    assert not is_stale(session, b"k", None)
    assert is_stale(session, b"k", rec.make(stamp_at(4), BODY))
    assert not is_stale(session, b"k", rec.tombstone(stamp_at(5)))


def test_an_expiring_key_may_disappear_once_it_has_expired():
    session = with_right_clocks()
    session.observe(reading_at(0))
    session.wrote([b"k"], stamp_at(reading_at(0)), 1000, deleted=False)
    assert is_stale(session, b"k", None)
    session.touched([b"k", b"absent"], [stamp_at(reading_at(0)), b""], 5000)
    session.observe(reading_at(1001))
    assert is_stale(session, b"k", None), "the touch let it live on"
    session.observe(reading_at(5000))
    assert not is_stale(session, b"k", None)
    assert not is_stale(session, b"absent", None)


def test_an_expire_counts_for_what_may_disappear_whether_it_is_sooner_later_or_never():
    session = with_right_clocks()
    session.observe(reading_at(0))
    stamp = stamp_at(reading_at(0))
    session.wrote([b"k"], stamp, 60_000, deleted=False)
    session.touched([b"k"], [above(stamp)], 1_000)
    session.observe(reading_at(1_001))
    assert not is_stale(session, b"k", None)
    assert is_stale(session, b"k", rec.make(stamp, BODY))
    session.touched([b"k"], [above(stamp, 2)], ttl_ms=0)  # it never expires
    session.observe(reading_at(90_000))
    assert is_stale(session, b"k", None)


def test_a_miss_of_a_key_without_ttl_is_stale_even_after_a_touch():
    session = with_right_clocks()
    session.observe(reading_at(0))
    session.wrote([b"k"], stamp_at(reading_at(0)), ttl_ms=0, deleted=False)
    session.touched([b"k"], [stamp_at(reading_at(0))], 1000)
    session.observe(reading_at(5000))
    assert is_stale(session, b"k", None)


def test_a_read_of_an_expiring_key_is_remembered_with_its_expiry():
    session = with_right_clocks()
    record = rec.make(stamp_at(reading_at(0)), BODY, WALL_MS + 10)
    session.read([b"k"], [record])
    assert is_stale(session, b"k", None)
    session.read([b"k"], [rec.prolonged(record, WALL_MS + 20)])
    session.observe(reading_at(15))
    assert is_stale(session, b"k", None)
    session.observe(reading_at(20))
    assert not is_stale(session, b"k", None)
    assert not is_stale(session, b"k", record), "an expiry is no newer version"


EVENT_KINDS = st.sampled_from(["write", "read", "delete"])


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(0, 30), st.integers(1, 50), EVENT_KINDS)))
def test_the_last_keys_are_remembered_with_their_highest_stamp(events):
    """The model keeps the highest stamp of each key until 8 other keys were noted after it."""
    session = SeenStamps(keys_remembered=8)
    highest = {}
    raised_at = {}
    noted = []
    for number, clock, kind in events:
        key, stamp = b"%d" % number, stamp_at(clock)
        if kind == "read":
            session.read([key], [rec.make(stamp, BODY)])
        else:
            session.wrote([key], stamp, ttl_ms=0, deleted=kind == "delete")
        if stamp >= highest.get(key, b""):
            highest[key] = stamp
            raised_at[key] = len(noted)
        noted.append(key)
    assert len(session) <= 16
    for key, at in raised_at.items():
        if len(set(noted[at:])) > 8:
            continue
        assert not is_stale(session, key, rec.tombstone(highest[key]))
        older = int.from_bytes(highest[key][:8], "big") - 1
        assert is_stale(session, key, rec.make(stamp_at(older), BODY))
