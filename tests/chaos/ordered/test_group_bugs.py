"""The clients of ordered databases notice bugs that are planted into consumer groups.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

from unittest.mock import patch

import pytest

from chaos.history.violation import QUEUES, REDIS_ANSWERS
from cluster.redis.core.ordered.commands.stream_notes import StreamGroup, StreamNotes
from tests.chaos.kit.search import search_runs
from tests.chaos.ordered.test_planted_bugs import LOAD, play

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


def never_noted(is_lost):
    """Return a patch by which streams do not store the notes for which `is_lost` is true."""
    put = StreamNotes.put
    return patch.object(StreamNotes, "put", lambda self, note: is_lost(note) or put(self, note))


def groups_never_advance():
    return never_noted(lambda note: isinstance(note, StreamGroup) and note.last_id)


def nothing_is_pending():
    return patch.object(StreamNotes, "put_pending", lambda *_: None)


async def queues(world):
    async with world.transactions(**LOAD, keys=1, mix={"push": 1, "pop": 1}):
        await world.sleep(3)


@pytest.mark.parametrize(
    ("bug", "violated"), [(groups_never_advance, QUEUES), (nothing_is_pending, REDIS_ANSWERS)]
)
def test_the_checkers_find(bug, violated, seeds):
    search_runs(bug, (play(queues, seed) for seed in seeds), violated)
