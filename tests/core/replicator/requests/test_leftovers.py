"""Some time after any troubles, coordinators keep no request and no round."""

import pytest

from chaos._selftest.explore.replay import make_world, play_out
from chaos._selftest.explore.search import search

GAUGES = ("requests_pending", "rounds_read", "rounds_write", "rounds_register", "registers_busy")


@pytest.mark.slow
def test_nothing_is_left_of_a_schedule():
    for schedule, _ in search(0, 60, ("batches", "moving", "levels", "direct")):
        world = make_world(schedule.setup)
        assert play_out(world, schedule.steps) is None, str(schedule)
        world.restore()
        world.play("wait 31000")
        for node in world.nodes.values():
            gauges = node.coordinator.gauges()
            assert not [name for name in GAUGES if gauges[name]], str(schedule)
        assert not any(client.calls for client in world.clients.values()), str(schedule)
