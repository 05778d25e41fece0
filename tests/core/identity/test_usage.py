"""The limits of one identity at a node, which all its connections share."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.scheduling.usage import InFlight, Quota, Usage, Usages


def flights(quota, count):
    """Return the requests in flight of `count` connections that share this quota."""
    usage = Usage(quota, connections=count)
    return [InFlight(usage) for _ in range(count)]


def test_so_many_connections_and_no_more():
    usages, quota = Usages(), Quota(connections=2)
    first, second = (usages.enter("web", quota, 100) for _ in range(2))
    assert first is second
    assert usages.enter("web", quota, 100) is None
    assert usages.enter("ops", quota, 100) is not first
    usages.leave("web")
    assert usages.enter("web", quota, 100) is first
    for name in ("web", "web", "ops"):
        usages.leave(name)
    assert len(usages) == 0


def test_unless_told_otherwise_others_find_a_place():
    assert Quota().connections_of(10_000) == 9_000
    assert Quota().connections_of(3) == 3
    assert Quota(connections=5).connections_of(10_000) == 5


def test_one_that_does_not_take_its_answers_holds_up_no_other():
    deaf, other = flights(Quota(requests=100), 2)
    deaf.begin(120, 0)
    assert deaf.is_full
    other.begin(49, 0)
    assert not other.is_full
    other.begin(1, 0)
    assert other.is_full, "it has its half of the quota"


def test_bytes_count_too_and_leave_with_the_answers():
    (flight,) = flights(Quota(request_bytes=1000), 1)
    flight.begin(3, 1000)
    assert flight.is_full
    told = []
    flight.on_room = lambda: told.append(flight.request_bytes)
    flight.answered(1)
    assert told == [667], "one of three requests takes a third of the bytes with it"
    flight.answered(5)
    assert (flight.requests, flight.request_bytes) == (0, 0)


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(st.integers(0, 3), st.integers(0, 50), st.integers(0, 5000), st.booleans()),
        max_size=60,
    )
)
def test_the_sums_are_those_of_the_connections(steps):
    several = flights(Quota(requests=60, request_bytes=9000), 4)
    usage = several[0].usage
    for at, requests, size, ends in steps:
        if ends:
            several[at].answered(requests)
        else:
            several[at].begin(requests, size if requests else 0)
        assert usage.requests == sum(each.requests for each in several)
        assert usage.request_bytes == sum(each.request_bytes for each in several)
        assert all(each.request_bytes == 0 for each in several if not each.requests)
        full = usage.requests >= 60 or usage.request_bytes >= 9000
        assert any(each.is_full for each in several) is full
    for each in several:
        each.end()
    assert (usage.requests, usage.request_bytes) == (0, 0)


def test_http_requests_share_the_quota_like_one_more_connection():
    usages, quota = Usages(), Quota(connections=1, requests=100)
    connected, over_http = (
        InFlight(usages.enter("web", quota, 9)),
        InFlight(usages.begin_http("web", quota)),
    )
    assert connected.usage is over_http.usage
    connected.begin(100, 0)
    over_http.begin(49, 0)
    assert not over_http.is_full
    over_http.begin(1, 0)
    assert over_http.is_full
    usages.leave("web")
    assert usages.enter("web", quota, 9) is over_http.usage, "it takes no place of a connection"
    usages.end_http("web")
    usages.leave("web")
    assert len(usages) == 0
