"""limits: each strategy lets exactly so many requests pass, whichever node they reach."""

from functools import partial

from given import URL, at_each_node
from limits import parse, storage, strategies

LIMIT = parse("50/year")


def passed(strategy, url):
    limiter = strategy(storage.storage_from_string(url))
    return sum(limiter.hit(LIMIT, "ada") for _ in range(30))


def main():
    own = storage.storage_from_string(URL)
    for strategy in (
        strategies.SlidingWindowCounterRateLimiter,
        strategies.MovingWindowRateLimiter,
        strategies.FixedWindowRateLimiter,
    ):
        assert sum(at_each_node(partial(passed, strategy))) == 50
        assert strategy(own).get_window_stats(LIMIT, "ada").remaining == 0
        own.reset()
        assert strategy(own).test(LIMIT, "ada")
