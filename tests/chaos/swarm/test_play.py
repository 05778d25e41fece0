"""Playing a plan: the times of its steps, and the verdict.

The "core" is all nodes but the outcast, which stays broken after the other faults have ended.
"""

import attrs
import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.judge import judge, play_plan
from chaos._selftest.swarm.kinds import chosen_kinds
from chaos._selftest.swarm.plan import (
    DEMAND_S,
    GRACE_S,
    SAFETY_S,
    Load,
    Outcast,
    PlanSelection,
    PlanStep,
)
from chaos._selftest.swarm.watcher import STEADY_KEY
from chaos._selftest.swarm.work import Task, work
from chaos.history.result import Verdict
from chaos.history.violation import CONVERGENCE, LIVENESS, REGULAR_READS
from chaos.simulated.world import SimulatedWorld
from cluster.core.replicator.recovery.announcer import Announcer
from cluster.errors import Unavailable
from tests.chaos.planted import bugs, near_bugs

pytestmark = pytest.mark.swarm


def quiet(seed, **options):
    """Return the plan of a seed for three nodes, without faults and trials."""
    options = {"virtual_nodes": 256, "replication_factor": 3, **options}
    trials = "-spare_memory,-full_cache,-lock_line,-long_absence,-founders,-finite_queue"
    plan = draw(seed, chosen_kinds(f"-redis,-ordered,-full_memory,-burst,-uneven,{trials}"))
    return attrs.evolve(plan, steps=(), sites=(), outcast=None, nodes=3, options=options)


QUIET_PLAN = quiet(3)
IDLE_PLAN = attrs.evolve(QUIET_PLAN, loads=(Load(number=1, options={"clients": 1, "rate": 1}),))
"""For tests that look only at the steps."""


def step(number, at_s, method, *subjects, for_s=None, undo="", **options):
    return PlanStep(
        number=number,
        at_s=at_s,
        for_s=for_s,
        method=method,
        subjects=subjects,
        options=options,
        undo=undo,
    )


def texts(run):
    return [(each.kind, each.text) for each in run.events]


def test_without_faults_everything_holds_and_takes_about_the_planned_time():
    played = play_plan(QUIET_PLAN)
    result = judge(played)
    assert result.verdict is Verdict.HELD
    assert not result.failed
    assert not result.too_quiet
    (rest,) = (each for each in played.run.events if each.text == "settle")
    assert SAFETY_S + GRACE_S < rest.end_s < 30.0
    assert rest.end_s < result.simulated_s < 60.0, "a trial with lost frames follows"


def test_steps_begin_and_end_at_their_times_and_overlap():
    steps = (
        step(1, 1.0, "drop", "n1", "n*", rate=0.2, for_s=4.0),
        step(2, 3.0, "pause", "n2", for_s=1.0),
        step(3, 9.0, "partition", ("n1",), ("n2", "n3"), for_s=50.0),
    )
    run = play_plan(attrs.evolve(IDLE_PLAN, steps=steps)).run
    faults = [each for each in run.events if each.text != "heal the network"][:3]
    start_s = faults[0].at_s - 1.0  # the clients were there first
    assert 0.0 <= start_s < 0.5
    spans = [(round(each.at_s - start_s, 6), round(each.end_s - start_s, 6)) for each in faults]
    assert spans == [(1.0, 5.0), (3.0, 4.0), (9.0, SAFETY_S)]


def test_a_step_that_makes_no_sense_any_more_is_left_out():
    steps = (
        step(1, 1.0, "crash", "n1"),
        step(2, 2.0, "pause", "n1", for_s=1.0),
        step(3, 2.5, "crash", "n1", for_s=1.0, undo="restart"),
    )
    played = play_plan(attrs.evolve(QUIET_PLAN, steps=steps))
    left_out = [text for _, text in texts(played.run) if "skipped" in text]
    assert [text.split(":")[0] for text in left_out] == [
        "step 2 is skipped",
        "step 3 is skipped",
    ]
    assert not any(text.startswith("restart") for _, text in texts(played.run))
    assert not judge(played).failed


def test_a_node_that_crashes_to_come_back_is_restarted():
    steps = (step(1, 2.0, "crash", "n1", for_s=0.5, undo="restart"),)
    run = play_plan(attrs.evolve(IDLE_PLAN, steps=steps)).run
    assert ("node", "restart n1, empty") in texts(run)


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["isolate", "pause"])
def test_the_core_works_while_one_node_stays_broken(how):
    plan = attrs.evolve(QUIET_PLAN, outcast=Outcast(node="n2", how=how))
    played = play_plan(plan)
    broken = next(each for each in played.run.events if each.text == f"{how} n2")
    assert broken.at_s >= SAFETY_S
    assert broken.end_s - broken.at_s >= GRACE_S
    assert not judge(played).failed


