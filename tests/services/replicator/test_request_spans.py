"""The spans of the requests that a node coordinates."""

import random

from cluster.core.messages.operations import EarlyWriteReply, Write, WriteReply
from cluster.core.types import Level
from cluster.services.replicator.request_spans import RequestSpans
from cluster.services.spans import Spans

SESSION = 7
CONTEXT = bytes(range(1, 25))


def test_the_span_of_a_write_ends_with_its_last_reply_and_not_with_an_early_one():
    ended = []
    spans = RequestSpans(Spans(ended.append, random.Random(1), 0.0))
    write = Write(1, Level.QUORUM, 9.0, [b"a", b"b"], [b"\x01v"] * 2, 0, CONTEXT)
    spans.received(SESSION, [write], 1.0)
    spans.answered(SESSION, [EarlyWriteReply(1, b"", [(0, b"stamp")], [], 3, 2)], 2.0)
    spans.answered(SESSION, [WriteReply(1, b"stamp", [], [], 3, 2)], 3.0)
    assert [(span.started, span.ended) for span in ended] == [(1.0, 3.0)]
