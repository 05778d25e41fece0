"""How many messages between nodes the INCR commands of Redis clients cost."""

import pytest
import trio

from actors.testing import run_virtual
from tests.cluster.kit.memory_cluster import QUIET
from tests.redis.port.talk import redis_cluster, talker

TIMES = 20


def frames_between(cluster):
    """Return how many frames the nodes have sent to each other, without heartbeats."""
    frames, beats = "hypercache_dist_frames_total", "hypercache_dist_heartbeat_frames_total"
    return sum(
        cluster[name].counter(frames, kind="peer", direction="out")
        - cluster[name].counter(beats, kind="peer")
        for name in cluster.names
    )


async def frames_of_counting(ports, clients):
    """Have clients of these nodes increment one counter; returns the frames that this took."""
    async with redis_cluster(3, **QUIET) as cluster:
        say = [await talker(cluster, ports[at % len(ports)]) for at in range(clients)]
        for each in say:
            await each("INCR n")
        await trio.sleep(5)
        before, sums = frames_between(cluster), []

        async def count(each):
            sums.extend([await each("INCR n") for _ in range(TIMES)])

        async with trio.open_nursery() as nursery:
            for each in say:
                nursery.start_soon(count, each)
        await trio.sleep(5)  # the third owner gets records later
        assert sorted(sums) == list(range(clients + 1, clients + 1 + clients * TIMES))
        return frames_between(cluster) - before


@pytest.mark.slow
@pytest.mark.parametrize("ports", [("n1",), ("n1", "n2", "n3")])
def test_an_increment_costs_one_round_at_most(ports):
    """A round is one message to another owner and its answer."""
    alone = run_virtual(frames_of_counting, ports, 1)
    assert alone <= 2 * TIMES + 6, "and a few that bring the records to the third owner"
    contended = run_virtual(frames_of_counting, ports, 12)
    assert contended <= 12 * TIMES, "commands that come together share a round"
