"""Two proposals, three acceptors, one crash: in every state, one history explains all answers.

The states are those of `model`. Each step raises another digit of a sum, which identifies it. After
every step of the model, each quorum is asked for its value: the value must contain acknowledged
steps once and failed ones never, and must not contradict earlier answers. Then rules are left out,
one by one: each time an unsound state is found, which shows that the model would notice. One of the
two proposals may begin as a write at level QUORUM.

A proposer that has completed has the `outcome` `(Next.DONE, whether it wrote, the value it saw)`.
Its `before` lists the proposers, by number, that had completed when it began.
"""

import attrs
import pytest

from cluster.core.replicator.paxos import ancestry
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.atomic import Act
from cluster.core.replicator.paxos.proposal import Next
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.integers import body_of_integer, integer_of_body
from tests.core.replicator.paxos.models import model
from tests.core.replicator.paxos.models.model import UnsoundError, World, step_of

ONE, TEN = (step_of(Act.INCREMENT, body_of_integer(amount)) for amount in (1, 10))
GET = step_of(Act.GET)
REPLACE = step_of(Act.REPLACE, body_of_integer(1))
ADDS = tuple(step_of(Act.ADD, body_of_integer(amount)) for amount in (1, 10))

ZERO = rec.make(ballot(STRIDE * 5, 1), body_of_integer(0))
STRAY = rec.make(ballot(STRIDE * 7, 3), body_of_integer(100))
EXPIRING = rec.make(stamp(1, 1), body_of_integer(0), 2)
"""An ordinary record that is visible at the first attempt, and expired at the second."""


def counts_of(body):
    """Return how often a sum contains the steps of the first, second and third proposer."""
    total = integer_of_body(body) if body else 0
    return total % 10, total // 10 % 10, total // 100


@attrs.frozen
class Told:
    """The answer to a proposer."""

    number: int
    wrote: bool
    seen: tuple[int, int, int] = attrs.field(converter=counts_of)
    reads: bool
    before: tuple[int, ...]


def is_sound(steps):
    """Return a function that judges the readable values and the answers to the proposers."""

    def judge(found, *cores):
        told = [
            Told(n, core.outcome[1], core.outcome[2], steps[n].act is Act.GET, core.before)
            for n, core in enumerate(cores)
            if core.outcome[:1] == (Next.DONE,)
        ]
        wrote = {each.number for each in told if each.wrote}
        if len(wrote) == 2 and told[0].seen == told[1].seen:
            return False  # neither was before the other
        if any(not each.seen[n] for each in told for n in wrote.intersection(each.before)):
            return False  # it began later and has not seen it
        return all(_agrees(counts_of(body), told) for body in found)

    return judge


def _agrees(counts, told):
    """Whether a readable sum has each step at most once, and fits what the proposers were told."""
    if max(counts) > 1:
        return False
    for each in told:
        if not each.reads and counts[each.number] != each.wrote:
            return False
        if any(mine > now for mine, now in zip(each.seen, counts, strict=True)):
            return False
    return True


WRITTEN = rec.make(stamp(STRIDE * 9, 2), body_of_integer(100))
"""Its stamp is above the first record and below all ballots."""

SET = attrs.evolve(step_of(Act.SET, body_of_integer(100)), tried=(stamp(STRIDE * 9, 2),))


def is_set_once(found, incrementer, setter):
    """Judge an increment by 1, and a set to 100 that begins as an ordinary write."""
    sums = {integer_of_body(body) if body else None for body in found}
    told = (
        integer_of_body(incrementer.outcome[2]) if incrementer.outcome[:1] == (Next.DONE,) else None
    )
    is_set = setter.outcome[:2] == (Next.DONE, True)
    if told == 101:
        return sums == {101}  # it was set before, and neither is done again
    if told is None:
        return not is_set or sums <= {100, 101}
    if is_set:
        return sums == {100} and 1 not in incrementer.before
    return sums <= {told, 100}


def explore_set(**world):
    steps = (ONE, world.pop("step", SET))
    return World(steps, writes=WRITTEN, **world).explore(is_set_once)


def explore(steps, **world):
    return World(steps, **world).explore(is_sound(steps))


SUCCESSOR = {"held": ZERO, "succeeds": True, "attempts": (1, 1)}

CASES = {
    "a new key": {"steps": (ONE, TEN), "attempts": (1, 1)},
    "a retry": {"steps": (ONE, TEN), "attempts": (2, 1), "merges": False},
    "a crash": {"steps": (ONE, GET), "attempts": (1, 0), "crashes": True, "merges": False},
    "no prepare": {"steps": (ONE, TEN), **SUCCESSOR, "merges": False},
    "a reader": {"steps": (ONE, GET), **SUCCESSOR, "merges": False},
    "a stray": {"steps": (ONE, GET), "held": ZERO, "stray": STRAY, "attempts": (1, 1)},
    "add": {"steps": ADDS, "attempts": (2, 1), "merges": False},
    "expiry": {"steps": (REPLACE, GET), "held": EXPIRING, "attempts": (2, 1), "merges": False},
}

DUEL_AND_CRASH = {"steps": (ONE, TEN), "attempts": (1, 1), "crashes": True, "merges": False}

