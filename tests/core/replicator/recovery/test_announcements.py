"""Reports of recovering partitions and boots: repeated until confirmed.

`update` takes a bitmap of the recovering partitions, the known boots, and a bitmap of the
partitions that are not synced for the target.
"""

from cluster.core.messages.transfer import WarmBitsHeard
from cluster.core.replicator.recovery.announcements import AGAIN, PACE_S, PROGRESS_S, Announcements

BOOTS = [("n2", 5), ("n3", 6)]


def unsent_to_n2():
    announcements = Announcements()
    announcements.update(0b101, BOOTS)
    announcements.peer_up("n2", 5)
    return announcements


def due_message(announcements, now):
    ((_, message),) = announcements.due(now)
    return message


def confirm(announcements, message, boot=5):
    announcements.on_heard("n2", boot, WarmBitsHeard(message.version))


def test_a_peer_is_told_at_once_and_no_more_once_it_has_confirmed():
    announcements = unsent_to_n2()
    ((node, message),) = announcements.due(1.0)
    assert (node, message.warming, message.boots) == ("n2", b"\x05", BOOTS)
    assert announcements.due(1.0) == []
    confirm(announcements, message)
    assert announcements.wake_at is None
    assert announcements.due(100.0) == []


def test_an_unconfirmed_announcement_is_repeated_with_growing_pauses():
    announcements = unsent_to_n2()
    pauses, now = [], 1.0
    announcements.due(now)
    for _ in range(8):
        pauses.append(announcements.wake_at - now)
        now = announcements.wake_at
        assert len(announcements.due(now)) == 1
    assert abs(pauses[0] - AGAIN.first_s) < 1e-9
    assert pauses == sorted(pauses)
    assert abs(pauses[-1] - AGAIN.max_s) < 1e-9


def test_answers_carry_the_boots_until_the_peer_knows_them():
    announcements = unsent_to_n2()
    assert announcements.unheard_boots("n2") == BOOTS
    ((_, message),) = announcements.due(1.0)
    assert announcements.unheard_boots("n2") == BOOTS, "it may have been lost"
    confirm(announcements, message)
    assert announcements.unheard_boots("n2") == []
    announcements.update(0b100, BOOTS)
    assert announcements.unheard_boots("n2") == [], "it knows the boots; bits are no matter of acks"
    announcements.update(0b100, [("n2", 5), ("n3", 7)])
    assert announcements.unheard_boots("n2") == [("n2", 5), ("n3", 7)]


def test_an_announcement_leaves_out_the_confirmed_boots_of_third_nodes():
    announcements = unsent_to_n2()
    confirm(announcements, due_message(announcements, 1.0))
    announcements.update(0b101, [*BOOTS, ("n4", 7)])
    assert due_message(announcements, 2.0).boots == [("n2", 5), ("n4", 7)]
    later = [*BOOTS, ("n4", 7), ("n5", 8)]
    announcements.update(0b101, later)
    assert due_message(announcements, 3.0).boots == [("n2", 5), ("n4", 7), ("n5", 8)], (
        "it may have been lost"
    )
    announcements.peer_up("n2", 9)
    assert due_message(announcements, 4.0).boots == later, "a new boot knows nothing"


def test_a_stranger_gets_the_boots_with_every_answer():
    assert unsent_to_n2().unheard_boots("n9") == BOOTS


def test_changes_are_told_together_but_the_last_one_at_once():
    announcements = unsent_to_n2()
    announcements.due(1.0)
    announcements.update(0b1, BOOTS)
    assert abs(announcements.wake_at - (1.0 + PACE_S)) < 1e-9
    announcements.update(0, BOOTS)
    assert announcements.wake_at <= 1.0
    ((_, message),) = announcements.due(1.0)
    assert message.warming == b""


def test_that_a_little_less_is_lacking_for_a_target_is_told_now_and_then_and_the_end_at_once():
    announcements = unsent_to_n2()
    announcements.update(0, BOOTS, 0b111, epoch=2)
    ((_, message),) = announcements.due(1.0)
    confirm(announcements, message)
    announcements.update(0, BOOTS, 0b110, epoch=2)
    assert abs(announcements.wake_at - (1.0 + PROGRESS_S)) < 1e-9
    announcements.update(0, BOOTS, 0b100, epoch=2)
    ((_, message),) = announcements.due(1.0 + PROGRESS_S)
    assert message.unsynced == b"\x04"
    announcements.update(0, BOOTS, 0, epoch=2)
    assert len(announcements.due(1.0 + PROGRESS_S)) == 1


def test_a_peer_in_another_boot_knows_nothing_and_one_that_is_away_is_told_nothing():
    announcements = unsent_to_n2()
    ((_, message),) = announcements.due(1.0)
    confirm(announcements, message, boot=4)
    assert announcements.wake_at is not None, "only an earlier boot has confirmed"
    confirm(announcements, message)
    announcements.peer_down("n2")
    announcements.update(0, BOOTS)
    assert announcements.wake_at is None
    announcements.peer_up("n2", 5)
    assert len(announcements.due(2.0)) == 1
    announcements.peer_up("n2", 6)
    assert announcements.unheard_boots("n2") == BOOTS


def test_a_confirmation_of_what_was_never_told_confirms_nothing():
    announcements = unsent_to_n2()
    announcements.on_heard("n2", 5, WarmBitsHeard(1 << 40))
    assert announcements.unheard_boots("n2") == BOOTS
