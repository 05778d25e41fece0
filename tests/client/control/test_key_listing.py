"""One listing of keys, with each way to ask the owners, against a model of nodes."""

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from actors.testing import run_virtual, virtual
from cluster.client.control.key_listing import KeyListing, place_of
from cluster.client.control.owner_poll import OwnerPoll
from cluster.client.methods.listing import InTurn
from cluster.core.types import partition_of, partition_shift
from cluster.errors import Forbidden, InvalidValue, Unavailable

PARTITIONS = 8
KEYS = {b"%d" % number for number in range(30)}
POLLS = pytest.mark.parametrize(
    "poll",
    [OwnerPoll, lambda: OwnerPoll(first="a"), InTurn],
    ids=["all at once", "as few as needed", "in turn"],
)


def ring(epoch, names):
    shares = [{"id": name, "copies": PARTITIONS, "primaries": 0} for name in names]
    shares[0]["primaries"] = PARTITIONS
    return {"epoch": epoch, "nodes": shares}


class Nodes:
    """Nodes that hold keys. The one that is asked for the ring first stays in the first ring.

    `held` has the keys of each node, `fails` its error. `later` is a newer ring. `voting` has, for
    each recovering node, a hexadecimal mask of the partitions in which it votes.
    """

    def __init__(self, held, fails=None, later=None):
        self.held, self.fails = held, fails or {}
        self.first = ring(1, "abc")
        self.ring = later or self.first
        self.voting = {}

    async def control(self, topic, node=None, cursor="", limit=0):
        if node in self.fails:
            raise self.fails[node]
        if topic == "ring":
            return self.ring if node else self.first
        shift = partition_shift(PARTITIONS)
        places = sorted((0, partition_of(key, shift), key) for key in self.held.get(node, ()))
        page = [place for place in places if place > place_of(cursor)][:limit]
        after = f"{page[-1][1]:x}.{page[-1][2].hex()}" if len(page) == limit else None
        body = {"keys": [key for *_, key in page], "cursor": after}
        body |= {"epoch": self.ring["epoch"], "recovering": node in self.voting}
        body["voting"] = self.voting.get(node, "ff")
        return body

    async def listed(self, poll, limit=4):
        """Return each key with the number of owners that list it; no key may come twice."""
        found, cursor, listing = {}, "", KeyListing(self.control, poll)
        while cursor is not None:
            page = await listing.page(cursor, limit)
            assert not page.counts().keys() & found.keys()
            assert place_of(page.after) > place_of(cursor)
            found |= page.counts()
            cursor = page.after
        return found


@pytest.mark.slow
@POLLS
@given(
    st.dictionaries(st.binary(min_size=1, max_size=2), st.sampled_from(["ab", "ac", "bc", "abc"])),
    st.sampled_from(["", "a", "b", "c"]),
    st.integers(1, 5),
)
def test_each_key_of_a_majority_is_listed_once_whichever_owner_is_silent(
    poll, holders, silent, limit
):
    held = {name: {key for key, names in holders.items() if name in names} for name in "abc"}
    nodes = Nodes(held, {silent: Unavailable("down")})
    found = run_virtual(nodes.listed, poll(), limit)
    assert found.keys() == holders.keys()
    assert all(count <= len(set(holders[key]) - {silent}) for key, count in found.items())


@POLLS
@virtual()
async def test_a_page_is_listed_again_by_the_owners_of_a_newer_ring(poll):
    fails = {"c": Unavailable("down")}
    nodes = Nodes(dict.fromkeys("cde", KEYS), fails, ring(3, "cde"))
    assert await nodes.listed(poll()) == dict.fromkeys(KEYS, 2)


@POLLS
@virtual()
async def test_a_recovering_owner_counts_as_silent(poll):
    nodes = Nodes({"c": KEYS})
    nodes.voting = {"a": "0"}
    assert (await nodes.listed(poll())).keys() == KEYS
    nodes.fails = {"c": Unavailable("down")}
    with pytest.raises(Unavailable, match=r"a: it is recovering.*c: down"):
        await nodes.listed(poll())


@POLLS
@virtual()
async def test_a_refused_permission_is_not_taken_for_silence(poll):
    with pytest.raises(Forbidden):
        await Nodes({}, dict.fromkeys("abc", Forbidden("keys"))).listed(poll())


@POLLS
@virtual()
async def test_recovering_owners_are_enough_if_a_majority_of_each_partition_votes(poll):
    nodes = Nodes(dict.fromkeys("abc", KEYS))
    nodes.voting = {"a": "0f", "b": "f0"}
    assert await nodes.listed(poll()) == dict.fromkeys(KEYS, 2)
    nodes.voting["b"] = "70"  # in one partition, only c votes now
    with pytest.raises(Unavailable, match="recovering"):
        await nodes.listed(poll())


@POLLS
@virtual()
async def test_the_ring_is_asked_for_once_while_it_stays(poll):
    nodes, topics = Nodes(dict.fromkeys("abc", KEYS)), []
    control = nodes.control
    nodes.control = lambda topic, **asked: topics.append(topic) or control(topic, **asked)
    await nodes.listed(poll())
    assert topics.count("ring") == 1 < topics.count("keys") / 3


@pytest.mark.parametrize("cursor", ["5", "x.", "0.z", "0.0.0", "a/0."])
def test_a_text_that_no_node_would_take_is_no_cursor(cursor):
    with pytest.raises(InvalidValue):
        place_of(cursor)


@virtual()
async def test_a_patient_listing_does_not_spend_most_of_its_time_on_a_silent_owner():
    async def ask(owner):
        await trio.sleep(3600 if owner == "c" else 1)

    poll, began = OwnerPoll(patience_s=30), trio.current_time()
    for _ in range(100):
        await poll("abc", 1, ask)
    assert trio.current_time() - began == pytest.approx(100 + 30)
