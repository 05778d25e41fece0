"""`--sequence`: one request as a Mermaid diagram, valid whatever the names are.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`. `handled` adds the three records of a message, which by default waits 1 ms and takes 2 ms.
"""

import random
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actors._views.mermaid import CHARS_MAX, PARTICIPANTS_MAX, STEPS_MAX
from actors._views.sequence import diagram
from tests.actors.kit.trace_files import CHAIN, add, batched, handled, log, run, save

# The part of Mermaid's grammar that is used, with texts of harmless characters and codes only. It
# was compared with Mermaid 11 itself, on 150 diagrams of hostile names.
TEXT = r"(?:[A-Za-z0-9 _./+,()=-]|#\d+;)*"
TITLE = re.compile(rf"    title {TEXT}")
BOX = re.compile(rf"    box transparent {TEXT}")
PARTICIPANT = re.compile(rf"    participant (p\d+) as {TEXT}")
ARROW = re.compile(rf"    (p\d+)(?:->>|-x|-->>|--x)(p\d+): {TEXT}")
NOTE = re.compile(rf"    Note over (p\d+): {TEXT}")
KINDS = (
    "send", "deliver", "handle", "drop", "reply", "fail", "expire", "late", "dead", "watch",
    "timer", "start", "restart", "stop", "note",
)  # fmt: skip


def check_mermaid(lines):
    """Check that the lines are a valid diagram, and return its steps."""
    head, title, *rest = lines
    assert head == "sequenceDiagram"
    assert TITLE.fullmatch(title)
    known, in_box, steps = set(), False, []
    for line in rest:
        if match := PARTICIPANT.fullmatch(line):
            assert not steps
            assert match[1] not in known
            known.add(match[1])
        elif BOX.fullmatch(line):
            assert not in_box
            assert not steps
            in_box = True
        elif line == "    end":
            assert in_box
            in_box = False
        else:
            match = ARROW.fullmatch(line) or NOTE.fullmatch(line)
            assert match, line
            assert set(match.groups()) <= known
            steps.append(line.strip())
    assert not in_box
    assert len("\n".join(lines)) < 50_000
    return steps


def steps_of(capsys, *args):
    """Return the steps and all lines of the diagram, after checking that it is valid."""
    status, lines, error = run(capsys, *args, "--sequence", "--chain", f"{CHAIN:x}")
    assert (status, error) == (0, "")
    return check_mermaid(lines), lines


def test_a_request_that_travels_in_batches(capsys, tmp_path):
    steps, lines = steps_of(capsys, *batched(tmp_path), "--actor", "/")
    assert lines[:12] == [
        "sequenceDiagram",
        "    title chain abc at 1000.004000",
        "    participant p2 as outside",
        "    box transparent n1",
        "    participant p1 as /n1/replicator",
        "    end",
        "    box transparent n2",
        "    participant p3 as /n2/replicator",
        "    end",
        "    box transparent n3",
        "    participant p4 as /n3/replicator",
        "    end",
    ]
    assert steps == [
        "Note over p1: +0.000 ms ClientBatch taken out waited 4.000 ms",
        "p2->>p1: +1.000 ms ClientRequest",
        "Note over p1: +2.000 ms Write n2",
        "Note over p1: +2.000 ms Write n3",
        "Note over p1: +3.000 ms ClientBatch handled took 3.000 ms",
        "Note over p3: +5.000 ms PeerBatch taken out",
        "Note over p4: +5.000 ms PeerBatch taken out",
        "p1->>p3: +6.000 ms Write ok",
        "p1->>p4: +6.000 ms Write ok",
        "Note over p3: +7.000 ms PeerBatch handled took 2.000 ms",
        "Note over p4: +7.000 ms PeerBatch handled took 2.000 ms",
        "Note over p1: +8.000 ms set took 7.000 ms ok",
    ]


def test_an_undelivered_message_ends_in_a_cross(capsys, tmp_path):
    files = batched(tmp_path, lost=True)
    steps, lines = steps_of(capsys, *files, "--actor", "/")
    assert "p1-xp3: +2.000 ms Write n3, no record of it there" in steps
    assert "    participant p3 as /n3/replicator" in lines
    steps, _ = steps_of(capsys, *files[:2], "--actor", "/")
    assert "Note over p1: +2.000 ms Write n3" in steps, "without a file of n3 nobody knows"


