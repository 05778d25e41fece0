"""Reads that a client serves from its own memory, in hand-made histories.

`near_s` marks such a read, and is the length of its lease.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.guarantees import check_history
from chaos.checkers.reads_and_writes import near
from chaos.history.operations import History
from chaos.history.violation import NEAR_READS
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers


def check(make):
    return found_by(near, make.ordered())


@pytest.fixture
def make():
    return Maker()


def test_it_may_be_as_old_as_its_lease_and_no_older(make):
    make.set("c1", "old", (0, 1), "10")
    make.set("c1", "new", (2, 3), "20")
    make.get("c2", "old", (7.9, 8), near_s=5.0)
    assert check(make) == []
    make.get("c3", "old", (8.1, 8.2), near_s=5.0)
    (violation,) = check(make)
    assert violation.property == NEAR_READS
    assert numbers(violation) == [1, 2, 4]


@pytest.mark.parametrize(
    ("writer", "read_at", "is_allowed"), [("c1", 4.1, True), ("c1", 5.0, False), ("c2", 4.1, False)]
)
def test_a_cached_miss_may_predate_a_renewal_by_another_session(make, writer, read_at, is_allowed):
    make.set("c2", "old", (0, 0.1), "10", ttl_s=3)
    make.get("c2", None, (3.3, 3.4), near_s=1.0)
    make.set("c1", "new", (3.7, 3.75), "20")
    make.add("expire", writer, (3.8, 3.9), ttl_s=60, found=True)
    make.get("c2", None, (read_at, read_at), near_s=1.0)
    assert kinds(check(make))[:1] == ([] if is_allowed else [NEAR_READS])


def test_a_deleted_key_may_be_there_for_a_lease(make):
    make.set("c1", "old", (0, 1), "10")
    make.delete("c1", (2, 3), "20")
    make.get("c2", "old", (7.9, 8), near_s=5.0)
    assert check(make) == []
    make.get("c3", "old", (8.1, 8.2), near_s=5.0)
    assert NEAR_READS in kinds(check(make))


def test_it_is_not_older_than_what_its_session_wrote_or_saw(make):
    make.set("c1", "old", (0, 1), "10")
    make.set("c2", "new", (2, 3), "20")
    make.get("c3", "new", (4, 5), "20", near_s=5.0)
    make.get("c1", "old", (4, 5), near_s=5.0)
    assert check(make) == []
    make.get("c2", "old", (6, 7), near_s=5.0)
    make.get("c3", "old", (6, 7), near_s=5.0)
    assert kinds(check(make)) == [NEAR_READS, NEAR_READS]


def test_others_are_not_held_to_what_it_has_shown(make):
    make.set("c1", "old", (0, 1), "10")
    make.set("c1", "new", (2, 3), "20")
    make.get("c2", "new", (4, 5), "20")
    make.get("c3", "old", (6, 7), near_s=5.0)
    make.get("c4", "new", (8, 9), "20")
    history = History.from_json(
        [{**row, "number": number} for number, row in enumerate(_rows(make.ordered()), 1)]
    )
    assert check_history(history) == []


def _rows(operations):
    history = History()
    history._closed = {one.number: one for one in operations}
    return history.as_json()


@pytest.mark.parametrize(("host", "expected"), [("h1", [NEAR_READS]), ("h2", []), ("", [])])
def test_it_misses_no_write_of_a_client_that_shares_its_cache(make, host, expected):
    make.set("c1", "old", (0, 1), "10")
    make.set("c2", "new", (2, 3), "20", host="h1")
    make.get("c3", "old", (4, 5), near_s=5.0, host=host)
    assert kinds(check(make)) == expected
