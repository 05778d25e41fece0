"""The errors of a request to an actor."""

import pytest

from actors import AskFailed
from cluster.errors import Unavailable
from cluster.net.dial_causes import DialCause, NotListening, cause_of
from cluster.services.asking import ask


class Failing:
    def __init__(self, error):
        self._error = error

    async def ask(self, _request, *, timeout_s):
        raise AskFailed(f"an actor with {timeout_s} s", self._error)


async def test_the_error_of_an_actor_keeps_its_own_cause():
    error = Unavailable("too few owners")
    error.__cause__ = NotListening("n2 is down")
    with pytest.raises(Unavailable) as raised:
        await ask(Failing(error), "a request", 1.0)
    assert raised.value is error
    assert cause_of(error) is DialCause.NOT_LISTENING
