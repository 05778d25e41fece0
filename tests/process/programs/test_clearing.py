"""Deletes all keys with a common prefix, which the nodes that answer list."""

import pytest
import trio

from cluster.client.adapters.clearing import delete_prefixed
from cluster.client.blocking import connect
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.errors import Unavailable
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

SILENCE_S = 1.0
"""The timeout of requests to a killed node."""


class Impatient:
    """A client that uses a short timeout for killed nodes."""

    def __init__(self, cache, killed):
        self.delete_many = cache.delete_many
        self._control, self._killed = cache.control, killed

    def control(self, topic, **asked):
        is_gone = asked.get("node") in self._killed
        return self._control(topic, timeout=SILENCE_S if is_gone else None, **asked)


async def test_none_is_left_while_a_majority_answers():
    keys = [f"shop:{number}" for number in range(2 * LISTED_KEYS_MAX)]
    async with launch_cluster(3, options=UNHURRIED) as nodes:

        def clear(*killed):
            with connect(*nodes.addresses, timeout=PATIENCE_S) as cache:
                delete_prefixed(Impatient(cache, killed), "shop:")
                return cache.get_many([*keys, "shops"])

        def fill():
            with connect(*nodes.addresses, timeout=PATIENCE_S) as cache:
                cache.set_many(dict.fromkeys([*keys, "shops"], 1))

        await trio.to_thread.run_sync(fill)
        await nodes.nodes[2].kill()
        assert await trio.to_thread.run_sync(clear, "n3") == {"shops": 1}
        await nodes.nodes[1].kill()
        with pytest.raises(Unavailable, match=r"may be left, clear again later: .*: n\d: "):
            await trio.to_thread.run_sync(clear, "n2", "n3")
