"""A client reports a slow call to any node, which need not be the one that coordinated it."""

from unittest.mock import Mock

import pytest

from cluster.core.telemetry.calls import OK, Call
from cluster.services.call_records import note_call


@pytest.mark.parametrize(
    ("actor", "attempts", "coordinator"),
    [
        ("client-1", [("Write", "n3"), ("Write", "n2")], "n2"),
        ("client-1", [("DirectWrite", "n1"), ("Write", "n3")], "n3"),
        ("client-1", [("DirectRead", "n2"), ("DirectRead", "n3")], ""),
        ("client-1", [], ""),
        ("/n1/http", [("DirectRead", "n2")], None),
    ],
)
def test_the_coordinator_is_the_node_that_was_asked_last(actor, attempts, coordinator):
    node = Mock(node_id="n1", **{"environment.wall_ms.return_value": 0})
    steps = [(at, "attempt", *each, 1, 0.0) for at, each in enumerate(attempts)]
    note_call(node, actor, Call("set", 0.0, 5.0, steps=[steps], outcome=OK), 5.0)
    [listed] = node.refs.replicator.tell.call_args.args
    assert listed.coordinator == coordinator
