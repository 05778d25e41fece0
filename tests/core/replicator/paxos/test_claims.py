"""A claim lets a value be stored just as long as nothing else has written its key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.replicator.paxos.atomic import Act, AtomicStep, execute_steps
from cluster.core.storage import claims
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot
from cluster.core.types import COUNTER_BITS
from cluster.redis.core.commands.calls import body_of_calls
from cluster.redis.core.register_steps import KEY_COMMANDS

WALL_MS = 1_000_000
WRITES = {
    "set": (Act.SET, b"\1v"),
    "delete": (Act.DELETE,),
    "DEL": (Act.COMMAND, body_of_calls([[b"del"]], 100)),
    "GETDEL": (Act.COMMAND, body_of_calls([[b"getdel"]], 100)),
    "EXPIRE 0": (Act.COMMAND, body_of_calls([[b"expire", b"0"]], 100)),
    "GETEX PXAT 1": (Act.COMMAND, body_of_calls([[b"getex", b"pxat", b"1"]], 100)),
}


def after(held, reading, act, body=b"", condition=b""):
    """Return the record that is held after one step at this clock reading."""
    calls = KEY_COMMANDS.prepare(body, condition, 100) if act is Act.COMMAND else None
    steps = [AtomicStep(None, 0, act, body, condition, calls=calls)]
    return execute_steps(steps, held, ballot(reading, 7), reading >> COUNTER_BITS)[0] or held


def can_store(held, reading, token):
    return after(held, reading, Act.REPLACE, b"\1loaded", b"\0" + token) is not held


@pytest.mark.slow
@given(st.lists(st.sampled_from([*WRITES, "claim", "claim", "rewrite", "a ms passes"]), min_size=9))
def test_a_token_is_valid_until_the_next_write(events):
    held = None
    reading = WALL_MS << COUNTER_BITS
    valid = []
    ended = []
    for event in events:
        reading += 1 << COUNTER_BITS if event == "a ms passes" else 256
        if event == "claim":
            held = after(held, reading, Act.CLAIM)
            if claims.is_open(held, WALL_MS):
                valid.append(claims.token_of(rec.check(held, 0)))
        elif event == "rewrite":
            held = held and rec.rewritten_as(held, ballot(reading, 7))
        elif event in WRITES:
            held = after(held, reading, *WRITES[event])
            ended += valid
            valid = []
        assert all(can_store(held, reading + 1, token) for token in valid)
        assert not any(can_store(held, reading + 1, token) for token in ended)


def test_a_claim_closes_before_any_node_takes_it_for_expired():
    held = after(None, WALL_MS << COUNTER_BITS, Act.CLAIM)
    closed_ms = WALL_MS + claims.CLAIM_MS - claims.MARGIN_MS
    assert not rec.is_visible(held, WALL_MS)
    assert can_store(held, (closed_ms - 1) << COUNTER_BITS, claims.token_of(held))
    assert not can_store(held, closed_ms << COUNTER_BITS, claims.token_of(held))
    assert claims.is_claim(held, closed_ms + 10_000)
