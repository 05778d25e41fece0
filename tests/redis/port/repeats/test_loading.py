"""After LOADING, redis-py sends a whole pipeline again. That must do no harm."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Timeout, Unavailable
from cluster.redis.port.publisher import NO_MAJORITY
from tests.redis.port.ordered.test_clients import failing, words
from tests.redis.port.talk import redis_cluster, talker

UNKNOWN, DOWN = Timeout("perhaps"), Unavailable("down")


async def selected(cluster):
    client = await talker(cluster)
    await client("SELECT 16")
    return client


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lines", "errors", "code"),
    [
        ("WATCH n; MULTI; SET n 1; EXEC", [None, UNKNOWN], "ERR"),
        ("WATCH n; MULTI; SET n 1; EXEC", [None, DOWN], "LOADING"),
        ("MULTI; LRANGE q 0 -1; DEL q; EXEC", [UNKNOWN], "ERR"),
        ("MULTI; LLEN q; LLEN p; EXEC", [UNKNOWN], "LOADING"),
        ("PUBLISH news a; INCR n", [DOWN], "ERR"),
        ("MULTI; PUBLISH news a; EXEC; INCR n", [None, DOWN], "ERR"),
        ("SELECT 0; INCR n; SELECT 16; INCR n", [DOWN], "ERR"),
        ("SELECT 0; FLUSHDB; SELECT 16; INCR n", [DOWN], "ERR"),
        ("INCR n; SELECT 0; INCR n", [DOWN], "LOADING"),
        ("INCR n; SELECT 0; MULTI; INCR n; EXEC", [DOWN], "LOADING"),
        ("INCR n; FLUSHALL", [DOWN], "LOADING"),
        ("INCR n; PUBLISH news a", [DOWN], "LOADING"),
    ],
)
@virtual()
async def test_neither_messages_nor_writes_that_depend_on_reads_are_repeated(lines, errors, code):
    """The transactions of `lines` end with `errors` in turn; None lets one run.

    The last answer has the code LOADING only if the whole pipeline may safely be sent again.
    """
    async with redis_cluster(1) as cluster:
        client = await selected(cluster)
        with failing(*errors):
            assert (await client.many(*words(lines)))[-1].code == code
        assert await client("PUBLISH news b") == 0


@pytest.mark.slow
@pytest.mark.parametrize("cut", [8, 11], ids=["between commands", "within a command"])
@virtual()
async def test_a_pipeline_that_arrives_in_parts_is_not_repeated_after_a_write(cut):
    async with redis_cluster(3) as cluster:
        client, data = await selected(cluster), b"INCR n\r\n" * 2
        with failing(None, DOWN, DOWN):
            await client.stream.send_all(data[:cut])
            await trio.sleep(0.001)
            await client.stream.send_all(data[cut:])
            assert await client.receive() == 1
            assert (await client.receive()).code == "ERR"
            assert (await client("INCR n")).startswith("-LOADING")


@pytest.mark.slow
@virtual()
async def test_the_late_rest_of_a_pipeline_that_will_be_repeated_is_not_executed():
    async with redis_cluster(1) as cluster:
        client = await selected(cluster)
        with failing(DOWN):
            for part in (b"INCR n\r\nINC", b"R n\r\n"):
                await client.stream.send_all(part)
                assert (await client.receive()).code == "LOADING"
        assert await client("INCR n") == 1


@virtual()
async def test_no_answer_takes_the_place_of_one_that_a_subscriber_has_lost():
    async with redis_cluster(1) as cluster:
        client = await selected(cluster)
        await client("SUBSCRIBE a")
        client.services.publisher.channels.cut_off(NO_MAJORITY)
        assert await client("ECHO x") == b"x"
        await client.stream.send_all(b"SUBSCRIBE b\r\nECHO y\r\n")
        with pytest.raises((EOFError, trio.BrokenResourceError)):
            await client.receive()