def test_a_core_without_a_majority_is_found_to_be_dead():
    steps = (step(1, 5.0, "crash", "n1"),)
    plan = attrs.evolve(QUIET_PLAN, steps=steps, outcast=Outcast(node="n2", how="isolate"))
    result = judge(play_plan(plan))
    assert LIVENESS in result.signature
    assert any("in the healed core" in each.text for each in result.failures)
    assert result.exit_code == Verdict.NOT_LIVE.exit_code


def test_a_core_that_lets_no_client_in_has_no_more_time_than_for_anything_else(monkeypatch):
    original = SimulatedWorld.connect

    def connect(world, name, **options):
        if SAFETY_S < world.now_s() < SAFETY_S + GRACE_S + 2 * DEMAND_S:
            raise Unavailable("nobody gets in")
        return original(world, name, **options)

    monkeypatch.setattr(SimulatedWorld, "connect", connect)
    result = judge(play_plan(QUIET_PLAN))
    assert [each.property for each in result.failures] == [LIVENESS]
    assert "no client could connect" in result.failures[0].text
    assert result.failures[0].at_s < SAFETY_S + GRACE_S + DEMAND_S + 1.0


def test_a_key_that_was_written_while_all_was_well_must_be_the_same_everywhere():
    plan = quiet(1, no_anti_entropy=True)  # it writes much, and comparisons would mend it in time
    with bugs.acknowledged_but_not_stored():
        result = judge(play_plan(plan))
    assert CONVERGENCE in result.signature


def test_an_owner_that_was_cut_off_meanwhile_catches_up():
    cut = step(1, 11.0, "cut", ("n1", "n2"), "n3", both=True)
    loads = (Load(number=1, options={"mix": {"set": 1}}),)
    result = judge(play_plan(attrs.evolve(QUIET_PLAN, loads=loads, steps=(cut,))))
    assert not result.failed, result.failures
    ways = ("hypercache_dist_hints_replayed_total", "hypercache_dist_repair_keys_total")
    assert sum(result.counters[way] for way in ways) > 0  # whichever comes first


def test_a_step_with_a_mistake_ends_the_run_as_a_mistake_of_usage():
    plan = attrs.evolve(QUIET_PLAN, steps=(step(1, 1.0, "pause", "n77", for_s=1.0),))
    result = judge(play_plan(plan))
    assert result.verdict is Verdict.USAGE
    assert "n77" in result.error
    assert result.exit_code == 2


@pytest.mark.nightly
def test_work_plays_what_is_selected_and_does_the_same_twice():
    task = Task(seed=2, selection=PlanSelection.parse("1,2/1/-"))
    first, second = work(task), work(task)
    assert first.digest == second.digest
    assert first.counters == second.counters, "rare branches are counted for each run"
    assert first.digest != work(Task(seed=2, selection=PlanSelection.parse("1/1/-"))).digest


def test_sites_misbehave_and_are_counted_and_nothing_is_broken_by_it():
    plan = attrs.evolve(draw(5), steps=(), outcast=None)
    plan = attrs.evolve(plan, sites=("link_closes_after_frame", "client_closes_after_frame"))
    result = judge(play_plan(plan))
    assert result.counters["site link_closes_after_frame"] > 5
    assert result.counters["requests_repeated"] > 0
    assert not result.failed


def test_a_watch_must_not_show_a_failed_read_as_an_absent_key():
    steps = (step(1, 2.0, "pause", "n1", for_s=4.0), step(2, 2.0, "pause", "n2", for_s=4.0))
    loads = (Load(number=1, options={"clients": 1, "rate": 5, "near_s": 1.0}),)
    plan = attrs.evolve(QUIET_PLAN, loads=loads, steps=steps)
    assert not judge(play_plan(plan)).failures
    with near_bugs.watches_that_take_failure_for_absence():
        violations = play_plan(plan).run.violations
    assert (REGULAR_READS, STEADY_KEY) in {(each.property, each.key) for each in violations}


@pytest.mark.nightly
@pytest.mark.parametrize("has_bug", [False, True])
def test_a_member_in_its_backoff_has_to_return_when_it_is_needed(has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(Announcer, "set_needs_void", lambda *_, **__: None)
    monkeypatch.setattr("chaos._selftest.swarm.play.SAFETY_S", 65.0)
    steps = tuple(
        step(n, at_s, "crash", "n3", for_s=25, undo="restart") for n, at_s in ((1, 1), (2, 35))
    )
    plan = attrs.evolve(IDLE_PLAN, steps=steps, sites=("tender_voids_hastily",))
    run = play_plan(plan).run
    assert any(text.startswith("partition") for _, text in texts(run))
    assert {each.property for each in run.violations} == ({LIVENESS} if has_bug else set())
