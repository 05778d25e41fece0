"""PFCOUNT joins the values of keys that have different owners."""

import pytest

from actors.testing import virtual
from tests.redis.port.talk import redis_cluster, talker


@pytest.mark.slow
@virtual()
async def test_an_element_of_several_keys_counts_once():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        for line in ("PFADD first a b", "PFADD last b c", "SET text x", "RPUSH list x"):
            await say(line)
        for absent in ([], [b"%d" % number for number in range(600)]):
            assert await say("PFCOUNT first", *absent, b"last") == 3
            assert "not a valid HyperLogLog" in await say("PFCOUNT text", *absent, b"list")
            assert "wrong kind of value" in await say("PFCOUNT first", *absent, b"list")
