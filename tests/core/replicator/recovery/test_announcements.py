"""Reports of recovering partitions and boots: repeated until confirmed."""

from cluster.core.messages.transfer import WarmBitsHeard
from cluster.core.replicator.recovery.announcements import AGAIN, PACE_S, PROGRESS_S, Announcements

BOOTS = [("n2", 5), ("n3", 6)]


def news():
    made = Announcements()
    made.update(0b101, BOOTS)
    made.peer_up("n2", 5)
    return made


def confirm(made, message, boot=5):
    made.on_heard("n2", boot, WarmBitsHeard(message.version))


def test_a_peer_is_told_at_once_and_no_more_once_it_has_confirmed():
    made = news()
    ((node, message),) = made.due(1.0)
    assert (node, message.warming, message.boots) == ("n2", b"\x05", BOOTS)
    assert made.due(1.0) == []
    confirm(made, message)
    assert made.wake_at is None
    assert made.due(100.0) == []


def test_an_unconfirmed_announcement_is_repeated_with_growing_pauses():
    made = news()
    pauses, now = [], 1.0
    made.due(now)
    for _ in range(8):
        pauses.append(made.wake_at - now)
        now = made.wake_at
        assert len(made.due(now)) == 1
    assert abs(pauses[0] - AGAIN.first_s) < 1e-9
    assert pauses == sorted(pauses)
    assert abs(pauses[-1] - AGAIN.max_s) < 1e-9


def test_answers_carry_the_boots_until_the_peer_knows_them():
    made = news()
    assert made.unheard_boots("n2") == BOOTS
    ((_, message),) = made.due(1.0)
    assert made.unheard_boots("n2") == BOOTS, "it may have been lost"
    confirm(made, message)
    assert made.unheard_boots("n2") == []
    made.update(0b100, BOOTS)
    assert made.unheard_boots("n2") == [], "it knows the boots; bits are no matter of acks"
    made.update(0b100, [("n2", 5), ("n3", 7)])
    assert made.unheard_boots("n2") == [("n2", 5), ("n3", 7)]


def test_an_announcement_leaves_out_the_confirmed_boots_of_third_nodes():
    made = news()
    confirm(made, made.due(1.0)[0][1])
    made.update(0b101, [*BOOTS, ("n4", 7)])
    assert made.due(2.0)[0][1].boots == [("n2", 5), ("n4", 7)]
    later = [*BOOTS, ("n4", 7), ("n5", 8)]
    made.update(0b101, later)
    assert made.due(3.0)[0][1].boots == [("n2", 5), ("n4", 7), ("n5", 8)], "it may have been lost"
    made.peer_up("n2", 9)
    assert made.due(4.0)[0][1].boots == later, "a new boot knows nothing"


def test_a_stranger_gets_the_boots_with_every_answer():
    assert news().unheard_boots("n9") == BOOTS


def test_changes_are_told_together_but_the_last_one_at_once():
    made = news()
    made.due(1.0)
    made.update(0b1, BOOTS)
    assert abs(made.wake_at - (1.0 + PACE_S)) < 1e-9
    made.update(0, BOOTS)
    assert made.wake_at <= 1.0
    ((_, message),) = made.due(1.0)
    assert message.warming == b""


def test_that_a_little_less_is_lacking_for_a_target_is_told_now_and_then_and_the_end_at_once():
    made = news()
    made.update(0, BOOTS, 0b111, epoch=2)
    ((_, message),) = made.due(1.0)
    confirm(made, message)
    made.update(0, BOOTS, 0b110, epoch=2)
    assert abs(made.wake_at - (1.0 + PROGRESS_S)) < 1e-9
    made.update(0, BOOTS, 0b100, epoch=2)
    ((_, message),) = made.due(1.0 + PROGRESS_S)
    assert message.unsynced == b"\x04"
    made.update(0, BOOTS, 0, epoch=2)
    assert len(made.due(1.0 + PROGRESS_S)) == 1


def test_a_peer_in_another_boot_knows_nothing_and_one_that_is_away_is_told_nothing():
    made = news()
    ((_, message),) = made.due(1.0)
    confirm(made, message, boot=4)
    assert made.wake_at is not None, "another life of it has confirmed"
    confirm(made, message)
    made.peer_down("n2")
    made.update(0, BOOTS)
    assert made.wake_at is None
    made.peer_up("n2", 5)
    assert len(made.due(2.0)) == 1
    made.peer_up("n2", 6)
    assert made.unheard_boots("n2") == BOOTS


def test_a_confirmation_of_what_was_never_told_confirms_nothing():
    made = news()
    made.on_heard("n2", 5, WarmBitsHeard(1 << 40))
    assert made.unheard_boots("n2") == BOOTS
