"""The checker of transactions, on histories that are written as text.

A line has the seconds of call and answer, the outcome, and steps: `x+a` appends a to the key x,
`x=ab` reads a and b, and `x=` reads nothing. A `piped` transaction follows the one before it in a
pipeline. Violations call the lines T1, T2 and so on.
"""

import random
from collections import Counter
from itertools import count
from unittest.mock import patch

import pytest

from chaos.checkers.ordered.precedence import Precedence
from chaos.checkers.ordered.serializable import check
from chaos.history.transactions import RecordedStep, Verb
from tests.chaos.checkers.ordered.written import has_an_order, history, random_history

ANOMALIES = {
    "half a transaction": (["0 9 ok x+a y+b", "1 2 ok x=a y="], "T2 read half of T1: a, but not b"),
    "half of an unknown one": (
        ["0 1 unknown x+a y+b", "2 3 ok x=a", "4 5 ok y="],
        "T3 read y without what T1 appended",
    ),
    "lost update": (["0 3 ok x= x+a", "1 2 ok x= x+b"], "T2 read x without what T1 appended"),
    "lost append": (["0 1 ok x+a", "2 3 ok x+b", "4 5 ok x=b"], "T1 appended to x after T2"),
    "two pasts": (["0 1 ok x+a x=a", "0 1 ok x+b x=b"], "element 1 of x is a for T1 and b for T2"),
    "write skew": (["0 3 ok x= y+a", "1 2 ok y= x+b"], "T1 read x without what T2 appended"),
    "long fork": (
        ["0 9 ok x+a", "0 9 ok y+b", "1 2 ok x=a y=", "1 2 ok x= y=b"],
        "T3 read y without what T2 appended",
    ),
    "stale read": (["0 1 ok x+a", "2 3 ok x="], "T1 was answered before T2 was sent"),
    "read of the future": (["0 1 ok x=a", "2 3 ok x+a"], "T1 read what T2 appended to x"),
    "aborted read": (["0 1 failed x+a", "2 3 ok x=a"], "T1 was reported as not executed"),
    "duplicate": (["0 1 unknown x+a", "2 3 ok x=aa"], "T2 read a in x twice"),
    "invented": (["0 1 ok y+a", "2 3 ok x=a"], "which nobody appended"),
    "own append missed": (["0 1 ok x+a x="], "did not find its own appends"),
    "a deleted key comes back": (  # d stands for the DEL
        ["0 1 ok x+a", "2 3 unknown x+d", "4 5 ok x=ad", "6 7 ok x=a"],
        "T4 read x without what T2 appended",
    ),
    "pipeline out of order": (["0 3 ok x+a", "0 3 ok x= piped"], "T1 precedes T2"),
    "WATCH misses a change": (
        ["0 1 ok x+a", "2 3 unknown x= y+b", "4 5 ok y=b"],
        "T2 read x without what T1 appended",
    ),
}


@pytest.mark.parametrize(("lines", "told"), ANOMALIES.values(), ids=list(ANOMALIES))
def test_each_anomaly_is_found(lines, told):
    (found,) = check(history(*lines))
    assert told in found.text
    assert not has_an_order(history(*lines))


@pytest.mark.parametrize(
    "lines",
    [
        ["0 1 unknown x+a y+b", "2 3 ok x= y=", "4 5 ok x+c", "8 9 ok x=ca y=b"],
        ["0 1 unknown x+a", "2 3 failed x+b", "4 5 ok x="],
        ["0 1 ok x+a", "2 3 unknown x= y+b", "4 5 ok y="],
        ["0 3 unknown x+a", "0 3 ok x= piped", "4 5 ok x=a"],
    ],
)
def test_an_unknown_outcome_takes_effect_at_any_later_time_or_never(lines):
    assert check(history(*lines)) == []


def test_after_a_loss_of_a_majority_commits_may_be_gone_but_none_is_half():
    gone = ["0 1 ok x+a y+b", "2 3 ok x=a y=b", "4 5 ok x+c", "6 7 ok x=c y="]
    assert check(history(*gone))
    assert not check(history(*gone), may_lose=True)
    assert check(history(*gone, "8 9 ok x=c y=b"), may_lose=True)


def test_a_contradiction_shows_only_the_transactions_that_it_needs():
    between = [f"{at} {at}.5 ok y= x=a" for at in range(2, 50)]
    (found,) = check(history("0 1 ok x+a", *between, "60 61 ok x="))
    assert found.text.count(";") == 1
    assert found.timeline().splitlines() == [
        "T1 of c1, 0.000 s to 1.000 s: append a to x (ok)",
        "T50 of c50, 60.000 s to 61.000 s: read x = [] (ok)",
    ]


@pytest.mark.slow
def test_it_agrees_with_a_search_of_all_orders():
    rng, elements, verdicts = random.Random(1), map(str, count()), Counter()

    def draw_steps():
        return [
            RecordedStep(Verb.APPEND, key, (next(elements),))
            if rng.random() < 0.5
            else RecordedStep(Verb.READ, key)
            for key in rng.choices("xy", k=rng.randint(1, 3))
        ]

    for _ in range(3000):
        transactions = random_history(rng, draw_steps, rng.randint(2, 6))
        for one in transactions:
            one.after = one.number - 1 if rng.random() < 0.1 else 0
        is_right = has_an_order(transactions)
        assert (not check(transactions)) == is_right, "\n".join(map(str, transactions))
        verdicts[is_right] += 1
    assert min(verdicts.values()) > 400


@pytest.mark.slow
def test_the_graph_grows_as_the_history_does():
    """500 reads precede 500 appends: that takes a few edges for each, not one for each pair."""
    reads = ["0 1 ok x="] * 500
    appends = [f"2 3 ok x+{chr(0x4E00 + at)}" for at in range(500)]  # distinct letters
    with patch.object(Precedence, "add", autospec=True, side_effect=Precedence.add) as add:
        assert check(history(*reads, *appends)) == []
    assert add.call_count < 5 * 1000
