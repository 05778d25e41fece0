"""A real leader whose log fails an assertion hands over, reports that, and resumes at a restart."""

import sys

import pytest
import redis
import trio

from cluster.launch import launch_cluster
from tests.process.kit import failing_log
from tests.process.kit.breaking import ask_http, wait_until
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]


async def increment(node):
    host, _, port = node.resp_ordered.rpartition(":")
    with redis.Redis(host, int(port), socket_timeout=PATIENCE_S) as client:
        return await trio.to_thread.run_sync(client.incr, "count")


async def hypercache(node, *arguments):
    command = [sys.executable, "-m", "cluster", *arguments, "--target", node.ws]
    ran = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    return ran.returncode, (ran.stdout + ran.stderr).decode()


async def has_halted(node, value):
    _, metrics = await ask_http(node, "/metrics")
    return f'hypercache_dist_ordered_halted{{database="16"}} {value}' in metrics.decode()


async def test_a_leader_fails_an_assertion(tmp_path):
    options = (*UNHURRIED, "--resp-ordered", "127.0.0.1:0", "--data-dir", f"{tmp_path}/{{node}}.d")
    command = (sys.executable, "-P", failing_log.__file__, str(tmp_path))
    launched = launch_cluster(3, options=options, command=command, log_dir=tmp_path / "logs")
    async with launched as cluster:
        first, second, _ = cluster.nodes
        assert await increment(first) == 1
        (tmp_path / first.id).touch()
        assert [await increment(node) for node in cluster.nodes] == [2, 3, 4]
        assert await has_halted(first, 1)
        assert "AssertionError: planted" in first.log_path.read_text()
        _, text = await hypercache(second, "doctor")
        assert f"{first.id} has stopped database ordered 0" in text
        _, text = await hypercache(second, "story")
        assert "stops database ordered 0" in text
        code, text = await hypercache(second, "drain", second.id, "--timeout", "3s")
        assert code != 0
        assert f"stopped at {first.id}" in text

        (tmp_path / first.id).unlink()
        code, text = await hypercache(second, "drain", first.id)
        assert code == 0, text
        await first.restart(PATIENCE_S)
        await wait_until(has_halted, first, 0)
        await second.kill()
        assert await increment(first) == 5
