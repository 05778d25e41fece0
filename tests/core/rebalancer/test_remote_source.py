"""One source and its queue: the states of a request, and the place that its pages have reached."""

import attrs
import pytest

from cluster.core.messages.transfer import TransferRead, TransferReply
from cluster.core.owners.voting_replicas import PulledFrom
from cluster.core.rebalancer.remote_source import MergingPage, NoRequest, RemoteSource
from cluster.core.rebalancer.source_queue import ASK_AGAIN_S, SourceQueue

PAGE_BYTES = 65536
REQUEST = TransferRead(1, [7, 8], [], b"", PAGE_BYTES)
PAGE = TransferReply(1, 1, 1, b"", [], [], b"", [])


def asked_source():
    source = RemoteSource(PAGE_BYTES)
    source.on_up(0.0)
    source.ask(REQUEST, 0.0)
    return source


def test_a_lost_connection_ends_a_request():
    source = asked_source()
    source.on_down()
    assert source.state == NoRequest()
    assert source.match_reply(PAGE) is None


def test_a_page_that_has_arrived_outlasts_its_connection():
    source = asked_source()
    source.accept(PAGE)
    source.on_down()
    assert source.state == MergingPage(REQUEST, 0.0, PAGE)


def test_resends_shorten_the_page_only_if_the_source_has_answered_before():
    source = asked_source()
    assert source.resend(1.0).bytes_max == PAGE_BYTES
    assert source.match_reply(PAGE) == REQUEST
    source.accept(PAGE)
    source.finish(1.0)
    source.ask(REQUEST, 1.0)
    assert source.resend(2.0).bytes_max == PAGE_BYTES // 2


def test_a_resend_keeps_the_size_of_a_throttled_page():
    source = RemoteSource(PAGE_BYTES)
    source.on_up(0.0)
    source.ask(attrs.evolve(REQUEST, bytes_max=PAGE_BYTES // 8), 0.0)
    assert source.resend(1.0).bytes_max == PAGE_BYTES // 8


@pytest.mark.parametrize("middle_pages", [0, 1, 3])
def test_a_source_that_recovers_after_the_first_page_counts_as_recovering(middle_pages):
    queue = SourceQueue()
    queue.replace([7, 8])
    assert queue.advance(REQUEST, attrs.evolve(PAGE, done=0, warming=b"\x01", after=b"key")) == {}
    assert queue.resume_at.after == b"key"
    for _ in range(middle_pages):
        assert queue.advance(REQUEST, attrs.evolve(PAGE, done=0, after=b"later")) == {}
    answers = queue.advance(REQUEST, attrs.evolve(PAGE, done=2))
    assert answers == {7: PulledFrom(1, recovering=True), 8: PulledFrom(1, recovering=False)}


def test_a_withheld_partition_returns_to_the_queue_after_a_pause():
    queue = SourceQueue()
    queue.replace([7, 8])
    assert queue.advance(REQUEST, attrs.evolve(PAGE, withheld=True)) == {}
    queue.ask_again_later([*queue.withheld], 0.0)
    assert list(queue) == [8]
    queue.ask_again_later([*queue.withheld], ASK_AGAIN_S)
    assert list(queue) == [8, 7]
    assert not queue.withheld


def test_a_withheld_partition_is_remembered_while_another_one_is_asked_for_again():
    queue = SourceQueue()
    queue.advance(REQUEST, attrs.evolve(PAGE, done=2, withheld=True))
    queue.ask_again_later([7], 0.0)
    queue.ask_again_later([7], ASK_AGAIN_S)
    assert queue.withheld == {8}


@pytest.mark.parametrize(("value_max", "resent_at"), [(1 << 20, 6), (16 << 20, 69)])
def test_progress_of_other_messages_does_not_hide_a_lost_page(value_max, resent_at):
    source = RemoteSource(PAGE_BYTES, value_max)
    source.on_up(0.0)
    source.ask(REQUEST, 0.0)
    for now in range(100):
        source.on_progress(now)
    assert source.timer.due_at == resent_at
    source.resend(100)
    source.on_progress(103)
    assert source.timer.due_at == 104
