"""The hint queue says when it will replay, and why it has dropped hints."""

import pytest

from cluster.core.hint_queue import handoff, store
from cluster.core.hint_queue.handoff import RESUME_S, HintedHandoff
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.operations import FailureCode
from tests.core.hint_queue.test_handoff import PARTITIONS, record, view


def with_a_hint():
    hints = HintedHandoff("n1", PARTITIONS, HintLimits(1, 2_000, 3, 100.0, 4_000), HintLedger())
    hints.set_view(view("n1", "n2", "n3", epoch=7))
    hints.on_missed("n3", [b"a"], [record(1)], (), 0.0)
    return hints


def row(hints, now):
    (only,) = hints.describe(now).tables["peers"].rows
    return only


def test_the_replay_follows_the_peer_and_the_backoff():
    hints = with_a_hint()
    assert (row(hints, 10.0)["expires_in_s"], row(hints, 10.0)["next_batch_in_s"]) == (90, None)
    hints.peer_up("n3", 10.0)
    assert row(hints, 10.0)["next_batch_in_s"] == RESUME_S
    hints.tick(11.0)
    assert row(hints, 11.0)["replay"] == "in progress"
    (delivery,) = hints.take_output().deliveries
    hints.on_delivered(delivery.token, failure=FailureCode.FULL, took_s=0.0, keys=1, now=11.0)
    assert row(hints, 11.0)["replay"] == "retrying after a failed batch (full)"
    assert row(hints, 11.0)["next_batch_in_s"] == hints.wake_at - 11.0 == 0.5
    assert hints.why_failed("n3").fields == {"failure": "full", "left": 1}


@pytest.mark.parametrize(
    ("cause", "text"),
    [
        (store.COUNT, "limit of 1 "),
        (store.BYTES, "limit of 2,000 "),
        (store.NODE_COUNT, "limit of 3 "),
        (store.NODE_BYTES, "limit of 4,000 "),
        (handoff.EXPIRED, "100 s"),
        (handoff.MOVED, "ring 7"),
        (handoff.REFUSED, "refused"),
        (handoff.NO_OWNER, "no owner"),
        (handoff.GONE, "no longer has"),
        (handoff.MAILBOX, "mailbox"),
        (handoff.CRASHED, "crash"),
    ],
)
def test_each_cause_of_a_drop_has_evidence(cause, text):
    assert text in with_a_hint().why_dropped(cause).text
