"""Owners search for the beginning of a pattern, and list long pages where they can."""

import pytest

from actors.testing import virtual
from cluster.management.control import record_topics
from tests.redis.port.talk import redis_cluster, talker


def note_pages(say):
    """Return a list that gets the length of each page that another node sends."""
    lengths, ask = [], say.services.store.ask

    async def noted(topic, node=None, **arguments):
        answer = await ask(topic, node, **arguments)
        if topic == "keys":
            lengths.append(len(answer["keys"]))
        return answer

    say.services.store.ask = noted
    return lengths


@pytest.mark.slow
@virtual()
async def test_owners_send_only_keys_that_begin_like_the_pattern():
    async with redis_cluster(2) as cluster:
        say = await talker(cluster)
        for line in ("SELECT 16", "SET a 1", "SELECT 1", "SET a 1", "SELECT 0"):
            await say(line)
        await say("MSET ab 1 a* 1 b 1", b"\xffo", b"1")
        lengths = note_pages(say)
        assert await say("SCAN 0 MATCH ab*") == [b"0", [b"ab"]]
        assert (await say("KEYS b"), lengths) == ([b"b"], [1, 1])
        for pattern, keys in {
            rb"a\*": [b"a*"],
            b"[a]b": [b"ab"],
            b"?b": [b"ab"],
            b"\xff*": [b"\xffo"],
            b"\xffordered:*": [],
            b"redis-db1:*": [],
        }.items():
            assert await say("KEYS", pattern) == keys


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["", "LONG_PAGE_KEYS_MAX", "LONG_PAGE_BYTES_MAX", "frames"])
@virtual()
async def test_pages_are_long_unless_a_limit_forbids_it(monkeypatch, limit):
    """`limit` names a constant that is lowered, or small frames; empty means no such limit."""
    if limit.isupper():
        monkeypatch.setattr(record_topics, limit, 1000)
    frames = {"value_max_bytes": 1000, "frame_max_bytes": 65_536} if limit == "frames" else {}
    async with redis_cluster(2, **frames) as cluster, cluster.client("n1") as cache:
        for at in range(0, 2900, 100):
            await cache.set_many({f"{at + more:050}": "" for more in range(100)})
        say = await talker(cluster)
        lengths = note_pages(say)
        assert len(await say("KEYS *0")) == 290
        assert await say("DBSIZE") == 2900
        assert (max(lengths) <= 1000) == bool(limit)
        await cache.clear("")
        assert await say("DBSIZE") == 0
