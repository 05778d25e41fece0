"""Session guarantees at level ONE, and the stamps that a session remembers."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.client.machine.operation import ExpireOperation, TouchOperation
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import Expire, FailureCode, Read, ReadReply, Refused, Touch
from cluster.core.storage import record as rec
from cluster.core.storage.clock import above
from cluster.core.values import Level
from cluster.errors import Unavailable
from tests.client.kit.fakes import WALL_MS, address_of, stamp_at
from tests.client.kit.world import World, cluster, key_of

NAMES = ("n1", "n2", "n3")
BODY = b"\x01v"


def own_tables():
    """Return three nodes with a common ring and clock, each with copies of its own."""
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


@pytest.mark.parametrize("old", [None, rec.make(stamp_at(1), BODY)], ids=["absent", "older"])
def test_without_a_holder_of_what_was_seen_it_is_unavailable(old):
    world = own_tables()
    key = key_of(world.core.view, "n2")
    world.set(key)
    for node in world.nodes.values():
        node.table.clear()
        if old is not None:
            node.table[key] = old
    error = world.get(key, level=Level.ONE).outcomes[0]
    assert isinstance(error, Unavailable)
    assert "n1 answered something older" in str(error)
    levels = [m.level for messages in world.asked(Read).values() for m in messages]
    assert sorted(levels) == [Level.ONE] * 3 + [Level.ALL]
    assert world.get(b"other", level=Level.ONE).outcomes == [None]
    statistics = world.core.statistics()
    assert statistics.retries_refused == 0


def all_owners(since_ms, records=None):
    """Return the script of a node that finds these records at level ALL, and nothing at ONE."""

    def script(message):
        if type(message) is not Read:
            return NotImplemented
        found = [(records or {}).get(key) for key in message.keys]
        if message.level is not Level.ALL:
            return ReadReply(message.request_id, [None] * len(found), [], 3, 1)
        return ReadReply(message.request_id, found, [], 3, 3, since_ms)

    return script


def scripted(script, *keys):
    """Return a session that has seen these keys, with nodes that now answer by `script`."""
    world = own_tables()
    world.set(*keys)
    for node in world.nodes.values():
        node.script = script
    return world


def asked_levels(world):
    return sorted(m.level for messages in world.asked(Read).values() for m in messages)


def test_a_key_absent_on_all_replicas_without_data_loss_is_a_miss():
    world = scripted(all_owners(WALL_MS - 1), b"k")
    assert world.get(b"k", level=Level.ONE).outcomes == [None]
    assert asked_levels(world) == [Level.ONE] * 3 + [Level.ALL]
    assert world.get(b"k", level=Level.ONE).outcomes == [None]
    assert asked_levels(world) == [Level.ONE] * 4 + [Level.ALL], "the mark was dropped"


@pytest.mark.parametrize("since_ms", [0, WALL_MS, WALL_MS + 9])
def test_a_key_that_a_replica_may_have_lost_is_unavailable_not_a_miss(since_ms):
    world = scripted(all_owners(since_ms), b"k")
    for times in (1, 2):
        assert isinstance(world.get(b"k", level=Level.ONE).outcomes[0], Unavailable)
        assert asked_levels(world) == [Level.ONE] * 3 * times + [Level.ALL] * times


def test_a_record_read_from_all_replicas_is_returned_unless_it_is_stale():
    old, new = rec.make(stamp_at(1), BODY), rec.make(stamp_at(1 << 62), BODY)
    world = scripted(all_owners(WALL_MS - 1, {b"a": old, b"b": new}), b"a", b"b", b"c")
    older, newer, gone = world.get(b"a", b"b", b"c", level=Level.ONE).outcomes
    assert isinstance(older, Unavailable)
    assert newer == new
    assert gone is None


def test_if_not_all_owners_can_be_asked_it_stays_unavailable_and_says_why():
    def script(message):
        if type(message) is Read and message.level is Level.ALL:
            return Refused(message.request_id, FailureCode.UNAVAILABLE, "2 of 3 owners")
        return all_owners(0)(message)

    world = scripted(script, b"k")
    error = world.get(b"k", level=Level.ONE).outcomes[0]
    assert isinstance(error, Unavailable)
    assert "2 of 3 owners" in str(error)
    assert "older than this session has seen" in str(error)


def test_a_stamp_seen_during_a_read_of_all_replicas_is_remembered():
    session = SeenStamps()
    before, since = stamp_at(WALL_MS << 16), stamp_at((WALL_MS << 16) + 1)
    session.wrote([b"k"], before, 0, deleted=False)
    session.wrote([b"k"], since, 0, deleted=False)
    assert session.was_forgotten(b"k", before, WALL_MS - 1)
    assert session.is_stale(b"k", None)
    assert session.was_forgotten(b"k", since, WALL_MS - 1)
    assert not session.is_stale(b"k", None)


def test_reads_at_one_are_monotonic():
    world = own_tables()
    key = key_of(world.core.view, "n2")
    new, old = rec.make(stamp_at(9), BODY), rec.make(stamp_at(8), BODY)
    world.nodes[address_of("n2")].table[key] = new
    assert world.get(key, level=Level.ONE).outcomes == [new]
    for node in world.nodes.values():
        node.table[key] = old
    assert isinstance(world.get(key, level=Level.ONE).outcomes[0], Unavailable)
    assert world.get(key, level=Level.QUORUM).outcomes == [old], "other levels need no memory"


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
    again = [m.keys for messages in world.asked(Read).values() for m in messages]
    assert sorted(again, key=len)[:-1] == [[b"b"]] * (len(again) - 1)


@pytest.mark.parametrize("kind", [TouchOperation, ExpireOperation])
def test_another_end_at_one_is_for_what_the_session_has_written(kind):
    def end(key):
        operation = kind(Level.ONE, world.now + 2, [key], 1000)
        return world.submit(operation).outcomes[0]

    world = own_tables()
    key = key_of(world.core.view, "n2")
    at_n1, at_n2, at_n3 = (world.nodes[address_of(name)].table for name in NAMES)
    world.set(key)
    at_n3[key] = at_n2.pop(key)
    assert end(key), "only n3 has it"
    world.delete(key)
    at_n1[key] = at_n3[key] = at_n2[key]
    at_n2[key] = rec.make(stamp_at(1), BODY)
    assert end(key) == b"", "n2 does not know of its end"
    world.set(key)
    for table in (at_n1, at_n2, at_n3):
        table.clear()
    assert end(key) == b"", "all owners were asked"
    levels = [m.level for asked in world.asked(Touch | Expire).values() for m in asked]
    assert levels.count(Level.ALL) == 1


def test_a_deleted_key_may_disappear():
    session = SeenStamps()
    session.wrote([b"k"], stamp_at(5), 0, deleted=True)
    assert not session.is_stale(b"k", None)
    assert session.is_stale(b"k", rec.make(stamp_at(4), BODY))
    assert not session.is_stale(b"k", rec.tombstone(stamp_at(5)))


def test_an_expiring_key_may_disappear_once_it_has_expired():
    session = SeenStamps()
    session.observe(WALL_MS << 16)
    session.wrote([b"k"], stamp_at(WALL_MS << 16), 1000, deleted=False)
    assert session.is_stale(b"k", None)
    session.touched([b"k", b"absent"], [stamp_at(WALL_MS << 16), b""], 5000)
    session.observe(WALL_MS + 1001 << 16)
    assert session.is_stale(b"k", None), "the touch let it live on"
    session.observe(WALL_MS + 5000 << 16)
    assert not session.is_stale(b"k", None)
    assert not session.is_stale(b"absent", None)


def test_an_expire_counts_for_what_may_disappear_whether_it_is_sooner_later_or_never():
    session = SeenStamps()
    session.observe(WALL_MS << 16)
    stamp = stamp_at(WALL_MS << 16)
    session.wrote([b"k"], stamp, 60_000, deleted=False)
    session.touched([b"k"], [above(stamp)], 1_000)
    session.observe(WALL_MS + 1_001 << 16)
    assert not session.is_stale(b"k", None)
    assert session.is_stale(b"k", rec.make(stamp, BODY))
    session.touched([b"k"], [above(stamp, 2)], 0)
    session.observe(WALL_MS + 90_000 << 16)
    assert session.is_stale(b"k", None)


def test_a_miss_of_a_key_without_ttl_is_stale_even_after_a_touch():
    session = SeenStamps()
    session.observe(WALL_MS << 16)
    session.wrote([b"k"], stamp_at(WALL_MS << 16), 0, deleted=False)
    session.touched([b"k"], [stamp_at(WALL_MS << 16)], 1000)
    session.observe(WALL_MS + 5000 << 16)
    assert session.is_stale(b"k", None)


def test_a_read_of_an_expiring_key_is_remembered_with_its_expiry():
    session = SeenStamps()
    record = rec.make(stamp_at(WALL_MS << 16), BODY, WALL_MS + 10)
    session.read([b"k"], [record])
    assert session.is_stale(b"k", None)
    session.read([b"k"], [rec.prolonged(record, WALL_MS + 20)])
    session.observe(WALL_MS + 15 << 16)
    assert session.is_stale(b"k", None)
    session.observe(WALL_MS + 20 << 16)
    assert not session.is_stale(b"k", None)
    assert not session.is_stale(b"k", record), "an expiry is no newer version"


@given(st.lists(st.tuples(st.integers(0, 30), st.integers(1, 50), st.sampled_from("wrd"))))
def test_the_last_keys_are_remembered_with_their_highest_stamp(events):
    """The model keeps the highest stamp of each key until 8 other keys were noted after it."""
    session = SeenStamps(keys_remembered=8)
    highest = {}
    raised_at = {}
    noted = []
    for number, clock, kind in events:
        key, stamp = b"%d" % number, stamp_at(clock)
        if kind == "r":
            session.read([key], [rec.make(stamp, BODY)])
        else:
            session.wrote([key], stamp, 0, deleted=kind == "d")
        if stamp >= highest.get(key, b""):
            highest[key] = stamp
            raised_at[key] = len(noted)
        noted.append(key)
    assert len(session) <= 16
    for key, at in raised_at.items():
        if len(set(noted[at:])) > 8:
            continue
        assert not session.is_stale(key, rec.make(highest[key], BODY))
        older = int.from_bytes(highest[key][:8], "big") - 1
        assert session.is_stale(key, rec.make(stamp_at(older), BODY))
