"""File descriptors: how many connections fit, and how a node raises the limit."""

import resource

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import NodeFailed
from cluster.process import descriptors
from cluster.process.descriptors import ConnectionBudget, make_budget, share_out


@pytest.fixture
def limits(monkeypatch):
    """The limits of a process that may raise them up to `allowed`."""

    class Limits:
        now = (1024, 4096)  # the soft and the hard limit
        allowed = 1 << 30

        def get(self, _):
            return self.now

        def set(self, _, wanted):
            if wanted[0] > self.allowed:
                raise ValueError("not allowed to raise maximum limit")
            self.now = wanted

    made = Limits()
    monkeypatch.setattr(resource, "getrlimit", made.get)
    monkeypatch.setattr(resource, "setrlimit", made.set)
    return made


@given(st.integers(48, 20_000))
def test_all_connections_fit_and_everybody_has_some(limit):
    """A peer takes two descriptors. The node keeps two fifths for itself, or `OWN_MAX`."""
    budget = share_out(limit)
    used = budget.clients + budget.http + 2 * budget.peers
    assert used <= limit * 3 / 5 + 1 or limit - used >= descriptors.OWN_MAX
    assert min(budget.clients, budget.http, budget.peers) >= 4
    assert share_out(limit + 1).clients >= budget.clients - 3, "HTTP may gain 1, and peers 2"


def test_the_limit_is_raised_as_far_as_it_is_allowed_and_of_use(limits):
    assert make_budget() == share_out(4096)
    assert limits.now == (4096, 4096)
    limits.now = (1024, resource.RLIM_INFINITY)
    assert make_budget() == ConnectionBudget()
    assert limits.now[0] == 11_488, "208 own, 10,000 for clients, 256 for HTTP, 1,024 for peers"
    limits.now = (20_000, 20_000)
    assert make_budget() == ConnectionBudget()
    assert limits.now == (20_000, 20_000), "it is never lowered"


def test_where_unlimited_cannot_be_asked_for_less_is(limits):
    limits.now, limits.allowed = (256, resource.RLIM_INFINITY), 10_240
    assert make_budget() == share_out(10_240)
    limits.now, limits.allowed = (256, resource.RLIM_INFINITY), 300
    assert make_budget() == share_out(256)


def test_a_limit_without_room_for_a_client_is_refused_with_what_to_do(limits):
    limits.now = (18, 18)
    with pytest.raises(NodeFailed, match=r"18 open files .*ulimit -n"):
        make_budget()
