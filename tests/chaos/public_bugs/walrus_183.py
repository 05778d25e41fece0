"""coleifer/walrus#183: the rate limiter raises TypeError if its key expires between commands."""

import os

from walrus import Database

import chaos

limiter = Database.from_url(os.environ["REDIS_URL"]).rate_limit("login", limit=1, per=5)


def attempt():
    try:
        return limiter.limit("ada")
    except TypeError:
        return None


@chaos.test(redis=True)
async def test_the_limiter_always_answers(world):
    async with world.random_faults("pause"):
        answers = await world.run_workers(attempt)
    assert None not in answers, "the limiter raised TypeError"
