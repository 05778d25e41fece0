"""When a node concludes that the fault is its own."""

import random

import pytest

from cluster.core.failure_detector.degradation import DEGRADED_S, OUT_OF_TOUCH_S, Degradation
from cluster.core.failure_detector.members import Members, SwimSettings
from cluster.core.failure_detector.probes import Probes
from cluster.core.messages.swim import MemberState


def degraded_for_s(*peers, reported):
    """Return how long a node is degraded if its peers are in these states."""
    members = Members("own", 1, SwimSettings(), random.Random(0))
    probes = Probes()
    degradation = Degradation(members, probes)
    degradation.reported_peers = reported
    for number, state in enumerate(peers):
        member = members.introduce(str(number), 1)
        member.spoken = member.boot
        member.linked = member.answers = state not in ("unreachable", "dead")
        member.state = MemberState.DEAD if state == "dead" else MemberState.ALIVE
        if state in ("overdue", "transferring"):
            probe = probes.begin(number, member.node_id, member.boot, now=-1.0, timeout_s=1.0)
            probe.is_behind_transfer = state == "transferring"
    for number, state in enumerate(peers):
        if state == "late":
            degradation.note_late(str(number), 0.0)
    degradation.review(0.0)
    return sum(degradation.holds_at(second) for second in range(100))


@pytest.mark.parametrize(
    ("peers", "reported", "expected_s"),
    [
        ("prompt prompt", 2, 0),
        ("prompt late", 2, 0),
        ("late late", 2, DEGRADED_S),
        ("late overdue", 2, OUT_OF_TOUCH_S),
        ("late transferring", 2, 0),
        ("prompt unreachable", 2, 0),
        ("late unreachable", 1, OUT_OF_TOUCH_S),
        ("late dead", 1, 0),
        ("late dead", 2, OUT_OF_TOUCH_S),
        ("dead dead", 1, OUT_OF_TOUCH_S),
        ("dead", 1, 0),
        ("late", 2, 0),
        ("prompt late dead dead", 2, 0),
        ("late late dead dead", 2, DEGRADED_S),
        ("prompt dead dead dead", 4, OUT_OF_TOUCH_S),
        ("prompt prompt late dead", 4, 0),
    ],
)
def test_a_node_is_degraded_by_most_of_the_peers_that_run(peers, reported, expected_s):
    assert degraded_for_s(*peers.split(), reported=reported) == expected_s
