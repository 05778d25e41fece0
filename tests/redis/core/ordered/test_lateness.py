"""A node's own verdict on a leader, from the delays of its surveys."""

import random
from types import SimpleNamespace

import pytest

from cluster.redis.core.ordered.sending import lateness

OWNERS = "n1", "n2", "n3"


@pytest.mark.parametrize(("first_s", "is_replaced"), [(0.025, True), (0.055, False)])
def test_a_leader_is_compared_with_one_that_another_node_has_replaced(
    monkeypatch, first_s, is_replaced
):
    """This node finds the first leader prompt either way, and the second one late."""
    sent = []
    monkeypatch.setattr(lateness, "send_by", lambda _host, *survey: sent.append(survey))
    scheduler = SimpleNamespace(now=0.0, nudge=lambda: None)
    host = SimpleNamespace(
        node="n4", reachable=OWNERS, rng=random.Random(1), clock=lambda: scheduler.now,
        owners=lambda _: SimpleNamespace(current=OWNERS),
    )  # fmt: skip
    watch = lateness.LeaderLateness(scheduler, host, 16)

    def finds_late(leader, leader_s):
        for _ in range(30):
            began = scheduler.now
            watch.note_slow_batch()
            if watch.judge(leader):
                return True
            for way, node, _, survey in sent:
                scheduler.now = began + (leader_s if node == leader else 0.0125)
                answer = SimpleNamespace(number=survey.number, abilities=(), long_work_ms=0)
                watch.on_surveyed(node, answer, way)
            sent.clear()
            scheduler.now = began + 0.25
        return False

    assert not finds_late("n1", first_s)
    assert finds_late("n2", 0.08) is is_replaced
