"""The commands that wait for a leader have a limit in bytes."""

import pytest
import trio

from actors.testing import virtual
from cluster.redis.core.ordered.budget import SMALL_BYTES, LeaderBacklog
from tests.redis.port.talk import redis_cluster, talker

LARGE = SMALL_BYTES + 1
MIB = 1 << 20


def test_the_first_transaction_and_small_ones_always_wait():
    backlog = LeaderBacklog()
    assert backlog.enter(1, 3 * LARGE, budget_bytes=2 * LARGE)
    assert not backlog.enter(2, LARGE, budget_bytes=2 * LARGE)
    assert backlog.enter(3, SMALL_BYTES, budget_bytes=2 * LARGE)
    for chain in 1, 3:
        backlog.leave(chain)
    assert [backlog.enter(chain, LARGE, 2 * LARGE) for chain in (4, 5, 6)] == [True, True, False]
    assert backlog.size_bytes == 2 * LARGE


@pytest.mark.slow
@virtual()
async def test_pushes_beyond_the_budget_are_refused_without_effect_while_the_leader_is_slow():
    """Each of 30 producers sends 5 pushes of 10 kB. The budget holds those of 20 producers."""
    five_pushes = b"*3\r\n$5\r\nLPUSH\r\n$1\r\nq\r\n$10000\r\n%b\r\n" % bytes(10_000) * 5
    async with redis_cluster(client_memory_max_bytes=MIB, value_max_bytes=60_000) as cluster:
        small, *producers = [await talker(cluster) for _ in range(31)]
        for client in small, *producers:
            await client("SELECT 16")
        await small("INCR n")
        delay = cluster.network.faults.delay("n1", ["n2", "n3"], 0.8, 0.8)
        for client in producers:
            await client.stream.send_all(five_pushes)
            await trio.sleep(0.01)
        await small.stream.send_all(b"INCR n\r\n")
        await trio.sleep(0.01)
        delay.stop()
        answers = [await client.receive() for client in producers for _ in range(5)]
        refusals = [each for each in answers if type(each) is not int]
        assert len(refusals) == 10 * 5
        assert all(x.startswith("LOADING") and "--client-memory-max" in x for x in refusals)
        assert cluster["n1"].total("hypercache_dist_ordered_refused_backlog_total") == 10
        assert await small.receive() == 2
        await producers[-1].stream.send_all(five_pushes)
        assert await producers[-1].receive() == 20 * 5 + 1
