"""The checker of queues, on histories that are written as text.

A line has the seconds of call and answer, the outcome, and a step: `q<a` pushes a to the queue q,
`q>a` pops it, `q>` finds the queue empty, and `q>?` has no known answer. A pop that `blocks` waits
for an element, one that `redelivers` may be undone, and a `confirmed` one was confirmed at once.
All calls go to n1. Violations call the lines T1, T2 and so on.
"""

import random
from collections import Counter
from itertools import count

import pytest

from chaos.checkers.ordered.queues import check, not_put_back
from chaos.history.transactions import RecordedStep, Verb
from tests.chaos.checkers.ordered.written import has_an_order, history, random_history

HEALTHY = (0.0, 100.0)  # the seconds between which nothing was broken


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        (["0 1 ok q<a", "2 3 ok q>a", "2 3 ok q>a"], "T3 popped a, as T2 did"),
        (["0 1 ok q>a", "2 3 ok q<a"], "which nobody had pushed"),
        (["0 1 failed q<a", "2 3 ok q>a"], "T1 was reported as not executed"),
        (["0 1 ok q<a", "2 3 ok q<b", "4 5 ok q>b", "6 7 ok q>a"], "T3 passed over a"),
        (["0 1 ok q<a", "2 3 ok q>", "4 5 ok q>a"], "T2 passed over a"),
        (["0 1 ok q<a", "2 3 failed q>?", "4 5 ok q>"], "a is lost"),
        (["0 1 ok q<a", "2 3 ok q>", "4 5 unknown q>?"], "a is lost"),
        (["0 1 ok q<a", "2 3 ok q<b", "4 5 unknown q>?", "6 7 ok q>"], "b is lost"),
    ],
)
def test_each_anomaly_is_found(lines, told):
    (found,) = check(history(*lines))
    assert told in found.text
    assert not has_an_order(history(*lines))


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        (["0 1 unknown q>? blocks", "2 3 ok q<a", "4 5 ok q>"], "only a client that had left"),
        (["0 5 ok q>a blocks", "1 2 ok q<a"], "T1 stayed blocked although a"),
        (["0 1 ok q<a", "2 4 unknown q>? blocks", "5 6 ok q>a"], "T2 stayed blocked although a"),
    ],
)
def test_pops_that_block_are_judged_while_the_cluster_is_healthy(lines, told):
    (found,) = check(history(*lines), HEALTHY)
    assert told in found.text
    assert check(history(*lines)) == []
    assert check(history(*lines), healthy=(50.0, 100.0)) == []


@pytest.mark.parametrize(
    "lines",
    [
        ["0 2.1 ok q>a blocks", "0 9 ok q> blocks", "1 2 ok q<a"],
        ["0 2 unknown q>? blocks", "2.05 3 ok q<a", "4 5 ok q>"],
        ["0 1 unknown q<a", "2 3 ok q>", "4 5 ok q<b", "6 7 ok q>b", "8 9 ok q>a"],
    ],
)
def test_what_a_healthy_queue_may_do(lines):
    assert check(history(*lines), HEALTHY) == []


@pytest.mark.parametrize(
    ("pops", "clocks_s", "is_wrong"),
    [
        (["2 3 ok q>a redelivers", "12 13 ok q>a"], 0, False),
        (["2 13 ok q>a", "3 4 ok q>a redelivers"], 0, False),
        (["2 3 ok q>a confirmed", "12 13 ok q>a"], 60, False),
        (["2 3 ok q>a confirmed", "12 13 ok q>a redelivers"], 0, True),
        (["2 3 ok q>a redelivers", "12 13 ok q>a", "22 23 ok q>a"], 0, True),
    ],
)
def test_an_element_comes_again_only_after_a_pop_that_was_not_confirmed(pops, clocks_s, is_wrong):
    assert bool(check(history("0 1 ok q<a", *pops), clocks_s=clocks_s)) is is_wrong


def test_first_deliveries_keep_their_order_though_pops_may_be_undone():
    pushes, pops = ("0 1 ok q<a", "2 3 ok q<b"), ("6 7 ok q>b redelivers", "20 21 ok q>a")
    assert check(history(*pushes, *pops))
    for first in ("4 5 ok q>a redelivers", "4 5 unknown q>? redelivers"):
        assert not check(history(*pushes, first, *pops))


def test_an_element_has_to_come_back_if_the_node_of_its_pop_could_not_confirm_it():
    """A missing element is a violation if its pop met a crash of its node or got an error.

    It is none if the element came back, or if another unanswered pop may have taken it.
    """
    lines = "0 1 ok q<a", "2 3 unknown q>? redelivers"
    assert not_put_back(history(*lines), crashes=[(5.0, "n1")])
    assert not not_put_back(history(*lines), crashes=[(1.0, "n1"), (5.0, "n2"), (6.0, "n1")])
    assert not not_put_back(history(*lines, "12 13 ok q>a"), crashes=[(5.0, "n1")])
    assert not not_put_back(history(*lines, "4 5 unknown q>?"), crashes=[(5.0, "n1")])
    refused = history(*lines)
    refused[1].error = "ERR it may or may not have taken effect"
    assert not_put_back(refused, crashes=[])


def test_a_task_that_its_worker_could_not_record_has_to_come_back():
    push, pop, record = history(
        "0 1 ok q<a",  # from second 0 to 1, the task a is pushed to the queue q
        "2 3 ok q>a redelivers",  # a worker pops it at n1, which may still undo that
        "3 4 unknown",  # the worker tries to record the task, and gets no answer
    )
    pop.receipt = record
    calls = [push, pop, record]
    crash_during_record = (3.5, "n1")

    violations = not_put_back(calls, crashes=[crash_during_record], recorded=[])
    assert violations, "the task is lost: it was neither recorded nor popped again"

    violations = not_put_back(calls, crashes=[crash_during_record], recorded=["a"])
    assert not violations, "the record has taken effect, so the task need not come back"


@pytest.mark.slow
def test_it_blames_no_history_that_has_an_order_and_nearly_all_others():
    """It misses an empty answer that only several elements together refute, none of them alone."""
    rng, elements, verdicts = random.Random(1), map(str, count()), Counter()

    def draw_steps():
        is_push = rng.random() < 0.5
        return [
            RecordedStep(Verb.PUSH, "q", (next(elements),))
            if is_push
            else RecordedStep(Verb.POP, "q")
        ]

    for _ in range(3000):
        transactions = random_history(rng, draw_steps, rng.randint(3, 7))
        verdicts[has_an_order(transactions), not check(transactions)] += 1
    wrongly_blamed = verdicts[True, False]
    rightly_blamed = verdicts[False, False]
    missed = verdicts[False, True]
    assert not wrongly_blamed
    assert rightly_blamed > 200
    assert missed < rightly_blamed / 20
