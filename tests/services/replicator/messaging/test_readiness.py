from types import SimpleNamespace

from cluster.services.replicator.messaging.readiness import Readiness


def test_a_node_reports_once_that_it_has_quorums_and_copies():
    coordinator = SimpleNamespace()
    voting = SimpleNamespace()
    reports = []
    readiness = Readiness(coordinator, voting, lambda: reports.append("serving"))
    for has_quorums, missing, expected in [(True, 1, 0), (False, 0, 0), (True, 0, 1), (True, 0, 1)]:
        coordinator.serving = has_quorums
        voting.recovering_bits = missing
        readiness.check()
        assert len(reports) == expected
