"""The checkers work: a swarm of bounded size finds each bug that is planted into the product.

A bug counts as found if a promise is broken that a client can see, or if replicas differ although
nothing kept them from being equal. The number of seeds that it took is printed (`pytest -rP`).
Other runs show that the promises hold without a bug: `swarm/test_command` and `.ci/run` play the
first seeds.

Each bug also has a script in `tests/chaos/scripted`, as have those that hardly any seed triggers.
"""

import attrs
import pytest

from chaos._selftest.swarm.draw import NEEDS_DISKS, draw
from chaos._selftest.swarm.judge import judge, play_plan
from chaos._selftest.swarm.kinds import DEFAULT_KINDS
from chaos._selftest.swarm.loads.ordered import WITH_ORDERED
from chaos.history.violation import (
    APPLIED_ONCE,
    CONVERGENCE,
    CONVERGENCE_AFTER_READS,
    DURABILITY,
    FAILED_NEVER_HAPPENS,
    FENCING,
    LINEARIZABLE,
    NO_RESURRECTION,
    READS_NEVER_GO_BACK,
    REGULAR_READS,
    SESSION_GUARANTEES,
)
from tests.chaos.kit.search import RUNS_MAX
from tests.chaos.planted import bugs
from tests.chaos.planted.saturation import saturation_bugs

pytestmark = pytest.mark.nightly

FAULTS = tuple(
    kind
    for kind in DEFAULT_KINDS
    if kind not in {"ring", "burst", "uneven", *NEEDS_DISKS, *WITH_ORDERED}
)
"""All faults except those of rings, bursts, disks and ordered databases, which have other tests."""
WITHOUT = {
    bugs.acknowledged_but_not_stored: {"no_anti_entropy": True},
    bugs.reads_without_write_back: {"no_anti_entropy": True, "no_hints": True},
}
"""Options that switch off repairs which would hide a bug before a client sees it. Plans that
show the same without the bug do not count.
"""
LOSS = frozenset(
    (DURABILITY, NO_RESURRECTION, READS_NEVER_GO_BACK, REGULAR_READS, SESSION_GUARANTEES)
)
ORDER = frozenset((LINEARIZABLE, FENCING))


def seeds_until_found(bug, kinds, wanted, first):
    """Return the number of seeds that it takes to find a bug, and the violation.

    If the bug is not found, the number is above `RUNS_MAX`, and there is no violation.
    """
    for seed in range(first, first + RUNS_MAX):
        plan = draw(seed, kinds)
        plan = attrs.evolve(plan, options={**plan.options, **WITHOUT.get(bug, {})})
        with bug():
            result = judge(play_plan(plan))
        texts = " ".join([result.error, *(each.text for each in result.failures)])
        assert "AttributeError" not in texts, "the planted bug no longer fits the product"
        if result.signature & wanted:
            if bug in WITHOUT and judge(play_plan(plan)).signature & wanted:
                continue
            found = next(each for each in result.failures if each.property in wanted)
            assert found.operations or found.nodes or found.key, "it names what shows the bug"
            return seed + 1 - first, found
    return RUNS_MAX + 1, None


@pytest.mark.parametrize(
    ("bug", "kinds", "wanted"),
    [
        (bugs.stamps_the_wrong_way_in_tables, FAULTS, LOSS),
        (bugs.stamps_the_wrong_way_in_reads, FAULTS, LOSS),
        (bugs.a_quorum_of_one, FAULTS, LOSS),
        (bugs.tombstones_ignored, FAULTS, LOSS),
        (bugs.a_replicator_that_forgets, FAULTS, LOSS),
        (bugs.writes_repeated_elsewhere, FAULTS, frozenset((APPLIED_ONCE,))),
        (
            bugs.reads_without_write_back,
            FAULTS,
            LOSS | {CONVERGENCE_AFTER_READS},  # a client sees it, too
        ),
        (bugs.sessions_that_forget, FAULTS, frozenset((SESSION_GUARANTEES,))),
        (bugs.touches_that_do_nothing, FAULTS, LOSS),
        (bugs.acknowledged_but_not_stored, FAULTS, frozenset((CONVERGENCE,))),
        (bugs.a_restarted_node_votes, ("memory_loss",), LOSS),
        (bugs.accepts_without_a_look_at_promises, FAULTS, ORDER),
        (bugs.reads_without_agreement, FAULTS, ORDER),
        (saturation_bugs.shed_requests_are_executed, FAULTS, frozenset((FAILED_NEVER_HAPPENS,))),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_planted_bug_is_found(bug, kinds, wanted, pytestconfig):
    seeds, found = seeds_until_found(bug, kinds, wanted, pytestconfig.option.first_seed)
    shown = f"{bug.__name__}: found after {seeds} seeds: {found.property if found else 'never'}"
    print(shown)  # noqa: T201 - how long it takes is worth knowing
    assert seeds <= RUNS_MAX, shown
