"""`hypercache import --ordered` numbers the databases as the port of `--resp-ordered` does.

Exit codes besides 0: 1 (some keys are missing or left out), 2 (usage error).
"""

import pytest

from actors.testing import virtual
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_from_redis import URL, Redis
from tests.cli.backups.test_ordered import call
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.redis.port.talk import ORDERED_PORT


@pytest.mark.slow
@virtual()
async def test_databases_keep_their_numbers_at_that_port(monkeypatch):
    Redis(monkeypatch, {n: {b"k": (b"string", b"%d" % n, -1)} for n in (0, 15, 16)})
    async with memory_cluster(1, **ORDERED_PORT) as cluster:
        assert "add --ordered" in (await run(cluster, "import", f"{URL}/0")).err
        ran = await run(cluster, "import", URL, "--ordered")
        assert (ran.code, ran.out) == (1, b"2 written, 1 left out\n")
        ran = await run(cluster, "import", f"{URL}/16", "--ordered", "--database", "1")
        assert (ran.code, ran.err) == (0, "")
        for database, value in ((16, b"0"), (31, b"15"), (17, b"16")):
            assert await call(cluster, ["get", "k"], database=database) == [value]
        assert (await run(cluster, "import", URL, "--ordered", "--database", "16")).code == 2
        assert "--ordered needs" in (await run(cluster, "import", "file", "--ordered")).err
