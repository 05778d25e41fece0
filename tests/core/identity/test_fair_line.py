"""The rule for turns, in a loop that gives each connection its turn as soon as it is called.

The arguments of `next_cycle` are how long the node was busy after the last cycle, and the time.
"""

import random
from collections import Counter

import attrs
import pytest

from cluster.core.scheduling.fair_queue import (
    CYCLE_WORK,
    FINISHING_S,
    LONG_WAIT_S,
    OUT_OF_ORDER_S,
    OUT_OF_ORDER_SHARE,
    SLOW_PASS_S,
    TURN_WORK,
    FairAccount,
    FairLine,
    LinePlace,
)

SMALL_WORK = 33


@attrs.define(eq=False)
class Connection:
    work: int
    account: FairAccount = attrs.field(factory=FairAccount)
    place: LinePlace = attrs.field(factory=LinePlace)

    def enter(self, line, now=0.0, is_again=True):
        self.place.last_work = self.work
        line.enter(self.account, self.place, self, now, is_again=is_again)


def played(connections, cycles):
    """Yield the line and the called connections of each cycle. These line up again at once."""
    line = FairLine()
    for each in connections:
        each.enter(line)
    for _ in range(cycles):
        called = line.next_cycle(0.0, 0.0)
        yield line, called
        for each in called:
            each.enter(line)


@pytest.mark.parametrize("seed", range(10))
def test_accounts_get_equal_work_whatever_their_connections_and_turns(seed):
    rng = random.Random(seed)
    accounts = [FairAccount() for _ in range(rng.randint(2, 4))]
    sizes = {account: rng.randint(TURN_WORK, 3 * TURN_WORK) for account in accounts}
    connections = [
        Connection(sizes[account], account)
        for account in accounts
        for _ in range(rng.randint(1, 9))
    ]
    work = Counter()
    for _, called in played(connections, 1500):
        for each in called:
            work[each.account] += each.work
    assert max(work.values()) < 1.15 * min(work[account] for account in accounts)


@pytest.mark.parametrize("seed", range(10))
def test_a_cycle_has_a_limit_and_no_connection_starves(seed):
    rng = random.Random(seed)
    connections = [Connection(rng.choice((SMALL_WORK, 200, TURN_WORK))) for _ in range(100)]
    served = set()
    for line, called in played(connections, 100):
        assert line.room == CYCLE_WORK
        assert sum(each.work for each in called[:-1]) < CYCLE_WORK
        assert all(each.work < TURN_WORK for each in called[:-1]), "a full turn ends its cycle"
        served.update(called)
    assert served == set(connections)


def test_small_turns_share_a_cycle():
    [(_, called)] = played([Connection(SMALL_WORK) for _ in range(500)], 1)
    assert len(called) == CYCLE_WORK // SMALL_WORK + 1


@pytest.mark.parametrize("floods", [1, 4, 16, 200])
def test_a_quiet_connection_passes_those_that_flood(floods):
    flooding = [Connection(TURN_WORK) for _ in range(floods)]
    *_, (line, _) = played(flooding, 3 * floods + 1)
    quiet = Connection(SMALL_WORK)
    quiet.enter(line)
    assert line.next_cycle(0.0, 0.0)[0] is quiet


def crowded_line(*, is_again):
    """Return a line of more connections than a cycle takes, and those in the order of arrival.

    Each has had its share, the last one the least. So the fair order begins with the last.
    """
    line = FairLine()
    crowd = [Connection(SMALL_WORK, place=LinePlace(next_start=1000 - at)) for at in range(500)]
    for each in crowd:
        each.enter(line, now=0.0, is_again=is_again)
    return line, crowd


def test_after_a_long_wait_connections_go_in_their_order_and_leave_room_for_a_quiet_one():
    line, crowd = crowded_line(is_again=False)
    quiet = Connection(SMALL_WORK)
    quiet.enter(line, now=OUT_OF_ORDER_S, is_again=False)
    called = line.next_cycle(0.0, OUT_OF_ORDER_S)
    in_order_of_arrival = int(OUT_OF_ORDER_SHARE * CYCLE_WORK / SMALL_WORK) + 1
    assert called[: in_order_of_arrival + 2] == [*crowd[:in_order_of_arrival], quiet, crowd[-1]]
    while line:
        called += line.next_cycle(0.0, OUT_OF_ORDER_S)
    assert Counter(called) == Counter([*crowd, quiet])
    assert not any(each.account.in_line for each in called)


@pytest.mark.parametrize(("is_again", "waited_s"), [(True, 60.0), (False, OUT_OF_ORDER_S - 0.01)])
def test_neither_a_flood_nor_a_short_wait_goes_out_of_order(is_again, waited_s):
    line, crowd = crowded_line(is_again=is_again)
    assert line.next_cycle(0.0, waited_s)[0] is crowd[-1]


