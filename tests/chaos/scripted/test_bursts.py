"""A script for the demand that healthy nodes fail no call, whatever commands meet on a key.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from unittest.mock import patch

import pytest

from chaos.history.violation import LIVENESS
from cluster.core.messages.operations import FailureCode
from cluster.core.replicator.paxos.outcomes import StepOutcomes
from tests.chaos.scripted.kit import REDIS, shows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


def replaced_guesses_are_given_up():
    """A write below the record that a register was made from ends with an unknown outcome."""

    def recount(outcomes, step):
        outcomes._fail(step, FailureCode.TIMEOUT, "it may or may not have taken effect")

    return patch.object(StepOutcomes, "_recount", recount)


@shows({replaced_guesses_are_given_up: LIVENESS}, **REDIS)
async def test_writes_meet_the_first_atomic_operations_of_their_keys(world):
    world.busy_nodes(4)
    await world.burst(calls=1, meetings=100, ways=("redis", "direct"), is_steady=True)
