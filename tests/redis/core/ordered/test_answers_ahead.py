"""Large answers to writes are not stored, and still outlive their leader."""

import attrs
import pytest

from cluster.redis.core.ordered.answers import ahead
from cluster.redis.core.ordered.chunking import PartJoiner
from cluster.redis.core.ordered.transactions import (
    AnswersAhead,
    AnswersHeld,
    BatchCommitted,
    Ending,
    TransactionOutcome,
)
from tests.redis.core.ordered.kit import hostile
from tests.redis.core.ordered.kit.calm import answers_to, calm, note_entries

VALUE = b"v" * 30_000
TAKE = [b"getdel", b"k"]


@pytest.fixture
def world(monkeypatch):
    """n1 leads, n2 is no owner, and `k` has a large value."""
    limits = attrs.evolve(hostile.LIMITS, value_max=1 << 16, slice_steps=1000)
    monkeypatch.setattr(hostile, "LIMITS", limits)
    monkeypatch.setattr(ahead, "WAIT_S", 0.25)  # messages take up to 10 ms here
    world = calm(names=("n1", "n2", "n3", "n4"), owners=("n1", "n3", "n4"))
    answers_to(world, "n1", [b"set", b"k", VALUE])
    return world


def lose(world, *kinds):
    """Lose the messages of these kinds that n1 sends or gets.

    Returns a list that gets each as the function that would deliver it, followed by its arguments.
    """
    lost = []

    def deliver(sender, receiver, part, real=world.deliver):
        if "n1" in (sender, receiver) and isinstance(PartJoiner().add(sender, part), kinds):
            lost.append((real, sender, receiver, part))
        else:
            real(sender, receiver, part)

    world.deliver = deliver
    return lost


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize(
    "commands",
    [[[b"getex", b"k", b"ex", b"600"]], [[b"get", b"k"], [b"expire", b"k", b"600"]], [TAKE]],
)
def test_a_read_beside_a_write_stores_a_tenth_at_most(monkeypatch, world, node, commands):
    sizes = note_entries(monkeypatch)
    assert answers_to(world, node, *commands)[0] == VALUE
    world.run_for(15)
    assert 0 < sum(sizes) < len(VALUE) / 10


def test_the_next_leader_completes_the_answer(world):
    lose(world, BatchCommitted)
    take = world.submit("n2", TAKE)
    world.run_for(0.1)
    assert "ending" not in take
    world.restart("n1")
    world.run_for(3)
    assert take["answers"] == [VALUE]
    assert (world.counts.answers_held, world.counts.repeats) == (1, 1)


@pytest.mark.parametrize("kind", [AnswersAhead, AnswersHeld])
def test_an_answer_is_stored_unless_its_node_is_known_to_hold_it(world, kind):
    lose(world, kind, BatchCommitted)
    take = world.submit("n2", TAKE)
    world.run_for(0.45)
    world.restart("n1")
    world.run_for(3)
    assert take["answers"] == [VALUE]
    assert (world.counts.answers_held, world.counts.answers_stored) == (0, 1)


@pytest.mark.parametrize("is_late", [False, True])
def test_the_answer_of_a_leader_that_never_commits_reaches_no_client(world, is_late):
    """n1 sends an answer ahead and stands still.

    Then n3 takes over and changes the value. With `is_late`, n1's answer reaches n2 only after that
    of n3.
    """
    other = b"w" * 100
    lost = lose(world, AnswersAhead if is_late else AnswersHeld)
    take = world.submit("n2", TAKE)
    world.run_for(0.05)
    world.still_until["n1"] = world.still_until["n2"] = world.now + 60
    world.at(world.nodes["n3"], lambda: world.nodes["n3"].sender(16).route.lead_instead("n1"))
    answers_to(world, "n3", [b"set", b"k", other])
    world.still_until["n2"] = 0
    # The events that were put off while n2 stood still are due now.
    world.events = sorted((min(at, world.now), *rest) for at, *rest in world.events)
    held = world.counts.answers_held
    if is_late:
        while world.counts.answers_held == held:
            world.run_for(0.001)
        for deliver, *message in lost:
            deliver(*message)
    world.run_for(3)
    assert take["answers"] == [other]


def test_a_node_holds_the_answers_of_few_terms():
    held, outcomes = ahead.HeldAnswers(), {0: TransactionOutcome(Ending.DONE, [VALUE])}
    taken = [held.hold(AnswersAhead(1, term, outcomes)) for term in (1, 2, 3, 4, 1)]
    assert taken == [True, True, True, False, True], "a fourth term is refused, a known one is not"
