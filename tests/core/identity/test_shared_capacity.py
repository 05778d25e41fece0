"""Tenants share places: the one with the most makes room."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.scheduling.shared_capacity import SharedCapacity

NEVER = float("inf")


class Places:
    """A `SharedCapacity` whose holders are tuples `(tenant, number, due)`.

    From the time `due` on, a holder counts as idle. `ended` lists those that had to make room.
    """

    def __init__(self, size):
        self.ended = []
        self.capacity = SharedCapacity(size, due=lambda holder: holder[2], end=self.ended.append)
        self.held = {}

    def enter(self, tenant, number, due=NEVER, now=0.0):
        holder = (tenant, number, due)
        before = len(self.ended)
        has_place = self.capacity.enter(tenant, holder, now)
        for gone in self.ended[before:]:
            self.held[gone[0]].remove(gone)
        if has_place:
            self.held.setdefault(tenant, []).append(holder)
        return has_place

    def leave(self, holder):
        self.capacity.leave(holder)
        self.held[holder[0]].remove(holder)

    def count(self, tenant):
        return len(self.held.get(tenant, ()))


def test_a_flood_from_one_address_keeps_nobody_out():
    places = Places(100)
    assert all(places.enter("flood", number) for number in range(100))
    assert not places.enter("flood", 100)
    for number in range(40):
        assert places.enter("web", number)
    assert places.ended == [("flood", number, NEVER) for number in range(40)], "the oldest first"


def test_the_idle_ones_make_room_among_equals():
    places = Places(3)
    for number, due in enumerate((5.0, NEVER, 2.0)):
        assert places.enter("web", number, due)
    assert not places.enter("web", 3, now=1.0)
    assert places.enter("web", 3, now=2.0)
    assert places.ended == [("web", 2, 2.0)]


def test_no_places_are_no_places():
    assert not Places(0).enter("web", 1)


@pytest.mark.slow
@given(
    st.integers(1, 8),
    st.lists(st.tuples(st.sampled_from("abcd"), st.sampled_from((0.0, 3.0, NEVER)), st.booleans())),
)
def test_a_smaller_tenant_gets_a_place_and_the_largest_makes_room(size, steps):
    places = Places(size)
    for now, (tenant, due, leaves) in enumerate(steps):
        if leaves and places.count(tenant):
            places.leave(places.held[tenant][0])
            continue
        before = {name: len(held) for name, held in places.held.items()}
        own, most = before.get(tenant, 0), max(before.values(), default=0)
        was_full, ended = sum(before.values()) == size, len(places.ended)
        has_place = places.enter(tenant, now, due, now)
        gone = places.ended[ended:]
        assert len(places.capacity) == sum(map(len, places.held.values())) <= size
        assert has_place or (was_full and own + 1 >= most)
        assert len(gone) == (was_full and has_place)
        for name, _, was_due in gone:
            assert before[name] == most, "one of the largest tenants makes room"
            assert own + 1 < most or was_due <= now
