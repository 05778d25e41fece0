"""The limits that buggify gives a replicator."""

from actors.testing import VirtualClock
from cluster.core.replicator.common.settings import Settings
from cluster.environment import BuggifySites, SimulatedEnvironment
from cluster.services.replicator.options import BUGGIFIED_REQUESTS_MAX, buggified


def test_the_low_limit_of_requests_ends_when_its_site_stops():
    sites = BuggifySites(1, ["replicator_takes_few_requests"])
    environment = SimulatedEnvironment(1, None, VirtualClock(), 0, buggify_sites=sites)
    usual = Settings("n1", 1)
    boots = [buggified(usual, environment) for _ in range(40)]
    assert {each.requests_max() for each in boots} == {BUGGIFIED_REQUESTS_MAX, usual.requests_max()}

    sites.stop()

    assert {each.requests_max() for each in boots} == {usual.requests_max()}
