"""Whatever happens to the events of commits on their way, a node notices each gap."""

import random
from itertools import pairwise

from cluster.redis.core.ordered.events.chains import MARKS_MAX, ChainLink, EventChain


def test_commits_pass_in_their_order_and_once_or_after_a_gap():
    """Each commit names the mark of the one before and its own. Some are lost, doubled or late."""
    for seed in range(300):
        rng = random.Random(seed)
        marks = [0, *rng.sample(range(1, 1 << 40), 30)]
        copies = [rng.choices((0, 1, 2), (1, 20, 2))[0] for _ in marks]
        sent = [(at, link) for at, link in enumerate(pairwise(marks)) for _ in range(copies[at])]
        sent.sort(key=lambda each: each[0] + (rng.random() < 0.05) * rng.uniform(0, 5))
        chain, expected, passed = EventChain(), 0, []
        for at, link in sent:
            match chain.add(*link):
                case ChainLink.NEXT:
                    assert at == expected
                    passed.append(at)
                    expected = at + 1
                case ChainLink.AFTER_GAP:
                    assert at != expected
                    expected = at + 1
        assert len({*passed}) == len(passed)
        assert (marks[-1] in chain) == bool(copies[-2]), "known if the last commit has arrived"


def test_only_the_latest_marks_are_remembered():
    chain = EventChain()
    assert {chain.add(at, at + 1) for at in range(MARKS_MAX)} == {ChainLink.NEXT}
    assert (0 in chain, 1 in chain) == (False, True)
