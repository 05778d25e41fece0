"""A batch of seeds: the order of its tasks, its exit code, and its output."""

import attrs
import pytest

from chaos._selftest.swarm import show
from chaos._selftest.swarm.batch import SHRUNK_MAX, Batch, BatchOrder, BatchTally
from chaos._selftest.swarm.judge import QUIET_OPERATIONS, RunResult
from chaos._selftest.swarm.kinds import DEFAULT_KINDS
from chaos._selftest.swarm.plan import PlanSelection
from chaos._selftest.swarm.sometimes import RARE_PATHS, never_taken
from chaos._selftest.swarm.work import Shrunk
from chaos.history.result import Verdict
from chaos.history.violation import DURABILITY, LIVENESS, NO_CRASH, Violation
from chaos.runner.pool import Lost
from cluster.core.rare_branches import Rare


def result(seed, *properties, **fields):
    """Return the result of a run that violates these properties; `done` counts its successes."""
    failures = tuple(Violation(each, f"{each} is broken") for each in properties)
    fields = {"verdict": Verdict.HELD, "done": 500, "digest": "d", "simulated_s": 30.0} | fields
    return RunResult(seed=seed, failures=failures, **fields)


class World:
    """A pool without processes, which is also the clock and the listener."""

    def __init__(self, outcome=result):
        self.outcome = outcome
        self.tasks = []
        self.told = []
        self.now = 0.0

    def __call__(self, _work, **options):
        assert options["jobs"] >= 1
        return self

    def run(self, next_task):
        while (task := next_task()) is not None:
            self.tasks.append(task)
            self.now += 1.0
            if task.shrink:
                some = PlanSelection(steps=("3",))
                done = Shrunk(
                    result=self.outcome(task.seed), selection=some, lines=("small",), runs=9
                )
            else:
                done = self.outcome(task.seed)
            yield task, done

    def played(self, result):
        self.told.append(("played", result.seed))

    def shrunk(self, shrunk):
        self.told.append(("shrunk", shrunk.result.seed))

    def lost(self, task, reason):
        self.told.append(("lost", task.seed, reason))

    def raced(self, race):
        self.told.append(("raced", race.seed))


def play(world, **order):
    """Play a batch, by default of the seeds 10 to 14. Each task takes one second."""
    order = {"first": 10, "seeds": 5, "kinds": DEFAULT_KINDS} | order
    return Batch(BatchOrder(**order), world, pool=world, clock=lambda: world.now).run()


def test_all_seeds_are_played_in_turn():
    world = World()
    tally = play(world)
    assert [task.seed for task in world.tasks] == [10, 11, 12, 13, 14]
    assert tally.exit_code == 0
    assert tally.simulated_s == 150.0
    assert tally.took_s == 5.0


def test_a_failed_seed_is_shrunk_next_up_to_a_limit():
    world = World(lambda seed: result(seed, LIVENESS, DURABILITY))
    tally = play(world)
    shrinks = [task for task in world.tasks if task.shrink]
    assert [task.seed for task in shrinks] == [10, 11, 12]
    assert len(shrinks) == SHRUNK_MAX
    assert {task.shrink for task in shrinks} == {DURABILITY}
    assert world.tasks[1].shrink
    assert len(tally.failed) == 5
    assert tally.exit_code == 1


def test_a_run_with_a_given_selection_is_not_shrunk_again():
    world = World(lambda seed: result(seed, DURABILITY))
    play(world, seeds=1, selection=PlanSelection.parse("3"))
    assert [task.shrink for task in world.tasks] == [""]
    assert str(world.tasks[0].selection) == "3"


def test_it_can_end_with_the_first_failure():
    world = World(lambda seed: result(seed, *([DURABILITY] if seed == 12 else [])))
    tally = play(world, seeds=1000, until_failure=True)
    assert [each.seed for each in tally.results] == [10, 11, 12]
    assert world.told[-1] == ("shrunk", 12)


def test_it_can_end_after_minutes():
    tally = play(World(), seeds=1000, minutes=0.5)
    assert len(tally.results) == 30


def test_seeds_that_do_not_do_the_same_again_are_told():
    digests = iter(["a", "b", "c", "a", "b", "X"])  # only the third seed differs the second time
    world = World(lambda seed: result(seed, digest=next(digests)))
    tally = play(world, seeds=3, twice=3)
    assert [task.again for task in world.tasks] == [False] * 3 + [True] * 3
    assert tally.checked_twice == 3
    assert [race.seed for race in tally.races] == [12]
    assert world.told[-1] == ("raced", 12)
    assert len(tally.results) == 3
    assert tally.exit_code == 1


def test_a_worker_that_hangs_makes_the_batch_not_live():
    world = World(lambda seed: Lost("it hung") if seed == 11 else result(seed))
    tally = play(world)
    assert tally.lost == [(11, "it hung")]
    assert tally.exit_code == Verdict.NOT_LIVE.exit_code


