"""A small part of the cases of `python -m tests.fuzz`, the same ones each time."""

import pytest

from tests.fuzz import rooms
from tests.fuzz.parsers import PARSERS
from tests.fuzz.playing import play

CASES = 200
SIMULATED = 2
"""The number of runs of a simulated cluster, each with many cases."""


@pytest.mark.slow
@pytest.mark.parametrize("parser", PARSERS.values(), ids=list(PARSERS))
def test_bad_input_is_understood_or_refused(parser):
    tally = play(parser, 0, range(SIMULATED if parser in rooms.PARSERS else CASES))
    assert not tally.finds, "\n".join(map(str, tally.finds))
    assert tally.accepted, "changes have to be small enough for some"
