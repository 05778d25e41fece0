"""Commands with several keys: their portions, and their errors."""

from itertools import count

import pytest

from cluster.core.redis.answers import Problem
from cluster.core.redis.table import COMMANDS
from cluster.errors import Timeout, Unavailable
from cluster.gateway.redis.batches import IN_PART, KEYS_AT_ONCE, CommandBatch


class Store:
    has_contended = False
    seeds = count()

    def __init__(self):
        self.sizes = []

    def begin_read(self, keys, **_):
        self.sizes.append(len(keys))

    async def records(self, keys, _, **__):
        return [None] * len(keys)


async def test_a_command_with_many_keys_lets_others_have_their_turn():
    store = Store()
    batch = CommandBatch(store, 100, lambda: 1)
    keys = [b"%d" % number for number in range(2 * KEYS_AT_ONCE + 5)]
    batch.add(COMMANDS["mget"], [b"mget", *keys])
    assert await batch.run() == [[None] * len(keys)]
    assert store.sizes == [KEYS_AT_ONCE, KEYS_AT_ONCE, 5]


async def test_a_key_that_cannot_be_read_is_not_answered_as_absent():
    """For a key that holds no text, MGET answers that it has no value, as Redis does."""
    records = [bytes(16) + b"\x03\xc2", Unavailable("down")]

    class Broken(Store):
        async def records(self, keys, _, **__):
            return records[: len(keys)]

    for keys, answer in ([b"list"], [None]), ([b"list", b"lost"], Problem("CLUSTERDOWN down")):
        batch = CommandBatch(Broken(), 100, lambda: 1)
        batch.add(COMMANDS["mget"], [b"mget", *keys])
        assert await batch.run() == [answer]


@pytest.mark.parametrize(
    ("outcomes", "answer"),
    [
        ((Unavailable("down"), Unavailable("down")), "CLUSTERDOWN down"),
        ((Unavailable("down"), Timeout("late")), "ERR late"),
        ((Unavailable("down"), b"stamp"), f"{IN_PART}CLUSTERDOWN down"),
    ],
)
async def test_a_write_of_several_keys_says_that_nothing_was_done_only_if_so(outcomes, answer):
    class Broken(Store):
        def begin_write(self, *_):
            return None

        async def stamps(self, *_):
            return outcomes

    batch = CommandBatch(Broken(), 100, lambda: 1)
    batch.add(COMMANDS["mset"], [b"mset", b"a", b"1", b"b", b"2"])
    assert await batch.run() == [Problem(answer)]
