"""The figures of INFO that exporters and health checks read."""

import pytest
import trio

from actors.testing import virtual
from cluster.config.redis_ports import PortKind
from cluster.redis.core.commands.answers import encoded
from tests.redis.port.talk import ORDERED_PORT, redis_cluster, talker


async def info(say):
    lines = (await say("INFO")).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


@virtual()
async def test_traffic_and_memory():
    async with redis_cluster(1) as cluster:
        await (await talker(cluster))("SUBSCRIBE news")
        say = await talker(cluster)
        await say("SET k", bytes(1000))
        await say("CONFIG RESETSTAT")
        for _ in range(50):
            await say("GET k")
            await trio.sleep(0.1)
        fields = await info(say)
        sent = 50 * encoded([b"GET", b"k"]) + encoded([b"INFO"])
        assert int(fields["total_net_input_bytes"]) == len(sent)
        assert int(fields["total_net_output_bytes"]) == len(b"+OK\r\n" + 50 * encoded(bytes(1000)))
        assert int(fields["instantaneous_ops_per_sec"]) == pytest.approx(10, abs=1)
        assert (fields["pubsub_channels"], fields["aof_enabled"]) == ("1", "0")
        await say("DEL k")
        await trio.sleep(5)
        later = await info(say)
        assert later["instantaneous_ops_per_sec"] == "0"
        assert later["used_memory_peak"] == fields["used_memory"] != later["used_memory"]


@pytest.mark.slow
@virtual()
async def test_a_large_ordered_database_has_a_whole_line():
    """Exporters take a database whose line lacks `expires` for empty."""
    async with redis_cluster(1, data_dir="disk", **ORDERED_PORT) as cluster:
        say = await talker(cluster, port=PortKind.ORDERED)
        await say("SET lasting v")
        await say.many(*([b"SETEX", b"%d" % n, b"%d" % n, b"v"] for n in range(1000, 3000)))
        fields = await info(say)
        counts, _, mean_ms = fields["db0"].partition(",avg_ttl=")
        assert counts == "keys=2001,expires=2000"
        assert int(mean_ms) == pytest.approx(2_000_000, rel=0.01)
        assert (fields["tcp_port"], fields["aof_last_write_status"]) == ("6380", "ok")
        assert int(fields["aof_current_size"]) > 0
