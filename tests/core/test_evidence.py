"""Evidence has the fields that its sentence needs, and snapshots are bounded and immutable."""

import ast
import itertools
import string
from pathlib import Path

import pytest

import cluster
from cluster.core.evidence import Reason
from cluster.core.failure_detector.probes import MemberProbe
from cluster.core.snapshot import ROWS_MAX, StateSnapshot, StateTable


@pytest.mark.slow
def test_each_reason_is_used_with_the_fields_of_its_sentence():
    """A missing field would crash an actor, perhaps on a path that is rarely taken."""
    texts = [path.read_text() for path in Path(cluster.__file__).parent.rglob("*.py")]
    used = set()
    for tree in (ast.parse(text) for text in texts if "cluster.core.evidence" in text):
        for node in ast.walk(tree):
            match node:
                case ast.Attribute(ast.Name("Reason"), name):
                    used.add(name)
                case ast.Call(ast.Attribute(ast.Attribute(ast.Name("Reason"), name), "given")):
                    needed = {x for _, x, _, _ in string.Formatter().parse(Reason[name].value) if x}
                    assert needed <= {each.arg for each in node.keywords}, name
    assert used == {each.name for each in Reason}


@pytest.mark.parametrize(
    ("helpers", "reached_by", "is_linked", "text"),
    [
        (
            {"n2": True, "n4": False},
            (),
            True,
            "no answer to a direct probe in 500 ms, nor through n2",
        ),
        ({"n2": True}, (), False, "no connection to it, and no answer through n2"),
        ({"n2": False}, (), True, "no answer in 1,000 ms from it, or from n2 (asked to probe it)"),
        ({}, (), True, "no answer in 1,000 ms, and no other node can be asked to probe it"),
        (
            {"n2": True, "n4": True},
            ("n4",),
            True,
            "no direct answer in 1,000 ms, but n4 reached it",
        ),
    ],
)
def test_a_failed_probe_names_the_helpers_that_took_part(helpers, reached_by, is_linked, text):
    probe = MemberProbe(1, "n3", 1, 7.0, 0.5, 7.0, 7.5, helpers=helpers, reached_by=reached_by)
    assert probe.evidence(is_linked=is_linked).text == text


def test_a_snapshot_is_a_bounded_copy():
    facts = {"age_s": 1 / 3}
    snapshot = StateSnapshot.of(
        facts, rounds=StateTable.of(({"n": n} for n in itertools.count()), 10**6)
    )
    facts.clear()
    assert snapshot.facts == {"age_s": 0.333}
    assert (len(snapshot.tables["rounds"].rows), snapshot.tables["rounds"].total) == (
        ROWS_MAX,
        10**6,
    )
    with pytest.raises(TypeError):
        snapshot.tables["rounds"].rows[0]["n"] = 1
