"""Commands that pick members at random, while the clock stands still."""

import attrs

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.gateway.redis.talk import local_requests, services_on, talker


@virtual()
async def test_picks_of_the_same_millisecond_differ():
    async with (
        memory_cluster(1) as cluster,
        cluster.client() as own,
        local_requests(cluster) as local,
    ):
        services = services_on(cluster, own, local=local)
        now_ms = services.wall_ms()
        say = await talker(attrs.evolve(services, wall_ms=lambda: now_ms))
        await say("SADD s", *(b"%d" % at for at in range(1000)))
        pick = [b"SRANDMEMBER", b"s"]
        assert len({await say("SRANDMEMBER s") for _ in range(20)}) > 15
        assert len({each for _ in range(10) for each in await say.many(pick, pick)}) > 15
