"""Injects faults into real nodes that were started with `--chaos`, and asks these nodes over
HTTP.
"""

import json
import random
import urllib.error
import urllib.request
from contextlib import asynccontextmanager

import trio

from cluster.client import connect
from cluster.client.control.link import ask_node
from cluster.environment import RealEnvironment
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.faulty_transport import FaultyTransport
from cluster.net.websocket.transport import WebSocketTransport
from tests.process.kit.raw import PATIENCE_S


async def order(node, action, **arguments):
    return await ask_node(node.ws, "faults", {"action": action, **arguments}, PATIENCE_S)


async def add(node, kind, sources, targets, **fields):
    """Inject a fault and return its id."""
    number = f"{kind}-{sources}-{targets}"
    given = {"id": number, "kind": kind, "sources": sources, "targets": targets, **fields}
    return (await order(node, "add", **given))["id"]


@asynccontextmanager
async def through(cluster, node, **options):
    """Connect a client that can reach only this node, so that the node coordinates.

    Its timeout suits a busy machine; calls that are expected to fail have their own.
    """
    table = FaultTable()
    table.partition("client", [each.ws for each in cluster.nodes if each is not node])
    transport = FaultyTransport(
        WebSocketTransport(), "client", table, lambda address: address, random.Random(1)
    )
    environment = RealEnvironment(None, transport)
    options = {"timeout": PATIENCE_S} | options
    async with connect(node.ws, environment=environment, **options) as cache:
        yield cache


def _http(node, path):
    try:
        with urllib.request.urlopen(f"http://{node.http}{path}", timeout=PATIENCE_S) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


async def ask_http(node, path):
    """Return status and body of a page. A node that stands still does not block other tasks."""
    return await trio.to_thread.run_sync(_http, node, path, abandon_on_cancel=True)


async def page(node, path):
    """Return a JSON page, which must exist."""
    status, body = await ask_http(node, path)
    assert status == 200, (path, status, body)
    return json.loads(body)


async def states_at(node):
    """Return the state of each member as this node sees it."""
    members = (await page(node, "/cluster/members"))["members"]
    return {each["id"]: each["state"] for each in members}


async def wait_until(condition, *arguments, patience_s=PATIENCE_S):
    """Wait until an async condition holds."""
    with trio.fail_after(patience_s):
        while not await condition(*arguments):  # noqa: ASYNC110 - a process
            await trio.sleep(0.05)