def test_a_waiter_that_is_dropped_leaves_its_account():
    line = FairLine()
    first, second = Connection(SMALL_WORK), Connection(SMALL_WORK)
    first.enter(line)
    second.enter(line)
    assert line.first is first
    line.drop_first()
    assert (first.account.in_line, second.account.in_line) == (0, 1)
    assert line.next_cycle(0.0, 0.0) == [second]


def test_a_burst_that_fits_its_time_is_never_overdue():
    line = FairLine()
    Connection(TURN_WORK).enter(line, now=100.0, is_again=False)
    assert not line.is_overdue(arrived_at=100.0, deadline=102.0, now=101.9)
    assert line.is_overdue(arrived_at=100.0, deadline=102.0, now=102.1)


def test_at_a_node_that_stays_behind_a_request_is_overdue_after_half_of_its_time():
    line = FairLine()
    connection = Connection(TURN_WORK)
    connection.enter(line, now=100.0, is_again=False)
    line.next_cycle(0.0, 0.0)
    connection.enter(line, now=104.0, is_again=True)
    Connection(SMALL_WORK).enter(line, now=104.0, is_again=False)
    assert not line.is_overdue(arrived_at=104.0, deadline=106.0, now=104.9)
    assert line.is_overdue(arrived_at=104.0, deadline=106.0, now=105.1)
    assert not line.is_overdue(arrived_at=100.0, deadline=110.0, now=105.1), "it has more time"


def test_a_node_that_has_caught_up_takes_the_next_burst_whole():
    line = FairLine()
    connection = Connection(TURN_WORK)
    connection.enter(line, now=100.0, is_again=False)
    line.next_cycle(0.0, 0.0)
    connection.enter(line, now=200.0, is_again=False)
    assert not line.is_overdue(arrived_at=200.0, deadline=202.0, now=201.5)


def test_cycles_shrink_while_the_node_is_slow_to_finish_them_and_grow_back():
    line, rooms = FairLine(), []
    for finished_in_s in [2 * FINISHING_S] * 5 + [0.0] * 40:
        line.next_cycle(finished_in_s, 0.0)
        rooms.append(line.room)
    assert rooms[:5] == [1000] + [TURN_WORK] * 4
    assert rooms[5:] == sorted(rooms[5:])
    assert rooms[-1] == CYCLE_WORK


def test_a_slow_pass_ends_the_cycle_and_leaves_the_next_one_whole():
    line = FairLine()
    line.note_lag(SLOW_PASS_S / 2)
    assert line.room == CYCLE_WORK
    line.note_lag(2 * SLOW_PASS_S)
    assert line.room == 0
    line.next_cycle(0.0, 0.0)
    assert line.room == CYCLE_WORK


def test_a_node_that_needs_small_cycles_refuses_although_its_line_was_empty():
    line = FairLine()
    line.next_cycle(3 * FINISHING_S, 99.0)
    line.next_cycle(0.0, 99.5)
    Connection(TURN_WORK).enter(line, now=100.0, is_again=False)
    assert not line.is_overdue(arrived_at=100.0, deadline=102.0, now=100.9)
    assert line.is_overdue(arrived_at=100.0, deadline=102.0, now=101.1)


@pytest.mark.parametrize(("finished_in_s", "wait_s_max"), [(0.25, 0.75), (5.0, 0.5)])
def test_the_time_of_a_slow_cycle_counts_as_waited(finished_in_s, wait_s_max):
    line = FairLine()
    line.next_cycle(finished_in_s, 0.0)
    assert not line.is_overdue(arrived_at=0.0, deadline=2.0, now=wait_s_max - 0.01)
    assert line.is_overdue(arrived_at=0.0, deadline=2.0, now=wait_s_max + 0.01)


def test_after_a_long_wait_full_turns_share_a_cycle_and_grow():
    line = FairLine()
    for _ in range(30):
        Connection(TURN_WORK).enter(line)
    assert len(line.next_cycle(0.0, now=LONG_WAIT_S / 2)) == 1
    assert len(line.next_cycle(0.0, now=LONG_WAIT_S)) == CYCLE_WORK // TURN_WORK
    sizes = [line.turn_work(times * LONG_WAIT_S) for times in (0, 1, 2, 1000)]
    assert sizes == [TURN_WORK, TURN_WORK, 2 * TURN_WORK, CYCLE_WORK]
    line.room = -5
    assert line.turn_work(1000.0) == TURN_WORK, "a connection that was called has its turn"


def test_a_pass_begins_a_new_cycle_only_while_no_connection_waits():
    line = FairLine()
    line.room = 0
    line.note_pass()
    assert line.room == CYCLE_WORK
    line.room = 0
    Connection(TURN_WORK).enter(line)
    line.note_pass()
    assert line.room == 0