def test_messages_of_their_own_with_asks_losses_and_failures(capsys, tmp_path):
    trace = log()
    add(trace, 0.0, "send", "/n1/a", 1, queue=1)
    add(trace, 0.001, "deliver", "/n1/a", 1, waited=0.001)
    add(trace, 0.002, "send", "/n1/b", 2, cause=1, type_name="Ask")
    add(trace, 0.002, "drop", "/n1/c", 3, cause=1, type_name="Full", outcome="reject")
    add(trace, 0.002, "send", "/n1/d", 4, cause=1, type_name="Gone")
    add(trace, 0.003, "handle", "/n1/a", 1, took=0.002)
    add(trace, 0.004, "deliver", "/n1/b", 2, cause=1, type_name="Ask", waited=0.002)
    add(trace, 0.005, "fail", "/n1/b", 2, cause=1, type_name="Ask", outcome="ValueError")
    add(trace, 0.006, "dead", "/n1/b", 2, cause=1, type_name="Ask", outcome="crashed")
    add(trace, 0.007, "reply", "/n1/b", 2, type_name="Ask", outcome="failed", waited=0.005)
    add(trace, 0.008, "late", "/n1/b", 2, type_name="Ask")
    add(trace, 0.009, "timer", "/n1/b", 5, type_name="Tick")
    steps, _ = steps_of(capsys, save(trace, tmp_path))
    assert steps == [
        "p1->>p2: +1.000 ms Put waited 1.000 ms",
        "p2-xp3: +2.000 ms Full drop reject",
        "p2-xp4: +2.000 ms Gone sent, never taken out",
        "Note over p2: +3.000 ms Put handled took 2.000 ms",
        "p2->>p5: +4.000 ms Ask waited 2.000 ms",
        "Note over p5: +5.000 ms Ask fail ValueError",
        "Note over p5: +6.000 ms Ask dead crashed",
        "p5-->>p2: +7.000 ms Ask reply waited 5.000 ms failed",
        "p5--xp2: +8.000 ms Ask late",
        "Note over p5: +9.000 ms Tick timer",
    ]


def test_an_effect_stands_below_its_cause_even_with_a_clock_that_is_behind(capsys, tmp_path):
    one, two = log("n1"), log("n2", prefix=2, anchor_s=995.0)
    handled(one, 0.0, "/n1/a", 1)
    handled(two, 0.001, "/n2/b", 2, cause=1, type_name="Effect")
    steps, _ = steps_of(capsys, save(one, tmp_path), save(two, tmp_path))
    assert steps == [
        "p1->>p2: +1.000 ms Put waited 1.000 ms",
        "p2->>p3: -4998.000 ms Effect waited 1.000 ms",
        "Note over p2: +3.000 ms Put handled took 2.000 ms",
        "Note over p3: -4996.000 ms Effect handled took 2.000 ms",
    ]


@pytest.mark.slow
def test_a_diagram_is_bounded_and_says_what_it_lacks(capsys, tmp_path):
    """First there are too many steps (two for each message), then too many long names of actors."""
    trace = log()
    for number in range(600):
        handled(trace, number, "/n1/a", number + 1)
    steps, _ = steps_of(capsys, save(trace, tmp_path))
    assert len(steps) == STEPS_MAX + 1
    assert steps[-1] == "Note over p1: ... and 800 more steps that do not fit"
    wide = log("n2")
    for number in range(100):
        handled(wide, number, f"/n2/{'<' * 200}{number:03}"[-150:], number + 1)
    steps, lines = steps_of(capsys, save(wide, tmp_path))
    assert sum(1 for line in lines if " participant " in line) <= PARTICIPANTS_MAX
    assert len("\n".join(lines)) < CHARS_MAX + 1000
    assert "more steps" in steps[-1]


def test_an_unknown_chain_has_no_diagram(capsys, tmp_path):
    files = batched(tmp_path)
    status, lines, error = run(capsys, *files, "--sequence", "--chain", "123")
    assert (status, lines) == (1, [])
    assert "--chain 123" in error


NASTY = st.one_of(
    st.text(max_size=30),
    st.sampled_from(
        ["end", "wrap:", "%%{init: {}}%%", "a;b", "#35;", "style:x#y;", "a\nb", "a->>b", "n1", ""]
    ),
)


@pytest.mark.slow
@given(NASTY, NASTY, NASTY, st.integers(0, 1000))
def test_any_names_and_any_records_make_a_diagram(node, actor, word, seed):
    rng = random.Random(seed)
    entries = [
        (at * 0.001, rng.choice([node, "n1"]), (
            at, 0.0, rng.choice(KINDS), rng.choice([actor, "/n1/a"]), 1, rng.randrange(6),
            rng.randrange(6), rng.choice([CHAIN, 0]), word, 0, rng.random(), rng.random(),
            rng.choice([node, word]), 0,
        ))
        for at in range(30)
    ]  # fmt: skip
    check_mermaid(list(diagram(entries, CHAIN, {node, "n1"})))
