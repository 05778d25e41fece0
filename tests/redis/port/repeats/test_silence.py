"""Clients also repeat a pipeline after a timeout or a closed connection, so it gets its answers."""

import pytest
import trio

from actors.testing import virtual
from tests.redis.port.repeats.test_overdue import cut_off, talkers

pytestmark = pytest.mark.slow

REDIS_PY_TIMEOUT_S = 5


async def send(client, lines):
    await client.stream.send_all(lines.replace("; ", "\r\n").encode() + b"\r\n")


@pytest.mark.parametrize(
    "lines",
    [
        "INCR n; PUBLISH news a; INCR m; PUBLISH news b; INCR o",
        "MULTI; INCR n; EXEC; MULTI; INCR m; EXEC",
        "INCR n; MULTI; INCR m; EXEC",
        "INCR n; WATCH m; WATCH o; INCR m",
    ],
)
@virtual()
async def test_the_waits_of_a_pipeline_do_not_add_up_to_a_timeout(lines):
    async with talkers("n1", "n2") as (cluster, own, client):
        cut_off(cluster, is_executed=True)
        await send(client, lines)
        for _ in lines.split("; "):
            with trio.fail_after(REDIS_PY_TIMEOUT_S):
                assert "LOADING" not in str(await client.receive())
        assert await own("GET n") == b"1"


@virtual()
async def test_a_node_that_stops_answers_a_blocking_pop_behind_a_write():
    async with talkers("n1", "n2") as (cluster, own, client), trio.open_nursery() as nursery:
        await send(client, "LPUSH requests a; BRPOP replies 0; DEL replies")
        assert await client.receive() == 1
        await trio.sleep(1)
        nursery.start_soon(cluster["n2"].node.stop)
        assert (await client.receive()).code == "ERR"
        assert (await client.receive()).code == "ERR"
        assert await own("LLEN requests") == 1
