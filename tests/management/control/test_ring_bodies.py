"""The owners of every partition, as the console draws them."""

import attrs

from cluster.cli.commands.survey import progress_of
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.management.control.ring_bodies import partitions_body
from cluster.services.messages.ring_keeper import RingStatus


def ring_of(count, joining=0):
    """Return the status of a ring in three zones, to which some nodes are being added."""
    nodes = range(1, count + joining + 1)
    members = [RingMember(f"n{at}", f"n{at}.example:7946", zone=f"z{at % 3}") for at in nodes]
    target = members if joining else ()
    view = RingView(2, members[:count], 256, 3, founded=1, target=target)
    return RingStatus(view, count, count, "")


def test_partitions_have_their_owners_before_and_after_a_change():
    status = ring_of(11, joining=1)
    body = partitions_body(status)
    assert {"id": "n12", "zone": "z0"} in body["members"]
    for name, table in (("owners", status.view.table), ("target", status.view.target_table)):
        rows = [tuple(body["members"][at]["id"] for at in row) for row in body[name]]
        assert rows == list(table.rows)
    assert partitions_body(ring_of(3))["target"] is None


def test_a_join_has_no_progress_while_only_the_old_owners_are_done():
    status = ring_of(4, joining=1)
    moves = sum("n5" in row for row in status.view.target_table.rows)
    done = dict.fromkeys(("n1", "n2", "n3", "n4"), 0)
    for unsynced, left in (({}, moves), (done, moves), (done | {"n5": 7}, 7)):
        change = partitions_body(attrs.evolve(status, unsynced=unsynced))["change"]
        assert progress_of(change) == (moves, left)


def test_there_are_no_partitions_without_a_ring():
    body = partitions_body(RingStatus(None, 3, 1, ""))
    assert (body["digest"], body["members"], body["owners"]) == ("", [], [])
