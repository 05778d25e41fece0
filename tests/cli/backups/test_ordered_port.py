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
        for options in (), ("--database", "1"):
            ran = await run(cluster, "import", f"{URL}/0", *options)
            assert (ran.code, ran.out, "add --ordered" in ran.err) == (2, b"", True)
        for options in ("--unordered",), ("--database", "0", "--overwrite"):
            assert (await run(cluster, "import", f"{URL}/0", *options)).out == b"1 written\n"
        ran = await run(cluster, "import", URL, "--ordered")
        assert (ran.code, ran.out) == (1, b"2 written, 1 left out\n")
        ran = await run(cluster, "import", f"{URL}/16", "--ordered", "--database", "1")
        assert (ran.code, ran.err) == (0, "")
        for database, value in ((16, b"0"), (31, b"15"), (17, b"16")):
            assert await call(cluster, ["get", "k"], database=database) == [value]
        assert (await run(cluster, "import", URL, "--ordered", "--database", "16")).code == 2
        assert "--ordered needs" in (await run(cluster, "import", "file", "--ordered")).err


@pytest.mark.slow
@virtual()
async def test_lines_need_a_target_but_exports_do_not():
    ordered = b'{"key": "a", "value": "1", "database": 16}\n'
    lines = ordered + b'{"key": "b", "value": "2"}\n'
    async with memory_cluster(1, **ORDERED_PORT) as cluster:
        ran = await run(cluster, "import", "-", stdin=lines)
        assert (ran.code, '"database"' in ran.err, "--unordered" in ran.err) == (2, True, True)
        assert (await run(cluster, "import", "-", stdin=ordered)).out == b"1 written\n"
        ran = await run(cluster, "import", "-", "--unordered", "--overwrite", stdin=lines)
        assert ran.out == b"2 written\n"
        for kind in "hc", "jsonl":
            backup = (await run(cluster, "export", "-", "--format", kind)).out
            ran = await run(cluster, "import", "-", "--overwrite", stdin=backup)
            assert (ran.code, ran.out) == (0, b"2 written\n")
