"""Slow and failed requests keep all their records, in bounded memory.

`node.serve` records so many requests, of which the given shares are slow or fail. `node.records`
has the chains of all requests, and `node.notable` those of the slow and failed ones.
"""

import pickle

import pytest

from actors._retention import followed, kept
from actors.calls import calls_in, explain, memory_as_source
from tests.actors.kit.requests import PATH, Coordinator


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_good_requests_displace_nothing_and_are_not_kept(seed):
    node = Coordinator(seed)
    node.serve(600, slow=0.03, failed=0.03)
    chains = list(node.records)
    node.now += 7 * 86_400
    node.serve(1_000)
    assert len(node.notable) > 10
    assert set(filter(node.is_kept, chains)) == node.notable


@pytest.mark.slow
def test_a_pinned_request_outlasts_slower_ones():
    """The request is pinned twice, and so stays until it is unpinned twice."""
    node = Coordinator()
    list(node.request(took_s=0.001))
    (chain,) = node.records
    node.trace.kept.pin(chain)
    node.trace.kept.pin(chain)
    node.serve(300, slow=1.0)
    node.serve(2_000)
    node.trace.kept.unpin(chain)
    assert node.is_kept(chain)
    node.trace.kept.unpin(chain)
    assert not node.is_kept(chain)


@pytest.mark.slow
def test_a_bad_minute_does_not_displace_the_one_before():
    node = Coordinator()
    list(node.request(took_s=0.01))
    (chain,) = node.records
    node.now += 61
    node.serve(300, slow=1.0)
    node.serve(2_000)
    assert node.is_kept(chain)
    assert not all(map(node.is_kept, node.notable))


@pytest.mark.slow
def test_memory_is_bounded_if_all_requests_are_slow_fail_or_never_end(monkeypatch):
    monkeypatch.setattr(kept, "PERIODS", ((1.0, 3, 4_000),))  # seconds, count, bytes
    monkeypatch.setattr(kept, "FAILED_BYTES", 4_000)
    monkeypatch.setattr(followed, "OPEN_MAX", 50)
    node = Coordinator()
    for _ in range(50):
        node.serve(50, slow=1.0, failed=0.5)
        for _ in range(100):
            chain = node.trace.new_id()
            node.trace.add("note", PATH, "ClientRequest", chain=chain, message_id=chain)
        node.trace.kept.sift()
        assert len(pickle.dumps(node.trace.kept)) < 70_000


def test_the_longest_delays_are_told_once_and_calm_times_are_joined():
    """Each note `Watched` names the longest delays, in milliseconds, since the one before.

    A blocked call and the stall of a client do not count. The calm notes of seconds 2 and 3 adjoin,
    and so become one.
    """
    node = Coordinator()
    trace = node.trace
    trace.add("wait", PATH, "disk", cause=1, took=0.3)
    trace.add("wait", PATH, "disk", cause=2, took=0.2)
    trace.add("wait", PATH, "blocked", chain=3, took=9.0)
    trace.add("note", "client-1", "Stall", chain=4, took=9.0)
    for node.now in (1.0, 2.0, 3.0, 9.0):
        trace.add("note", "/n1", "Watched", took=1.0, outcome=trace.kept.take_delays())
    records = sorted(trace.kept.records_for([]))
    watched = [(at, took, delays) for _seq, at, *_, took, delays, _bytes in records]
    assert watched == [(1.0, 1.0, "disk=300"), (3.0, 2.0, ""), (9.0, 1.0, "")]


def test_requests_that_never_ended_are_dropped_in_calm_times():
    node = Coordinator()
    for chain in range(1, 1_000):
        node.trace.add("note", PATH, "ClientRequest", chain=chain, message_id=chain)
    assert node.trace.kept.records_for([1])
    node.now += 2 * followed.OPEN_S
    node.serve(1)
    assert not node.trace.kept.records_for([1])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("delays", "cause"),
    [
        ("stall=12", "the network between client-1 and n1"),
        ("disk=900", "its disk took up to 900 ms"),
    ],
)
def test_hours_of_small_delays_do_not_change_an_explanation(delays, cause):
    """A call of one second has the same cause after one later note, and after 5,000 more."""
    node = Coordinator()
    trace = node.trace
    node.now = 1.5
    trace.add("attempt", "client-1", "Read", chain=7, message_id=8, outcome="n1", ago=1.0)
    trace.add("answer", "client-1", "ok", chain=7, cause=8, outcome="n1")
    trace.add("call", "client-1", "get", chain=7, took=1.0, outcome="ok")
    node.now = 2.0
    trace.add("note", "/n1", "Watched", took=2.0, outcome=delays, bytes=50)
    for notes in (1, 5_000):
        for number in range(notes):
            node.now += 2.0
            unseen_ms = (50, 250)[number % 2]
            trace.add("note", "/n1", "Watched", took=2.0, outcome="stall=11", bytes=unseen_ms)
        (call,) = calls_in(memory_as_source(trace, [7]), [7])
        assert cause in explain(call)
