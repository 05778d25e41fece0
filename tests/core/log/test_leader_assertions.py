"""A leader's assertions catch planted bugs at once, before a client could notice them."""

import pytest

from cluster.core.log.follower import Follower
from tests.core.log.kit.checker import check
from tests.core.log.kit.toy_world import led_by_n1
from tests.kit.edits import edited


def replace_a_member():
    """Write while n2 stands still, and then let it catch up from a copy."""
    world = led_by_n1()
    world.still_until["n2"] = world.now + 1
    world.write(b"a", b"2")
    world.lose_disk("n2")
    world.run_for(3)
    check(world)


PLANTED = {
    "commit is not noted": (
        "replication", "log.note_committed()", "chunks or log.note_committed()",
        "one entry at a time",
    ),
    "entry is not appended": (
        "replication", "self._replica.accept(entry)", "pass", "the log ends with the entry"
    ),
    "round does not end": (
        "replication", "self._phase, self._sender.urgent = RoundPhase.IDLE, ()",
        "self._sender.urgent = ()", "one round at a time",
    ),
    "minority is named": (
        "quorum", "sorted({*current, *target})", "current[:1]", "the members are a majority"
    ),
    "late owner is named": (
        "quorum", "owners.everyone and self.has_answered(x, True)", "owners.everyone",
        "members have all entries",
    ),
    "second image is begun": (
        "sender", "follower.become(FollowerState.COPYING, copy)",
        "self._begin_image(follower, copy, in_stages=True)", "IMAGING cannot become IMAGING",
    ),
}  # fmt: skip
"""The module, the edit, and the assertion that must then fail."""


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_bug_fails_an_assertion(name):
    module, old, new, message = PLANTED[name]
    edit = {"file": f"cluster/core/log/{module}.py", "old": old, "new": new}
    with edited(name, edit), pytest.raises(AssertionError, match=message):
        replace_a_member()


def test_no_assertion_fails_without_a_bug():
    replace_a_member()


def test_a_follower_that_has_lost_its_log_is_probed_and_then_gets_a_copy(monkeypatch):
    world, states = led_by_n1(), []

    def become(follower, state, *copy, real=Follower.become):
        states.append((follower.node, state.name))
        real(follower, state, *copy)

    monkeypatch.setattr(Follower, "become", become)
    world.toggle_link("n1", "n3")
    world.lose_disk("n3")
    world.run_for(3)
    assert states == [("n3", x) for x in ("PROBING", "IMAGING", "COPYING", "REPLICATING")]
    assert world.rows("n3") == world.rows("n1")
