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
)
RINGS = st.integers(1, 4).map(lambda epoch: attrs.evolve(founded("abc"), epoch=epoch))


@pytest.mark.slow
@given(OPTIONS, RINGS, st.none() | RINGS)
def test_a_node_with_saved_rings_goes_on_with_the_latest_and_never_founds(options, one, other):
    for plan in (plan_start(options, one, other), plan_start(options, other, one)):
        assert (plan.founders, plan.founds_after_wait) == (NO_FOUNDERS, False)
        assert plan.saved_ring.epoch == max(one.epoch, (other or one).epoch)


@given(OPTIONS)
def test_a_node_founds_unasked_only_without_seeds_and_waits_if_others_may_know_it(options):
    plan = plan_start(options)
    if options.bootstrap_expect is not None:
        assert (plan.founders, plan.founds_after_wait) == (options.bootstrap_expect, False)
    elif options.has_seeds or options.has_fixed_port:
        assert (plan.founders, plan.founds_after_wait) == (NO_FOUNDERS, not options.has_seeds)
    else:
        assert (plan.founders, plan.founds_after_wait) == (1, False)
