"""Release 0.2.0 has written these files, with pages, a tail and an open pop. Never replace them."""

from pathlib import Path

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import empty_cluster
from tests.redis.port.ports import say
from tests.services.journal.test_loading import written

STORED = [each.read_bytes() for each in sorted(Path(__file__).parent.glob("stored-0.2.0/*"))]
ANSWERS = {
    "SELECT 16": "OK",
    "DBSIZE": 7,
    "MGET short long": ["a", "x" * 9000],
    "EXPIRETIME short": 4_000_000_000,
    "HGETALL hash": ["f", "v"],
    "SMEMBERS set": ["m"],
    "ZRANGE zset 0 -1 WITHSCORES": ["m", "1.5"],
    "XRANGE stream - +": [["1-2", ["f", "v"]]],
    "LRANGE list 0 -1": [*map(str, range(1, 300))],
    "BRPOP q 20": ["q", "held"],
}


@pytest.mark.slow
@virtual()
async def test_a_stored_database_opens_whole():
    async with empty_cluster() as cluster, cluster.redis_link("c1", tuple) as link:
        await trio.sleep(2)  # until after the files were written
        cluster.set_disk("n1", await written(*STORED))
        await cluster.found(1, data_dir="disk", resp="0.0.0.0:6379")
        await link.open("n1")
        assert {line: await say(link, line) for line in ANSWERS} == ANSWERS
