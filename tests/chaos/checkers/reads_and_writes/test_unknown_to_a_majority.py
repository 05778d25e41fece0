"""Which misses at ONE are excused, in hand-made histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM.
"""

import attrs
import pytest

from chaos.checkers.reads_and_writes import monotonic, near, regularity, sessions
from tests.chaos.checkers.kit.histories import Maker, found_by


def passes_checkers(operations):
    checkers = (sessions, regularity, monotonic, near)
    return not any(found_by(each, operations, clock_error_s=1.0) for each in checkers)


def ahead(seen_by="write"):
    """Return a history in which all owners have `old`, and c1 has seen `new` at ONE."""
    make = Maker()
    make.set("c1", "old", (0, 1), "10", level="ALL")
    make.set("c1" if seen_by == "write" else "c2", "new", (2, 3), "20", level="ONE")
    if seen_by == "read":
        make.get("c1", "new", (3.2, 3.4), "20", level="ONE")
    return make


@pytest.mark.parametrize("seen_by", ["write", "read"])
def test_a_session_that_is_ahead_may_miss_the_key_and_find_it_again(seen_by):
    make = ahead(seen_by)
    make.get("c1", None, (6, 7), level="ONE")
    make.get("c1", "new", (8, 9), "20", level="ONE")
    assert passes_checkers(make.ordered())


def test_it_gets_no_older_value_even_after_a_miss():
    make = ahead()
    make.get("c1", None, (6, 7), level="ONE")
    make.get("c1", "old", (8, 9), "10", level="ONE")
    assert not passes_checkers(make.ordered())


@pytest.mark.parametrize(("times_s", "is_excused"), [((4, 5), False), ((4, 6.5), True)])
def test_the_excuse_ends_once_a_majority_is_known_to_have_the_version(times_s, is_excused):
    make = ahead()
    make.get("c3", "new", times_s, "20")
    make.get("c1", None, (6, 7), level="ONE")
    assert passes_checkers(make.ordered()) == is_excused


@pytest.mark.parametrize(("client", "level"), [("c3", "ONE"), ("c1", "QUORUM")])
def test_other_sessions_and_levels_have_no_excuse(client, level):
    make = ahead()
    make.get(client, None, (6, 7), level=level)
    assert not passes_checkers(make.ordered())


@pytest.mark.parametrize("change", [{"connection": 1}, {"near_s": 1.0, "level": "QUORUM"}])
def test_redis_connections_and_near_caches_have_no_excuse(change):
    make = ahead()
    make.get("c1", None, (6, 7), level="ONE")
    *before, miss = make.ordered()
    assert not passes_checkers([*before, attrs.evolve(miss, **change)])
