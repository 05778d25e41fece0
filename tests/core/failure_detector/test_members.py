"""Updates about members: which take precedence, and which are refused."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.failure_detector.detector import NEWS_MAX, Swim
from cluster.core.failure_detector.dissemination import (
    NEWS_BYTES_PER_MESSAGE,
    NEWS_PER_MESSAGE,
    GossipQueue,
)
from cluster.core.failure_detector.lifeguard import OwnTime, Suspicion
from cluster.core.failure_detector.members import (
    BOOT_SLACK_MS,
    COUNTER_LEAP_MAX,
    Members,
    SwimSettings,
)
from cluster.core.failure_detector.probes import INDIRECT_PROBES_MAX
from cluster.core.messages.swim import (
    COUNTER_MAX,
    Ack,
    Gossip,
    MemberState,
    Ping,
    PingRequest,
    StateList,
    SwimUpdate,
    precedence,
    size_of,
    update_bytes,
)
from cluster.core.types import COUNTER_BITS
from cluster.wire.codec import Codec

WALL_MS = 1_700_000_000_000
BOOT = (WALL_MS - 1000) << COUNTER_BITS
ALIVE, SUSPECT, DEAD, LEFT = MemberState

NEWS = st.builds(
    SwimUpdate,
    st.sampled_from(["n2", "n3"]),
    st.sampled_from([BOOT, BOOT + 1]),
    st.integers(0, 3),
    st.sampled_from(MemberState),
    st.sampled_from(["", "n3", "n4"]),
)


def table():
    members = Members("n1", BOOT, SwimSettings(), random.Random(1))
    for node in ("n2", "n3", "n4"):
        members.introduce(node, BOOT)
    return members


def swim():
    machine = Swim("n1", BOOT, SwimSettings(), random.Random(1), now=0.0)
    for node in ("n2", "n3", "n4"):
        machine.linked(node, BOOT, 0.0)
    return machine


def precedences(members):
    return {node: precedence(member.news()) for node, member in members.known.items()}


@pytest.mark.slow
@given(st.lists(NEWS, max_size=12), st.randoms())
def test_member_tables_converge_on_the_same_updates_in_any_order(news, chance):
    one, other = table(), table()
    for each in news:
        one.hear(each, "n4", 0.0, WALL_MS)
    shuffled = [*news, *news]
    chance.shuffle(shuffled)
    for each in shuffled:
        other.hear(each, "n4", 0.0, WALL_MS)
    assert precedences(one) == precedences(other)
    assert one.digest() == other.digest()


@pytest.mark.slow
@given(st.lists(NEWS, max_size=12), NEWS)
def test_nothing_ever_goes_back(news, last):
    members = table()
    for each in news:
        members.hear(each, "n4", 0.0, WALL_MS)
    before = precedences(members)
    members.hear(last, "n4", 0.0, WALL_MS)
    assert all(after >= before[node] for node, after in precedences(members).items())


@pytest.mark.slow
@given(st.integers(0, COUNTER_MAX - 1), st.sampled_from([SUSPECT, DEAD, LEFT]))
def test_a_node_refutes_any_accusation_with_a_higher_counter(counter, state):
    members = table()
    members.hear(SwimUpdate("n1", BOOT, counter, state), "n2", 0.0, WALL_MS)
    assert precedence(members.own_news()) > (BOOT, counter, state)
    assert members.counter == counter + 1
    assert members.gossip_queue.take(3)[0] == members.own_news()


@pytest.mark.parametrize(
    "news",
    [
        SwimUpdate("n2", (WALL_MS + BOOT_SLACK_MS + 501) << COUNTER_BITS, 0, DEAD),
        SwimUpdate("n2", BOOT, COUNTER_LEAP_MAX + 1, DEAD),
        SwimUpdate("n2", BOOT, COUNTER_MAX + 1, ALIVE),
        SwimUpdate("n2", BOOT, 0, SUSPECT, by="n2"),
        SwimUpdate("n2", BOOT, 0, SUSPECT, by="nobody"),
        SwimUpdate("n1", BOOT + 1, 0, DEAD),
        SwimUpdate("n1", BOOT, COUNTER_MAX, DEAD),
        SwimUpdate("n1", BOOT, 1 << 63, ALIVE),
    ],
)
def test_an_impossible_update_is_refused_and_counted(news):
    members = table()
    before = precedences(members), members.own_news()
    members.hear(news, "n3", 0.0, WALL_MS)
    assert (precedences(members), members.own_news()) == before
    assert members.counters.news_refused == 1


def test_news_of_strangers_are_ignored_and_counted():
    members = table()
    for number in range(10_000):
        members.hear(SwimUpdate(f"x{number}", BOOT, 0, ALIVE), "n2", 0.0, WALL_MS)
    assert sorted(members.known) == ["n2", "n3", "n4"]
    assert members.counters.news_unknown == 10_000


def test_members_are_bounded():
    members = Members("n1", BOOT, SwimSettings(members_max=3), random.Random(1))
    # The first three are taken; `introduce` returns None for a refused member.
    assert [members.introduce(f"n{n}", BOOT) is None for n in range(2, 7)] == [
        *(False, False, False),
        *(True, True),
    ]
    assert members.counters.news_refused == 2


def test_a_later_boot_of_a_member_in_touch_is_not_believed_and_its_own_word_is():
    machine = swim()
    machine.on_message("n2", BOOT, Gossip(0, []), 0.0, WALL_MS)
    later = SwimUpdate("n2", BOOT + 7, 0, DEAD)
    machine.on_message("n3", BOOT, Gossip(0, [later]), 0.0, WALL_MS)
    member = machine.members.known["n2"]
    assert (member.boot, member.state) == (BOOT, ALIVE)
    member.linked = False
    machine.on_message("n3", BOOT, Gossip(0, [later]), 0.0, WALL_MS)
    assert (member.boot, member.state) == (BOOT + 7, DEAD)
    machine.on_message("n2", BOOT, Gossip(0, []), 0.0, WALL_MS)
    assert (member.boot, member.state) == (BOOT, ALIVE), "nobody here has met the other boot"


def test_messages_of_a_boot_that_is_over_count_for_nothing():
    machine = swim()
    machine.linked("n2", BOOT + 5, 0.0)
    news = [SwimUpdate("n3", BOOT, 0, DEAD)]
    output = machine.on_message("n2", BOOT, Ping(1, 9, news), 0.0, WALL_MS)
    assert output.sends == []
    assert machine.members.known["n3"].state is ALIVE
    assert machine.members.known["n2"].counter == 0


@pytest.mark.parametrize(
    "message",
    [
        Ping(1, 0, [SwimUpdate("n2", BOOT, 0, DEAD)] * (NEWS_MAX + 1)),
        Gossip(0, [SwimUpdate("n2", BOOT, 0, DEAD)] * (NEWS_MAX + 1)),
        StateList([SwimUpdate("n2", BOOT, 0, DEAD)] * 258, answer=True),
    ],
)
def test_lists_that_are_too_long_are_refused_whole(message):
    machine = swim()
    machine.on_message("n3", BOOT, message, 0.0, WALL_MS)
    assert machine.members.known["n2"].state is ALIVE
    assert machine.counters.news_refused == 1


def test_answers_to_what_was_not_asked_mean_nothing():
    machine = swim()
    output = machine.on_message("n2", BOOT, Ack(12345, 0, []), 0.0, WALL_MS)
    assert output.probe_times_s == []
    assert machine.counters.probes_answered == 0


def test_a_member_that_asks_for_too_much_is_refused():
    machine = swim()
    for seq in range(3 * INDIRECT_PROBES_MAX):
        machine.on_message("n2", BOOT, PingRequest(seq, "n3", 0, []), 0.0, WALL_MS)
    assert machine.counters.news_refused == 2 * INDIRECT_PROBES_MAX


@pytest.mark.slow
@given(st.lists(st.builds(SwimUpdate, st.text("abc.:9", min_size=1, max_size=64), st.integers(
    0, (1 << 64) - 1), st.integers(0, COUNTER_MAX), st.sampled_from(MemberState),
    st.text("abc", max_size=64)), max_size=40), st.integers(0, (1 << 63) - 1))  # fmt: skip
def test_gossip_in_a_ping_is_bounded_and_within_its_estimated_size(news, seq):
    gossip_queue = GossipQueue()
    for each in news:
        gossip_queue.add(each)
    first = news[0] if news else None
    while gossip_queue:
        taken = gossip_queue.take(3, first)
        assert len(taken) <= NEWS_PER_MESSAGE
        assert sum(map(update_bytes, taken)) <= NEWS_BYTES_PER_MESSAGE
        ping = Ping(seq, COUNTER_MAX, taken)
        assert len(Codec().encode_message(ping, 0.0)) <= size_of(ping)
        if len(gossip_queue) == 1 and first is not None:
            break  # updates that are sent first anyway do not count as passed on


def test_each_statement_is_passed_on_a_few_times():
    gossip_queue = GossipQueue()
    gossip_queue.add(SwimUpdate("n2", BOOT, 0, DEAD))
    gossip_queue.add(SwimUpdate("n2", BOOT, 1, ALIVE))
    passed_on = []
    while gossip_queue:
        passed_on += gossip_queue.take(99)
    assert passed_on == [SwimUpdate("n2", BOOT, 1, ALIVE)] * 8, "the newer one took its place"


def test_the_more_agree_the_shorter_a_suspicion():
    """With one accuser it lasts six times `shortest_s`; with three, only `shortest_s`."""
    suspicion = Suspicion(began=0.0, shortest_s=4.0, members=10, accusers={"a": None})
    ends = [suspicion.ends_at]
    for accuser in ("a", "b", "c", "d"):
        suspicion.confirm(accuser)
        ends.append(suspicion.ends_at)
    assert ends[:2] == [24.0, 24.0], "the same one does not count twice"
    assert 10 < ends[2] < 13
    assert ends[3:] == [4.0, 4.0]
    among_three = Suspicion(began=0.0, shortest_s=4.0, members=3, accusers={"a": None})
    assert among_three.ends_at == 4.0, "too few others could agree"


@pytest.mark.slow
@given(st.lists(st.floats(0.0, 3.0), max_size=20))
def test_own_time_leaves_out_what_was_overslept(late):
    clock, now = OwnTime(), 100.0
    own, _ = clock.read(now)
    for late_s in late:
        wake_at = clock.sleep_until(own + 1.0)
        now = wake_at + late_s
        before = own
        own, told_s = clock.read(now)
        assert own >= before + 1.0
        assert own - before <= 1.0 + 0.021
        assert told_s == 0.0 or told_s == pytest.approx(late_s)
