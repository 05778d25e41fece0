"""The backup of a full cluster fits an empty one with the same options."""

from itertools import count

import msgpack
import pytest
import trio

from actors.testing import virtual
from cluster.core.log.messages import MARK, message_in
from cluster.redis.core.ordered.transactions import Ending, Transaction
from cluster.redis.messages import RunTransaction
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import call
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

OPTIONS = {"memory_max_bytes": 1 << 20, "value_max_bytes": 20_000, "virtual_nodes": 256}
VALUE = b"v" * 5000
LOOKS = ["dbsize"], ["llen", "celery"], ["llen", "mail"]


async def is_accepted(cluster, *commands):
    actor = cluster["n1"].node.system.ref("ordered")
    outcome = await actor.ask(RunTransaction(16, Transaction(commands)), timeout_s=30)
    await trio.sleep(0.01)
    return outcome.ending is Ending.DONE


async def fill_queues(cluster):
    """Push until that is refused, and then store results until that is refused too."""
    while await is_accepted(
        cluster, [b"rpush", b"celery", *[VALUE] * 5], [b"rpush", b"mail", VALUE]
    ):
        pass
    for number in count():
        if not await is_accepted(cluster, [b"set", b"result:%d" % number, VALUE]):
            assert number > 5
            return


@pytest.mark.parametrize(
    ("nodes", "eviction", "states"), [(3, "lfu", 0), (1, "lfu", 150), (1, "none", 100)]
)
@virtual()
async def test_full_queues_and_the_results_of_their_workers(tmp_path, nodes, eviction, states):
    values = {f"state:{number}": VALUE for number in range(states)}
    async with memory_cluster(nodes, eviction=eviction, **OPTIONS) as cluster:
        async with cluster.client() as cache:
            for key, value in values.items():
                assert await cache.add(key, value, evictable=False)
        await fill_queues(cluster)
        before = await call(cluster, *LOOKS)
        await run(cluster, "export", tmp_path / "backup")
    async with memory_cluster(nodes, eviction=eviction, **OPTIONS) as cluster:
        ran = await run(cluster, "import", tmp_path / "backup")
        assert (ran.code, ran.err) == (0, "")
        assert await call(cluster, *LOOKS) == before
        async with cluster.client() as cache:
            assert await cache.get_many(values) == values
        await trio.sleep(1)
        assert not await is_accepted(cluster, [b"rpush", b"celery", VALUE])


def test_a_full_owner_of_release_0_11_has_no_room_for_imports():
    start = [0, 0]
    fields = [1, 1, 1, 1, start, start, 0, start, [start, 0], [0, 0], True, False, False]
    status = message_in(MARK + msgpack.packb([2, *fields]))
    assert (status.is_full, status.has_import_room) == (True, False)
