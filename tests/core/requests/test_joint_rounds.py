"""While the ring changes, writes and reads also need a majority of the target owners."""

from unittest.mock import patch

import attrs
import pytest

from cluster.core.replication.quorum import ReadRound, WriteRound
from tests.core.requests.test_changing_ring import run

SEEDS = {WriteRound: 51, ReadRound: 132}
"""For each kind of round, a seed whose run goes wrong if the round ignores the target owners."""


def by_the_old_owners(method):
    """Let a round ignore the quorum of the target owners."""

    def planted(round_, *arguments):
        old = round_.joint and attrs.evolve(round_.joint, need_target=0)
        with patch.object(round_, "joint", old):
            return method(round_, *arguments)

    return planted


@pytest.mark.parametrize(
    ("owner", "name"), [(WriteRound, "_is_enough"), (ReadRound, "can_be_done")]
)
def test_if_one_of_them_does_without_a_read_goes_back(owner, name, monkeypatch):
    monkeypatch.setattr(owner, name, by_the_old_owners(getattr(owner, name)))
    with pytest.raises(AssertionError, match="went backwards"):
        run(SEEDS[owner])


@pytest.mark.parametrize("seed", SEEDS.values())
def test_with_both_none_does(seed):
    assert run(seed)["read"] > 0
