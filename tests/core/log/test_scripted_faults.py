"""Rare orders of events in the replicated log, each played on purpose."""

from types import SimpleNamespace

import attrs
import pytest

from chaos._selftest.explore.log_disk import ModelDisk
from cluster.core.log.entries import START, LogGap, Position
from cluster.core.log.follower import HEARTBEAT_S
from cluster.core.log.messages import LogAppend, LogCopy, LogStatus, LogSurveyed
from cluster.core.log.register import VALUE_BYTES_MIN, Registration, registration_of
from cluster.core.log.relays import Relayed
from cluster.core.log.replica import RETRY_S
from cluster.core.log.takeover import GAPS_MAX, _gaps_with
from cluster.core.messages.operations import Atomic
from tests.core.log.kit.checker import check
from tests.core.log.kit.toy_world import LIMITS, ScriptedWorld, led_by_n1


def is_copy(_sender, _receiver, message):
    return isinstance(message, LogCopy)


def test_a_member_with_an_old_disk_does_not_lead_while_another_has_more():
    world = led_by_n1(has_disks=True)
    world.back_up("n2")
    world.write(b"a", b"2")
    world.restore("n2")
    world.cut_power("n1")
    world.cut_power("n3")
    assert world.elect("n2") == "n1"
    assert world.read(b"a") == b"2"


def test_a_restarted_member_waits_for_a_slow_one_that_may_have_more():
    world = led_by_n1(has_disks=True)
    world.back_up("n2")
    world.write(b"a", b"2")
    world.restore("n2")
    world.cut_power("n1")
    world.cut_power("n3")
    world.still_until["n1"] = world.now + 0.5
    world.elect("n2", avoided="n1")  # n2 may replace n1 once it has caught up
    assert world.read(b"a") == b"2"


def test_a_member_with_an_old_disk_does_not_lead_if_a_later_commit_is_known(monkeypatch):
    monkeypatch.setattr(ModelDisk, "compact", lambda _: None)
    world = led_by_n1(has_disks=True, limits=attrs.evolve(LIMITS, part_bytes=100_000))
    world.run_node = lambda node: node.run()  # the check for lost wake-ups would apply entries
    world.back_up("n2")
    # Under load, every request has entries, and an owner applies several of them together.
    world.is_lost = lambda *sent: isinstance(sent[2], LogAppend) and not sent[2].pieces
    for value in (b"2", b"3"):
        world.write(b"a", value)
    world.run_for(0.1)
    world.is_lost = lambda *_: False
    world.still_until["n1"] = world.now + 3
    world.restore("n2")
    world.restart("n1")
    world.elect("n2", avoided="n1")  # n2 may replace n1 once it has caught up
    assert world.read(b"a") == b"3"


def test_a_takeover_drops_the_gap_of_a_failed_one_and_repeats_add_none():
    def gaps_after(last, term):
        before = Registration(position=Position(5, 1), gaps=(failed,))
        candidate = SimpleNamespace(registration=before, is_witnessed=False)
        return [*_gaps_with(LogGap(Position(*last), term), candidate)]

    failed = LogGap(Position(5, 10), 8)
    assert gaps_after((8, 11), 9) == [failed]
    assert gaps_after((5, 11), 9) == [((5, 11), 9)]
    assert gaps_after((5, 7), 9) == [failed, ((5, 7), 9)]


def test_commits_during_a_takeover_do_not_fall_into_its_gap():
    """n2 hears only from the restarted n3, so it records a gap. Meanwhile n1 goes on committing."""
    world, held = led_by_n1(has_disks=True), []
    world.is_lost = lambda sender, receiver, message: (
        sender == "n1" and (receiver == "n3" or isinstance(message, LogSurveyed))
    )
    world.cut_power("n3")
    serve = world.serve
    world.serve = lambda *call: held.append(call) if isinstance(call[1], Atomic) else serve(*call)
    world.displace("n2", "n1")
    world.run_until(lambda: held)
    world.write(b"a", b"2")
    world.write(b"a", b"3")
    world.serve, world.is_lost = serve, lambda *_: False
    serve(*held[0])
    world.run_for(5)
    world.restart_all()
    world.elect("n1")
    world.run_for(5)
    assert world.read(b"a") == b"3"
    check(world)


def test_the_smallest_register_holds_all_gaps():
    term, names = 1 << 50, tuple(f"{number:064}" for number in range(10))
    position = Position(term, term)
    full = Registration(
        names[0], term, term, names, position, b"", (LogGap(position, term),) * GAPS_MAX
    )
    assert len(full.written()) <= VALUE_BYTES_MIN
    assert registration_of(full.written()) == full


def test_a_late_copy_does_not_replace_the_log_of_a_member():
    """n3 seems to need a copy, but then catches up from entries that were delayed."""
    world = led_by_n1()
    world.is_lost = lambda _, receiver, message: (
        receiver == "n3" and (isinstance(message, LogCopy) or bool(getattr(message, "pieces", ())))
    )
    world.write(b"a", b"2")
    world.run_for(0.2)
    entries = [x for _, to, x in world.sent if to == "n3" and getattr(x, "pieces", ())][-1]
    world.replica("n1").log.trim(entries.committed, 0)
    world.sent.clear()
    world.run_until(lambda: any(is_copy(*each) for each in world.sent))
    late_copy = next(each[2] for each in world.sent if is_copy(*each))
    world.inject("n1", "n3", entries)
    world.run_for(0.5)
    world.is_lost = lambda _, receiver, __: receiver == "n2"
    world.write(b"a", b"3")
    assert world.replica("n1").members == ("n1", "n3")
    world.inject("n1", "n3", late_copy)
    assert world.replica("n3").log.last == world.replica("n1").log.last


