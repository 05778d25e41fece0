"""Two uvicorn workers share results and a rate limit on three real nodes."""

import json
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_upgrade import ROOT
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def start_worker(stack, variables):
    """Each worker gets its own port, so that the test decides which one serves a request."""
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    fd = listener.fileno()
    command = [sys.executable, "-m", "uvicorn", "tests.client.caching.shop_app:app", f"--fd={fd}"]
    worker = stack.enter_context(subprocess.Popen(command, cwd=ROOT, env=variables, pass_fds=[fd]))
    stack.callback(worker.terminate)
    return listener.getsockname()


def ask(worker, method, path):
    with closing(HTTPConnection(*worker, timeout=PATIENCE_S)) as connection:
        connection.request(method, path)
        answer = connection.getresponse()
        assert answer.status == 200
        return json.load(answer)


def use_shop(addresses, prices):
    variables = os.environ | {"NODES": " ".join(addresses), "PRICES": str(prices)}
    with ExitStack() as stack, ThreadPoolExecutor(100) as pool:
        workers = [start_worker(stack, variables) for _ in range(2)]

        def burst(count, *request):
            return list(pool.map(lambda worker: ask(worker, *request), workers * count))

        def amount(item):
            first, *others = burst(10, "GET", f"/prices/{item}")
            assert all(other == first for other in others), "one run serves all callers"
            return first and first["amount"]

        assert len(set(burst(1, "GET", "/worker"))) == 2
        prices.write_text('{"tea": 1, "rum": 1}')
        assert [amount("tea"), amount("rum"), amount("gin")] == [1, 1, None]
        prices.write_text('{"tea": 2, "rum": 2, "gin": 2}')
        ask(workers[0], "DELETE", "/prices/tea")
        assert [amount("tea"), amount("rum"), amount("gin")] == [2, 1, 2]
        ask(workers[1], "DELETE", "/prices")
        assert amount("rum") == 2
        assert sum(burst(500, "POST", "/logins/ada")) == 5
        assert ask(workers[0], "POST", "/logins/bob")


async def test_the_shop(tmp_path):
    async with launch_cluster(3, options=UNHURRIED) as cluster:
        await trio.to_thread.run_sync(use_shop, cluster.addresses, tmp_path / "prices.json")
