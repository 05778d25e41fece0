"""A node is ready once it has quorums, has no recovering replica, and is not void."""

from types import SimpleNamespace

from cluster.services.replicator.messaging.readiness import Readiness


def test_a_node_reports_once_that_it_has_quorums_and_replicas():
    settings = SimpleNamespace(node_id="n1")
    coordinator = SimpleNamespace(settings=settings)
    voting, rows = SimpleNamespace(), SimpleNamespace()
    reports = []
    readiness = Readiness(coordinator, voting, rows, lambda: reports.append("serving"))
    for has_quorums, recovering_bits, lacks_rows, void, reports_so_far in [
        (True, 1, False, (), 0),
        (True, 0, True, (), 0),
        (False, 0, False, (), 0),
        (True, 0, False, ("n1",), 0),
        (True, 0, False, ("n2",), 1),
        (True, 0, False, (), 1),
    ]:
        coordinator.view = SimpleNamespace(void=void)
        coordinator.serving = has_quorums
        voting.recovering_bits = recovering_bits
        rows.recovering = {16} if lacks_rows else set()
        readiness.check()
        assert len(reports) == reports_so_far
