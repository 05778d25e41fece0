"""Which partitions a client with a near cache follows, and how it handles invalidations."""

import random

import pytest

from cluster.client.machine.links import ClientLink
from cluster.client.machine.near_feed import IN_VAIN_MAX, Feed
from cluster.core.messages.invalidations import Changed, Follow
from cluster.core.messages.operations import Delete, Read, Settled
from cluster.core.types import Level, hash_of, partition_of, partition_shift
from tests.client.kit.fakes import address_of, ring_of, stamp_at
from tests.client.kit.world import World, cluster

RING = ring_of("n1", "n2", "n3")
SHIFT = partition_shift(RING.virtual_nodes)
KEYS = [b"key %d" % number for number in range(20)]
PARTITIONS_OF_KEYS = {partition_of(key, SHIFT) for key in KEYS}


class Heard:
    """A feed, and what it reports."""

    def __init__(self):
        self.changes, self.missed, self.held = [], [], set()
        self.feed = Feed(self._changed, self._missed, lambda _: self.held)

    def _changed(self, changes):
        self.changes.append(changes)
        return 0

    def _missed(self, partitions, count):
        assert count == RING.virtual_nodes
        self.missed.append(set(partitions))

    def asks(self, link, *keys, ring=RING):
        """Return the partitions that the feed follows after a read of these keys; None: they
        are unchanged.
        """
        messages = [Read(1, Level.QUORUM, 1.0, list(keys)), Settled(1)]
        asked = self.feed.asks(link, messages, ring)
        if not asked:
            return None
        (follow,) = asked
        assert type(follow) is Follow
        bits = int.from_bytes(follow.partitions, "little")
        return {each for each in range(RING.virtual_nodes) if bits >> each & 1}


def link_to(name):
    return ClientLink(f"{name}:1", None, node_id=name)


@pytest.fixture
def heard():
    return Heard()


def change(key, number):
    """Return an entry of a `Changed` message: the hash of a key, and its new stamp."""
    return hash_of(key).to_bytes(8, "big") + stamp_at(number)


def test_a_partition_is_followed_on_the_first_node_asked_for_its_keys(heard):
    first, second = link_to("n1"), link_to("n2")
    assert heard.asks(first, *KEYS[:10]) == {partition_of(key, SHIFT) for key in KEYS[:10]}
    assert heard.asks(first, *KEYS[:5]) is None
    assert heard.asks(second, *KEYS[:5]) is None, "one node is enough"
    assert heard.asks(first, *KEYS) == PARTITIONS_OF_KEYS
    delete = Delete(2, Level.QUORUM, 1.0, [b"other"])
    assert heard.feed.asks(second, [delete], RING)


def test_nothing_is_followed_without_a_ring(heard):
    assert heard.asks(link_to("n1"), *KEYS, ring=None) is None


def test_a_gap_in_the_numbers_ends_what_is_held(heard):
    link = link_to("n1")
    heard.asks(link, *KEYS)
    heard.feed.heard(link, Changed(1, change(KEYS[0], 1)))
    heard.feed.heard(link, Changed(2, change(KEYS[0], 2)))
    assert (heard.changes, heard.missed) == ([change(KEYS[0], 1), change(KEYS[0], 2)], [])
    heard.feed.heard(link, Changed(4, change(KEYS[1], 3)))
    assert heard.missed == [PARTITIONS_OF_KEYS]
    heard.feed.heard(link, Changed(5, b""))
    assert heard.missed == [PARTITIONS_OF_KEYS]


@pytest.mark.parametrize("end", ["lost", "dropped", "moved"])
def test_a_broken_feed_invalidates_its_partitions_and_they_are_followed_again(heard, end):
    link, other = link_to("n1"), link_to("n1")
    heard.asks(link, *KEYS)
    if end == "lost":
        heard.feed.lost(link)
    elif end == "dropped":
        heard.feed.heard(link, Changed(0, b""))
    ring = ring_of("n1", "n2") if end == "moved" else RING
    assert heard.asks(other, *KEYS, ring=ring) == PARTITIONS_OF_KEYS
    assert heard.missed == [PARTITIONS_OF_KEYS]
    heard.feed.heard(link, Changed(9, change(KEYS[0], 1)))
    assert heard.changes == [], "of a connection that is over"
    heard.feed.heard(other, Changed(1, change(KEYS[0], 1)))
    assert len(heard.changes) == 1


def test_partitions_without_cached_keys_are_unfollowed_after_useless_changes(heard):
    link = link_to("n1")
    heard.asks(link, *KEYS)
    heard.held = {partition_of(KEYS[0], SHIFT)}
    for number in range(1, IN_VAIN_MAX + 2):
        heard.feed.heard(link, Changed(number, change(KEYS[5], number)))
    assert heard.asks(link, KEYS[1]) == {partition_of(key, SHIFT) for key in KEYS[:2]}
    assert heard.asks(link, KEYS[5]) >= {partition_of(KEYS[5], SHIFT)}
    gone = {partition_of(key, SHIFT) for key in KEYS} - {
        partition_of(key, SHIFT) for key in KEYS[:2]
    }
    assert heard.missed == [gone], "an answer that is under way would not be told of"


def test_every_requested_partition_is_followed_on_exactly_one_connection():
    rng = random.Random(1)
    heard = Heard()
    links = [link_to("n1"), link_to("n2"), link_to("n3")]
    followed = {}
    for _ in range(500):
        link = rng.choice(links)
        if rng.random() < 0.1:
            heard.feed.lost(link)
            followed.pop(link, None)
            continue
        key = rng.choice(KEYS)
        asked = heard.asks(link, key)
        if asked is not None:
            followed[link] = asked
        assert sum(partition_of(key, SHIFT) in each for each in followed.values()) == 1


def test_a_partition_is_followed_at_its_owner_again_after_that_was_late():
    world = World(cluster("n1", "n2", "n3", replication_factor=1), [address_of("n1")])
    world.core.feed = Heard().feed
    view = world.core.view
    first, key = [each for each in KEYS if view.owners_of(each)[0] == "n1"][:2]
    world.hold_replies.add(address_of("n1"))
    world.get(first)
    world.advance(0.1)
    world.hold_replies.clear()
    world.release()
    for _ in range(5):
        world.get(key)
        world.advance(10)
    followed = int.from_bytes(world.asked(Follow)["n1"][-1].partitions, "little")
    assert followed >> view.partition_of(key) & 1