LARGE_CASES = {
    "a duel and a crash": DUEL_AND_CRASH,
    "replicas and a crash": {"steps": (ONE, GET), "attempts": (1, 1), "crashes": True},
    "no prepare, and replicas": {"steps": (ONE, TEN), **SUCCESSOR},
    "a reader and replicas": {"steps": (ONE, GET), **SUCCESSOR},
}

VAST_CASES = {
    "two retries": {"steps": (ONE, TEN), "attempts": (2, 2)},
    "a retry and a crash": {"steps": (ONE, TEN), "attempts": (2, 1), "crashes": True},
    "no prepare and a crash": {
        "steps": (ONE, TEN),
        "held": ZERO,
        "succeeds": True,
        "attempts": (2, 1),
        "crashes": True,
        "merges": False,
    },
}


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("case", CASES)
def test_there_is_one_history(case):
    assert explore(**CASES[case]) > 1000, "the model has gone somewhere"


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("case", LARGE_CASES)
def test_there_is_one_history_in_larger_worlds(case):
    assert explore(**LARGE_CASES[case]) > 30_000, "the model has gone somewhere"


@pytest.mark.soak
@pytest.mark.parametrize("case", VAST_CASES)
def test_there_is_one_history_in_worlds_of_a_million_states(case):
    assert explore(**VAST_CASES[case]) > 900_000, "the model has gone somewhere"


SET_CASES = {
    "replicas": {"attempts": (1, 1)},
    "a retry": {"attempts": (2, 1), "merges": False},
    "no prepare": {**SUCCESSOR, "merges": False},
}

SET_AND_CRASH = {"attempts": (1, 1), "crashes": True, "merges": False}


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("case", SET_CASES)
def test_an_ordinary_write_is_a_part_of_it(case):
    assert explore_set(**SET_CASES[case]) > 1000, "the model has gone somewhere"


@pytest.mark.soak
def test_an_ordinary_write_is_a_part_of_it_though_an_owner_restarts():
    assert explore_set(**SET_AND_CRASH) > 30_000, "the model has gone somewhere"
    with pytest.raises(UnsoundError):
        explore_set(**SET_AND_CRASH, without=model.PROMISES_COME_BACK)


@pytest.mark.slow
@pytest.mark.parametrize(
    "case",
    [{"without": model.WRITES_ASK_PROMISES}, {"step": attrs.evolve(SET, tried=())}],
    ids=["promises", "the first attempt"],
)
def test_an_ordinary_write_needs_these_rules(case):
    with pytest.raises(UnsoundError):
        explore_set(**SET_CASES["replicas"], **case)


REPLACEMENTS = {
    "the same coordinator": rec.make(stamp(STRIDE * 9 + 1, 2), body_of_integer(200)),
    "another coordinator": rec.make(stamp(STRIDE * 9 + 1, 1 << 30), body_of_integer(200)),
}


def explore_replaced(by, **world):
    """Explore an increment and a set that another ordinary write replaces, with readers all the
    time.
    """

    def is_counted_once(found, *_):
        return all((integer_of_body(body) if body else 0) % 10 <= 1 for body in found)

    world = {"attempts": (1, 1), "merges": False} | world
    world = World((ONE, SET), writes=WRITTEN, replaces=REPLACEMENTS[by], **world)
    return world.explore(is_counted_once)


@pytest.mark.swarm
@pytest.mark.parametrize("by", REPLACEMENTS)
def test_a_write_that_was_read_and_replaced_is_not_written_again(by):
    assert explore_replaced(by) > 1000, "the model has gone somewhere"


@pytest.mark.parametrize("by", REPLACEMENTS)
def test_the_model_detects_a_replaced_value_that_is_written_again(by, monkeypatch):
    monkeypatch.setattr(ancestry, "is_replaced", lambda *_: False)
    with pytest.raises(UnsoundError, match="seen again"):
        explore_replaced(by)


@pytest.mark.swarm
def test_stamps_of_two_coordinators_do_not_tell_that_a_write_was_done(monkeypatch):
    monkeypatch.setattr(ancestry, "_place_before_newer", lambda written, _: written)
    with pytest.raises(UnsoundError, match="lost"):
        explore_replaced("another coordinator")


@pytest.mark.soak
@pytest.mark.parametrize("world", [{"merges": True}, {"attempts": (2, 1)}, {"crashes": True}])
@pytest.mark.parametrize("by", REPLACEMENTS)
def test_a_write_that_was_replaced_stays_so_in_larger_worlds(by, world):
    assert explore_replaced(by, **world) > 30_000, "the model has gone somewhere"


@pytest.mark.swarm
@pytest.mark.parametrize(
    ("left_out", "case"),
    [
        (model.PROMISES_COUNT, CASES["a new key"]),
        (model.RETRIES_LOOK_BACK, CASES["a retry"]),
        (model.COPIES_ARE_NO_VOTES, CASES["a stray"] | {"attempts": (1, 0)}),
        (model.RECOVERING_HAS_NO_VOTE, CASES["a crash"]),
        (model.OLD_BOOTS_ARE_VOID, DUEL_AND_CRASH),
        (model.PROMISES_COME_BACK, DUEL_AND_CRASH),
    ],
)
def test_without_any_of_the_rules_there_is_none(left_out, case):
    with pytest.raises(UnsoundError):
        explore(**case, without=left_out)
