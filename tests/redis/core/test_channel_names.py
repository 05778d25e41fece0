"""Shard channels have a namespace of their own."""

import pytest

from actors.testing import virtual
from cluster.redis.core.channel_names import SHARD_MARK
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import redis_cluster, talker
from tests.redis.port.test_every_way import LIMITED
from tests.redis.test_channels import heard

IN_SCRIPT = "EVAL return(redis.call('spublish','news','d')) 0"


@pytest.mark.slow
@virtual()
async def test_messages_stay_in_their_namespace():
    async with redis_cluster(2) as cluster:
        say, listener = await talker(cluster), await talker(cluster, "n2")
        # The number in a confirmation counts shard channels apart from the other subscriptions.
        assert await listener("PSUBSCRIBE *") == [b"psubscribe", b"*", 1]
        assert await listener("SSUBSCRIBE news") == [b"ssubscribe", b"news", 1]
        assert await listener("SUBSCRIBE other") == [b"subscribe", b"other", 2]
        assert await say("PUBSUB CHANNELS") == [b"other"]
        assert await say("PUBSUB SHARDCHANNELS") == [b"news"]
        assert await say("PUBSUB SHARDNUMSUB news other") == [b"news", 1, b"other", 0]
        assert await say("PUBSUB NUMSUB news") == [b"news", 0]
        assert [await say(line) for line in ("SPUBLISH news a", "PUBLISH news b")] == [1, 1]
        assert (await say.many([b"MULTI"], [b"SPUBLISH", b"news", b"c"], [b"EXEC"]))[-1] == [1]
        assert await say(IN_SCRIPT) == 1
        await say("SELECT 16")
        script = [b"EVAL", b"redis.call('spublish', 'news', 'y')", b"0"]
        whole = await say.many([b"MULTI"], [b"SPUBLISH", b"news", b"x"], script, [b"EXEC"])
        assert whole[-1] == [1, None]
        assert await say("SPUBLISH other e") == 0
        assert (await say("PUBLISH", SHARD_MARK + b"news", b"f")).startswith(
            "-ERR channel names must"
        )
        assert await heard(listener) == [
            [b"smessage", b"news", b"a"],
            [b"pmessage", b"*", b"news", b"b"],
            [b"smessage", b"news", b"c"],
            [b"smessage", b"news", b"d"],
            [b"smessage", b"news", b"x"],
            [b"smessage", b"news", b"y"],
        ]
        assert await listener("UNSUBSCRIBE") == [b"unsubscribe", b"other", 1]
        assert await listener("SUNSUBSCRIBE") == [b"sunsubscribe", b"news", 0]
        assert await say("SPUBLISH news g") == 0


@virtual()
async def test_key_prefixes_restrict_shard_channels():
    async with redis_cluster(1, rules(more=LIMITED)) as cluster:
        say, listener = await talker(cluster), await talker(cluster)
        for each in say, listener:
            await each("AUTH inside")
        for line in "SSUBSCRIBE news", "SPUBLISH news a", "PUBSUB SHARDNUMSUB news":
            assert (await say(line)).startswith("-NOPERM")
        await listener("SSUBSCRIBE own:news")
        assert await say("SPUBLISH own:news a") == 1
        assert await heard(listener) == [[b"smessage", b"own:news", b"a"]]
