"""Which node founds a cluster, for any flags and any disk."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.ring_keeper.founding import NO_FOUNDERS, FoundingOptions, plan_start
from tests.core.ring_keeper.register_model import founded

OPTIONS = st.builds(
    FoundingOptions,
    bootstrap_expect=st.none() | st.integers(0, 5),
    has_seeds=st.booleans(),
    has_fixed_port=st.booleans(),
    has_disk=st.booleans(),
)
FIRST_NODES = [
    FoundingOptions(bootstrap_expect=None, has_seeds=False, has_fixed_port=True, has_disk=has_disk)
    for has_disk in (False, True)
]
RINGS = st.integers(1, 4).map(lambda epoch: attrs.evolve(founded("abc"), epoch=epoch))


@pytest.mark.slow
@given(OPTIONS, RINGS, st.none() | RINGS)
def test_a_node_with_saved_rings_goes_on_with_the_latest_and_never_founds(options, one, other):
    for plan in (plan_start(options, one, other), plan_start(options, other, one)):
        assert plan.founders == NO_FOUNDERS
        assert plan.saved_ring.epoch == max(one.epoch, (other or one).epoch)


@given(OPTIONS)
def test_a_node_founds_unasked_only_without_seeds(options):
    unasked = NO_FOUNDERS if options.has_seeds else 1
    expected = unasked if options.bootstrap_expect is None else options.bootstrap_expect
    plan = plan_start(options)
    assert (1 if plan.founds_after_wait else plan.founders) == expected
    assert plan.founds_after_wait == (options in FIRST_NODES)
