"""The cache port takes no queues that a restart would lose, unless the operator accepts that."""

from actors.testing import virtual
from tests.redis.port.talk import redis_cluster, talker


@virtual()
async def test_only_the_ordered_databases_are_refused():
    async with redis_cluster(1, refuses_ordered=True) as cluster:
        say = await talker(cluster)
        assert await say("SELECT 15") == "OK"
        assert await say("SET page html") == "OK"
        for number in 16, 31:
            refusal = await say(f"SELECT {number}")
            assert refusal.startswith(f"-ERR cannot select database {number}: ")
            assert refusal.endswith("--memory-only")
        assert await say("GET page") == b"html"
