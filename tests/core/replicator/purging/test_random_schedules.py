"""Whatever has happened before, healthy owners purge all tombstones and expired records."""

import pytest

from chaos._selftest.explore.calls import KEYS
from chaos._selftest.explore.replay import make_world, play_out
from chaos._selftest.explore.search import search

ROUNDS = 8
"""A repair, two comparisons to retire a register and two to remove it, and some to spare."""


def purge_all(world):
    """End the troubles, let each key end, and let all nodes compare and purge for long enough."""
    world.restore()
    world.play("ring n1 cancel")
    world.restore()
    world.play("delete n1 x; delete n1 y; ttl 50; set n1 z; heal")
    digits = "".join(name[1] for name in world.names)
    for _ in range(ROUNDS):
        world.play(f"age; compare {digits}; wait 2100; purge {digits}")


@pytest.mark.swarm
@pytest.mark.parametrize("theme", ["purging", "purged-expiry"])
def test_nothing_is_left_of_deleted_and_expired_keys(theme):
    for schedule, _ in search(1, 60, [theme]):
        world = make_world(schedule.setup)
        assert play_out(world, schedule.steps) is None, str(schedule)
        purge_all(world)
        for node in world.nodes.values():
            assert node.table.get_many(list(KEYS.values())) == [None] * 3, str(schedule)
            assert not node.table.retired_registers.count, str(schedule)
