"""The default story has one line for each repeated problem, and no routine repair."""

import pytest

from actors._episodes import story_outcome
from actors._views import story
from actors._vocabulary import Vocabulary
from tests.actors.views.test_story import MIDNIGHT_S, record

VOCABULARY = Vocabulary(routine=["replays"])


def problem(at_s, node, detail, amount=1):
    outcome = story_outcome(subject="timeout", detail=detail)
    return record(at_s, node, "fails", outcome, amount, kind="problem")


def decision(at_s, code, amount=0):
    return record(at_s, "n1", code, story_outcome(["n3"]), amount)


def lines(*records, count=50, is_brief=True):
    entries = [(MIDNIGHT_S + each[1], node, each) for node, each in records]
    episodes = story.episodes_in(entries, VOCABULARY)
    table = story.table(story.gather(episodes, VOCABULARY, count, is_brief=is_brief))
    return [" ".join(x.split()) for x in table if not x.startswith(("since", "2023"))]


def test_a_problem_has_one_line_for_all_times_and_nodes():
    records = [
        problem(600 * at, node, f"{at} at {node}") for at in range(3) for node in ("n1", "n2")
    ]
    records.append(problem(1201, "n2", "the last"))
    (line,) = lines(*records)
    assert line == (
        "00:00:00.000 1201.0 n1,n2 hint_queue fails: 7 (3 at n1, 4 at n2), 3 separate times in "
        "this span, the last at 00:20:00.000 (latest, at n2: the last)"
    )
    assert len(lines(*records, is_brief=False)) == 6


def test_a_problem_that_has_just_returned_is_not_cut_off():
    others = [decision(100 * at, f"verdict {at}") for at in range(1, 5)]
    _, first, second = lines(problem(0, "n1", "x"), *others, problem(900, "n1", "x"), count=2)
    assert ("fails: 2" in first, "verdict 4" in second) == (True, True)


def test_repeated_stalls_keep_their_longest_duration():
    stalls = [(10, 1.0), (100, 25.0), (200, 2.0)]
    (line,) = lines(*(record(at, "n1", "Stall", kind="note", took=s) for at, s in stalls))
    assert "3 separate times" in line
    assert line.endswith("(the longest for 25.0 s)")


def test_counted_decisions_are_merged_and_verdicts_are_not():
    codes = [("evicts", 5), ("leads", 0), ("evicts", 6), ("leads", 0)]
    shown = lines(*(decision(60 * at, *each) for at, each in enumerate(codes)))
    assert [("evicts n3: 11" in each, "leads" in each) for each in shown] == [
        (True, False),
        *[(False, True)] * 2,
    ]


@pytest.mark.parametrize(
    ("is_brief", "text"), [(True, "routine repair is omitted: see --all"), (False, "replays n3: 4")]
)
def test_routine_repair_is_shown_only_on_request(is_brief, text):
    (line,) = lines(decision(0, "replays", 4), is_brief=is_brief)
    assert line.endswith(text)
