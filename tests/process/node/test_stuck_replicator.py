"""Real nodes, of which one has a stuck replicator: all its ports still serve, or say why not."""

import urllib.error
import urllib.request

import pytest
import trio

from chaos.runner.on_processes import run_processes
from chaos.runner.scenario import Scenario
from tests.process.kit.raw import PATIENCE_S, wait_logged

pytestmark = [pytest.mark.process, pytest.mark.nightly]


async def http(node, path, method="GET", body=None):
    def ask():
        request = urllib.request.Request(f"http://{node.http}{path}", body, method=method)
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as got:
                return got.status, got.read()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read()

    return await trio.to_thread.run_sync(ask)


async def stuck_replicator(world):
    node = world._local.node("n1")
    with world.freeze_actor("n1", "replicator"), trio.fail_after(PATIENCE_S):
        await wait_logged(node, "actor replicator is stuck")
        assert (await http(node, "/readyz"))[0] == 504
        for key in "abcdef":
            async with world.cache() as cache:
                assert await cache.incr(f"counter-{key}") == 1
            assert (await http(node, f"/v1/cache/{key}", "PUT", b"tea"))[0] == 204
            assert await http(node, f"/v1/cache/{key}") == (200, b"tea")
    with trio.fail_after(PATIENCE_S):
        while (await http(node, "/readyz"))[0] != 200:  # noqa: ASYNC110
            await trio.sleep(0.1)


def test_clients_and_the_http_port_avoid_a_stuck_replicator():
    run = run_processes(Scenario("stuck", stuck_replicator), seed=1, nodes=3)
    assert (run.error, list(run.violations)) == ("", [])
