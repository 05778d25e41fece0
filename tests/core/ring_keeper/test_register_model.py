"""One ring is decided for an epoch, whatever messages are lost and whichever nodes restart.

Then rules are left out, one by one (`left_out`). Each time something breaks, which shows that the
model would notice.

Each letter is a node. A wish is a proposer and the members that it proposes. A guest is no member.
"""

import pytest

from tests.core.ring_keeper import left_out
from tests.core.ring_keeper.register_model import UnsoundError, World

ONE_WISH = {"wishes": (("a", "ab"),)}

CASES = {
    "two proposers": {},
    "all restart": {**ONE_WISH, "restarts": "ab"},
    "others restart": {**ONE_WISH, "restarts": "bb"},
    "a guest proposes": {"guests": "d", "wishes": (("d", "abcd"),), "restarts": "b"},
    "two members": {"names": "ab", "wishes": (("a", "a"), ("b", "abc")), "restarts": "ab"},
}

LARGE_CASES = {
    "two proposers, the third restarts": {"restarts": "c"},
    "two proposers, one restarts": {"restarts": "a"},
}

GUEST_AND_MEMBER = {"guests": "d", "wishes": (("d", "abcd"), ("a", "ab")), "restarts": "b"}


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("case", CASES)
def test_one_ring_is_decided_and_nobody_goes_back(case):
    assert World(**CASES[case]).explore() > 1000, "the model has gone somewhere"


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("case", LARGE_CASES)
def test_one_ring_is_decided_in_larger_worlds(case):
    assert World(**LARGE_CASES[case]).explore() > 30_000, "the model has gone somewhere"


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("rule", "case"),
    [
        (left_out.who_starts_reads_first, CASES["two members"]),
        (left_out.what_was_accepted_is_completed, CASES["two members"]),
        (left_out.promises_bind, CASES["two proposers"]),
        (left_out.the_latest_ring_is_proposed, CASES["two proposers"]),
        pytest.param(left_out.old_lives_count_no_more, GUEST_AND_MEMBER, marks=pytest.mark.swarm),
        pytest.param(left_out.promises_are_read_too, GUEST_AND_MEMBER, marks=pytest.mark.swarm),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_without_any_of_the_rules_that_is_not_so(rule, case):
    with rule(), pytest.raises(UnsoundError):
        World(**case).explore()
