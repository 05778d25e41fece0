"""Shrinking a plan to the steps, loads and sites that its failure needs."""

import itertools

import attrs
import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.plan import PlanSelection
from chaos._selftest.swarm.shrink import Shrinker
from chaos.runner.minimize import minimize

PLAN = next(
    plan
    for plan in map(draw, itertools.count())
    if len(plan.steps) >= 12 and len(plan.sites) >= 3 and len(plan.loads) >= 2
)


class FakePlayer:
    """Plays plans: all violate liveness, and those with all the given parts also durability."""

    def __init__(self, steps=(), sites=(), loads=(), *, took_s=1.0):
        self.needed = (set(steps), set(sites), set(loads))
        self.took_s = took_s
        self.now = 0.0
        self.played = []

    def __call__(self, plan):
        self.now += self.took_s
        self.played.append(plan)
        there = (
            {step.number for step in plan.steps},
            set(plan.sites),
            {load.number for load in plan.loads},
        )
        fails = all(needed <= have for needed, have in zip(self.needed, there, strict=True))
        return frozenset({"durability", "liveness"}) if fails else frozenset({"liveness"})


def shrink(player, **limits):
    return Shrinker(PLAN, "durability", player, clock=lambda: player.now, **limits).shrink()


@pytest.mark.parametrize("needed", [(), (3,), (2, 9), (1, 6, 11)])
def test_only_the_needed_steps_are_left(needed):
    small = shrink(FakePlayer(steps=needed))
    assert tuple(step.number for step in small.steps) == needed


def test_loads_and_sites_are_left_out_too():
    small = shrink(FakePlayer(steps=[5], sites=[PLAN.sites[1]], loads=[1]))
    assert small.sites == (PLAN.sites[1],)
    assert [load.number for load in small.loads] == [1]
    assert str(small.selection_of(PLAN)) == f"5/1/{PLAN.sites[1]}"


def test_another_failure_than_the_wanted_one_does_not_count():
    player = FakePlayer(steps=[4])
    assert [step.number for step in shrink(player).steps] == [4]
    assert all(player(plan) for plan in tuple(player.played))  # all of them fail in some way


def test_no_plan_is_played_twice():
    player = FakePlayer(steps=[2, 9])
    shrink(player)
    selections = [plan.selection_of(PLAN) for plan in player.played]
    assert len(set(selections)) == len(selections)


def test_the_number_of_runs_is_limited_and_what_is_left_still_fails():
    player = FakePlayer(steps=[2, 9])
    small = shrink(player, runs_max=5)
    assert len(player.played) == 5
    assert "durability" in FakePlayer(steps=[2, 9])(small)
    assert len(small.steps) < len(PLAN.steps)


def test_real_time_is_limited():
    player = FakePlayer(steps=[2, 9], took_s=10.0)
    shrink(player, time_max_s=35.0)
    assert len(player.played) == 4


def test_parts_keep_their_order_and_none_can_be_left_out():
    def fails(left):
        return {1, 4, 7} <= set(left) or {2, 3} <= set(left)

    left = minimize(range(10), fails)
    assert left in [(1, 4, 7), (2, 3)]


def test_nothing_at_all_is_tried_first():
    assert minimize(range(100), lambda left: len(left) < 1000) == ()
    assert minimize((), lambda _: True) == ()


def test_a_selection_of_the_small_plan_gives_it_again():
    small = shrink(FakePlayer(steps=[3, 8], sites=[PLAN.sites[0]]))
    text = str(small.selection_of(PLAN))
    assert attrs.asdict(PLAN.select(PlanSelection.parse(text))) == attrs.asdict(small)