def test_a_copy_begins_again_if_its_receiver_has_dropped_it_unnoticed():
    world = led_by_n1()
    world.fill()
    world.lose_disk("n3")
    world.run_until(lambda: world.replica("n3")._copied[1] >= 2)
    world.overrun.add("n3")
    world.is_lost = lambda _, __, message: (
        isinstance(message, Relayed) or (isinstance(message, LogStatus) and message.is_overrun)
    )
    world.run_for(1)
    world.overrun.clear()
    world.run_for(RETRY_S + 2)
    assert world.rows("n3") == world.rows("n1")


def test_a_leader_keeps_no_image_for_an_owner_that_it_cannot_reach():
    world = led_by_n1()
    world.is_lost = is_copy
    world.lose_disk("n3")
    world.run_for(HEARTBEAT_S + 0.1)
    follower = world.nodes["n1"].replication.followers["n3"]
    assert follower.copy is not None
    world.toggle_link("n1", "n3")
    world.run_for(0.1)
    assert follower.copy is None


@pytest.mark.parametrize(("growth_bytes", "is_kept"), [(1_000_000, True), (0, False)])
def test_the_backlog_for_a_copy_does_not_make_the_leader_full(growth_bytes, is_kept):
    world = led_by_n1()
    world.growth_bytes = growth_bytes
    world.fill()
    world.is_lost = is_copy
    world.lose_disk("n3")
    world.run_for(HEARTBEAT_S + 0.1)
    world.fill()
    assert (world.replica("n1").log.entries_bytes > 30_000) == is_kept


def test_a_member_with_too_little_memory_keeps_its_rows_when_a_term_begins():
    world = led_by_n1()
    world.overrun.add("n2")
    world.run_for(HEARTBEAT_S + 0.1)
    last = world.replica("n2").log.last
    world.restart("n1")
    world.run_for(RETRY_S)
    world.is_lost = lambda _, receiver, __: receiver == "n3"  # so n2 stays a member
    world.displace("n1", "n2")
    world.run_for(0.5)
    assert world.replica("n2").promised > last.term
    assert world.replica("n2").log.last == last


def test_a_replaced_leader_does_not_send_the_log_that_its_successor_has_emptied():
    world = led_by_n1()
    replica = world.replica("n1")
    world.serve = lambda *_: None  # its term cannot end while it waits for the register
    world.is_lost = lambda _, receiver, __: receiver == "n2"
    world.start_write("n1", b"a", b"2")
    world.run_for(0.2)
    first_part = LogCopy(
        replica.promised + 1, replica.log.origin, 1, replica.life, 1, 0, False, START, (), (), False
    )
    world.inject("n2", "n1", first_part)
    world.run_for(1.5)
    assert world.replica("n3").log.origin


def test_an_owner_does_not_keep_the_first_rows_of_a_leader_that_never_committed():
    world = ScriptedWorld()
    world.nodes["n1"].first_rows = {b"old": b"row"}
    world.displace("n1", None)
    world.run_until(lambda: world.rows("n2") or world.rows("n3"))
    world.restart("n1")
    world.elect("n1")
    world.run_for(5)
    assert [*map(world.rows, world.names)] == [{}] * 3


def test_a_former_owner_with_the_last_copy_keeps_it_and_leads():
    world = led_by_n1(names=("n1", "n2", "n3", "n4", "n5", "n6"))
    world.run_for(5)
    world.lose_disk("n1")
    world.lose_disk("n2")
    world.use_owners(("n4", "n5", "n6"), ("n4", "n5", "n6"))
    world.run_for(30)
    assert world.elect("n4") == "n3"
    assert world.read(b"a") == b"1"
    assert world.log_events["POSSIBLE_LOSS"] == 1


def test_the_application_decides_how_a_log_continues_that_all_owners_have_lost():
    world = led_by_n1()
    for name in world.names:
        world.lose_disk(name)
    leader = world.elect("n1")
    assert world.rows(leader) == {b"lost": b"all owners have lost its rows: start again"}
    assert world.log_events["LOST"] == 1


def test_a_full_owner_that_was_reached_through_a_relay_stops_counting_when_it_dies():
    world = led_by_n1()
    world.full.add("n3")
    world.toggle_link("n1", "n3")
    world.run_for(5)
    replication = world.nodes["n1"].replication
    assert replication.is_full
    world.still_until["n3"] = world.now + 60
    world.run_for(5)
    assert not replication.is_full


def test_owners_that_reach_each_other_only_through_another_node_commit_and_take_over():
    world = led_by_n1(names=("n1", "n2", "n3", "n4"))
    world.is_lost = lambda sender, receiver, _: "n4" not in (sender, receiver)
    world.write(b"a", b"2")
    world.still_until["n1"] = world.now + 20
    assert world.elect("n4") == "n2"
    assert world.read(b"a") == b"2"
    world.is_lost = lambda *_: False
    world.run_for(30)
    world.sent.clear()
    world.write(b"a", b"3")
    assert not [each for _, _, each in world.sent if isinstance(each, Relayed)]


def test_one_copy_suffices_although_much_is_written_meanwhile():
    world = led_by_n1()
    world.fill()
    world.log_events.clear()
    world.lose_disk("n3")
    world.run_until(lambda: world.log_events["COPYING"])
    world.still_until["n3"] = world.now + 1
    for number in range(40):
        world.write(b"new%d" % number, bytes(300))
    world.run_for(5)
    assert world.log_events["COPYING"] == 1
    check(world)
    assert world.replica("n1").log.entries_bytes <= LIMITS.entries_bytes