@pytest.mark.parametrize(
    ("results", "code"),
    [
        ([result(1), result(2, LIVENESS)], 3),
        ([result(1, DURABILITY), result(2, LIVENESS)], 1),
        ([result(1, DURABILITY), result(2, NO_CRASH)], 5),
        ([result(1, verdict=Verdict.NOT_LIVE, error="Deadlock")], 3),
        ([result(1), result(2, verdict=Verdict.CRASHED, error="ValueError")], 5),
        ([result(1, done=3), result(2)], 0),
        ([result(1, done=3), result(2, done=0)], 3),
        ([result(1, done=3), result(2, done=0), result(3)], 3),
        ([result(1, done=3), result(2, done=0), result(3, DURABILITY)], 1),
    ],
)
def test_the_exit_code_is_that_of_the_gravest(results, code):
    """A crash (5) goes before a violation (1), and that before "not live" (3).

    A batch is also not live if most of its runs have too few successes to count.
    """
    assert BatchTally(results=results).exit_code == code


def test_a_run_in_which_little_succeeded_does_not_count_unless_it_failed():
    assert result(1, done=QUIET_OPERATIONS - 1).too_quiet
    assert not result(1, done=QUIET_OPERATIONS).too_quiet
    assert not result(1, DURABILITY, done=0).too_quiet


def test_a_batch_of_which_too_few_runs_count_says_why_it_fails():
    tally = BatchTally(results=[result(1, done=3), result(2, done=0), result(3)])
    assert "too few runs count, 1 of 3: this batch is inconclusive" in show.summary_lines(tally)
    assert show.as_json(tally, DEFAULT_KINDS, [])["too_few_count"]
    most = BatchTally(results=[result(1, done=3), result(2), result(3)])
    assert most.exit_code == 0
    assert not any("too few" in line for line in show.summary_lines(most))


def test_the_failure_to_keep_is_the_most_telling_one_with_its_key():
    failures = (Violation(LIVENESS, ""), Violation(DURABILITY, "", "k3"))
    some = attrs.evolve(result(1), failures=failures)
    assert some.marks == (f"{DURABILITY} of k3", LIVENESS)
    ended = attrs.evolve(some, verdict=Verdict.CRASHED, error="ValueError")
    assert ended.marks[0] == Verdict.CRASHED.value


def test_counters_add_up_and_what_stayed_at_zero_is_named():
    world = World(lambda seed: result(seed, counters={"restamps": 2.0, "resends": 0.0}))
    tally = play(world)
    assert tally.counters == {"restamps": 10.0, "resends": 0.0}
    missed = never_taken(tally.counters, sites=["link_redials_late"])
    assert "site link_redials_late: it misbehaves" in missed
    assert not any(each.startswith("restamps") for each in missed)
    assert any(each.startswith("resends: ") for each in missed)
    assert len(missed) == len(RARE_PATHS) + len(Rare)


def test_a_rare_branch_is_named_until_a_run_reaches_it():
    branch = next(iter(Rare))
    line = f"branch {branch.name}: {branch.value}"
    assert line in never_taken({})
    assert line not in never_taken({f"branch {branch.name}": 1.0})


# ---------------------------------------------------------------------- what is shown


def test_a_failure_shows_what_failed_and_the_command_that_repeats_it():
    text = "\n".join(show.failure_lines(result(7, DURABILITY), DEFAULT_KINDS, None))
    assert "seed 7 failed: durability" in text
    assert "durability: durability is broken" in text
    assert text.endswith("python -m chaos swarm --from 7 --seeds 1")


def test_a_shrunk_plan_shows_the_parts_to_play():
    small = Shrunk(
        result=result(7, DURABILITY),
        selection=PlanSelection.parse("3,7/1"),
        lines=("3  crash(n1)",),
        runs=12,
    )
    text = "\n".join(show.shrunk_lines(small, ("drop",)))
    assert "  3  crash(n1)" in text
    assert text.endswith("python -m chaos swarm --from 7 --seeds 1 --faults=drop --only=3,7/1")


def test_the_command_repeats_a_chosen_number_of_nodes():
    lines = show.failure_lines(result(7, DURABILITY), DEFAULT_KINDS, None, 12)
    assert lines[-1].endswith("--from 7 --seeds 1 --nodes 12")


def test_a_selection_with_a_star_is_quoted_for_the_shell():
    text = show.command(7, DEFAULT_KINDS, PlanSelection.parse("3/*/link_redials_late"))
    assert text.endswith("--only='3/*/link_redials_late'")


def test_the_summary_and_the_json_tell_the_same():
    outcomes = {
        10: result(10),
        11: result(11, DURABILITY),
        12: result(12, done=1),
        13: Lost("it hung"),
        14: result(14),
    }
    tally = play(World(outcomes.__getitem__), twice=0)
    text = "\n".join(show.summary_lines(tally))
    assert "2 held, 1 failed, 1 too quiet to count, 1 without a result" in text
    assert text.endswith(
        "durability: python -m chaos swarm --from 11 --seeds 1\n"
        "it hung: python -m chaos swarm --from 13 --seeds 1"
    )
    body = show.as_json(tally, DEFAULT_KINDS, [])
    assert body["too_quiet"] == [12]
    assert [each["seed"] for each in body["failed"]] == [11]
    assert body["lost"] == [{"seed": 13, "reason": "it hung"}]
    assert body["exit_code"] == tally.exit_code == 1


def test_a_batch_without_a_seed_says_so():
    assert show.summary_lines(BatchTally()) == ["no seed was run"]
