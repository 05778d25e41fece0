"""Fair scheduling, in a simulated loop that serves one step of one client at a time."""

import random

import attrs
import pytest

from cluster.core.requests.fair_scheduling import HEARD_S, ClientLoad, FairQueue, FairScheduler

STEP_S = 0.0005
LITTLE_S = 0.0001


@attrs.define(eq=False)
class Owner:
    in_line: int = 0


@attrs.define(eq=False)
class Client:
    """A client that has a step of work every `period_s` seconds; 0: it always has one."""

    step_s: float
    period_s: float = 0.0
    owner: Owner = attrs.field(factory=Owner)
    share: ClientLoad = attrs.field(factory=ClientLoad)
    due_s: float = 0.0
    used_s: float = 0.0
    in_line: bool = False
    waited: list = attrs.field(factory=list)


def play(clients, seconds, turns=None, seed=1):
    """Serve the clients; those with low priority one at a time, when nothing else waits.

    Returns the fraction of the time for which there was work.
    """
    turns, rng, line = turns or FairScheduler(), random.Random(seed), FairQueue()
    now = busy_s = 0.0
    while now < seconds:
        due = [each for each in clients if each.due_s <= now and not each.in_line]
        ready = [each for each in due if not each.share.is_low_priority]
        for each in due:
            if each.share.is_low_priority:
                each.in_line = True
                line.enter(each.owner, each.share, each)
        if not ready and line:
            ready.append(line.next())
        if not ready:
            now += 0.00005
            continue
        rng.shuffle(ready)
        for each in ready:
            each.in_line = False
            each.waited.append(now - each.due_s)
            now += each.step_s
            busy_s += each.step_s
            each.used_s += each.step_s
            turns.worked(each.share, each.step_s, now)
            each.due_s = now if not each.period_s else each.due_s + each.period_s
    return busy_s / now


def test_one_that_is_alone_yields_to_nobody():
    flood = Client(STEP_S)
    assert play([flood], 3) == pytest.approx(1.0, abs=0.001)
    assert not flood.share.is_low_priority


@pytest.mark.parametrize("count_", [2, 8, 40])
def test_those_who_take_as_much_as_each_other_yield_to_none(count_):
    floods = [Client(STEP_S) for _ in range(count_)]
    assert play(floods, 5) == pytest.approx(1.0, abs=0.001)
    assert not any(each.share.is_low_priority for each in floods)


@pytest.mark.parametrize("count_", [1, 4, 16, 40])
def test_a_light_client_waits_one_step_and_heavy_ones_share_the_rest(count_):
    floods = [Client(STEP_S) for _ in range(count_)]
    few = Client(LITTLE_S, period_s=0.02)
    assert play([*floods, few], 5) == pytest.approx(1.0, abs=0.01)
    late = few.waited[len(few.waited) // 5 :]
    assert max(late) <= STEP_S * 1.001
    parts = [each.used_s for each in floods]
    assert max(parts) < 1.2 * min(parts)


def test_a_flood_is_held_back_as_soon_as_it_has_begun():
    few, flood = Client(LITTLE_S, period_s=0.005), Client(STEP_S, due_s=1.0)
    others = [Client(STEP_S, due_s=1.0) for _ in range(9)]
    play([few, flood, *others], 1.1)
    assert all(each.share.is_low_priority for each in (flood, *others))


def test_one_that_asks_now_and_then_takes_nothing_from_a_flood():
    turns, flood, monitor = FairScheduler(), Client(STEP_S), Client(LITTLE_S, period_s=0.5)
    for second in range(1, 5):
        play([flood, monitor], second, turns)
        assert not flood.share.is_low_priority


def test_a_client_regains_its_priority_once_the_others_have_gone():
    turns, flood, few = FairScheduler(), Client(STEP_S), Client(LITTLE_S, period_s=0.005)
    play([flood, few], 2, turns)
    assert flood.share.is_low_priority
    now = 2.0
    while now < 2.0 + HEARD_S + STEP_S:
        now += STEP_S
        turns.worked(flood.share, STEP_S, now)
    assert not flood.share.is_low_priority


@pytest.mark.parametrize("seed", range(5))
def test_where_little_is_asked_for_nobody_yields(seed):
    rng = random.Random(seed)
    clients = [
        Client(LITTLE_S * rng.random(), period_s=0.02 * (1 + rng.random())) for _ in range(9)
    ]
    play(clients, 3, seed=seed)
    assert not any(each.share.is_low_priority for each in clients)


@pytest.mark.parametrize("seed", range(20))
def test_owners_have_equal_parts_however_many_connections_and_how_long_turns(seed):
    rng, line, had_s = random.Random(seed), FairQueue(), []
    for number in range(rng.randint(2, 6)):
        owner, had = Owner(), rng.choice((0.0001, 0.0005, 0.003))
        had_s.append(0.0)
        for _ in range(rng.choice((1, 3, 20))):
            share = ClientLoad(last_s=had)
            line.enter(owner, share, (number, owner, share))
    for _ in range(30_000):
        number, owner, share = line.next()
        had_s[number] += share.last_s
        line.enter(owner, share, (number, owner, share))
    assert max(had_s) < 1.1 * min(had_s) + 0.1


def test_an_idle_client_saves_up_no_turns():
    line, owner, away, here = (
        FairQueue(),
        Owner(),
        ClientLoad(last_s=STEP_S),
        ClientLoad(last_s=STEP_S),
    )
    for _ in range(100):
        line.enter(owner, here, here)
        assert line.next() is here
    line.enter(owner, away, away)
    line.enter(owner, here, here)
    turns = []
    for _ in range(10):
        turns.append(line.next())
        line.enter(owner, turns[-1], turns[-1])
    assert turns.count(here) == turns.count(away) == 5


def test_a_light_client_goes_before_heavy_ones_that_already_wait():
    line, owner, few = FairQueue(), Owner(), ClientLoad(last_s=LITTLE_S)
    floods = [ClientLoad(last_s=STEP_S) for _ in range(10)]
    for _ in range(3):
        for flood in floods:
            line.enter(owner, flood, flood)
        for _ in floods:
            line.next()
    for flood in floods:
        line.enter(owner, flood, flood)
    line.next()
    line.enter(owner, few, few)
    assert few in [line.next() for _ in range(2)]


@pytest.mark.parametrize(("part", "yields"), [(1.5, True), (0.8, False)])
def test_a_client_keeps_low_priority_until_it_takes_less_than_others(part, yields):
    turns, few, much = FairScheduler(), ClientLoad(), ClientLoad()
    for window in range(20):
        now = 10.0 + window * 0.1001
        turns.worked(few, 0.01, now)
        turns.worked(much, 0.05 if window < 10 else part * 0.01, now)
        if 4 < window < 10:
            assert much.is_low_priority
    assert much.is_low_priority is yields
    assert not few.is_low_priority
