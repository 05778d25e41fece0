"""Release 0.4.0 sends no keyspace events. While it leads, subscribers are cut off."""

import pytest
import redis
import trio

from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_upgrade import (
    RELEASE_WITH_CLAIMS,
    ROOT,
    install,
    lay_out,
    python_with,
    redis_at,
)
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

SETTING = "notify-keyspace-events"


def subscribed(client):
    """A connection that does not connect again by itself."""
    connection = client.connection_pool.make_connection()
    connection.send_command("SUBSCRIBE", "__keyevent@17__:set", "__keyevent@16__:set")
    connection.read_response(push_request=True)
    connection.read_response(push_request=True)
    return connection


def next_key(connection):
    assert connection.can_read(PATIENCE_S)
    return connection.read_response(push_request=True)[-1]


def turn_events_on(node):
    with redis_at(node, 16) as client:
        client.config_set(SETTING, "E$")


def watch(earlier, later):
    """Check the events of a subscriber at the node `later`, while `earlier` runs release 0.4.0.

    `later` leads database 16, so its events arrive. `earlier` leads database 17, so a write there
    cuts the subscriber off.
    """
    with redis_at(later, 16) as own, redis_at(earlier, 16) as following:
        own.set("led here", 1)
        connection = subscribed(own)
        following.set("through 0.4.0", 1)
        assert next_key(connection) == b"through 0.4.0"
        with redis_at(earlier, 17) as leading:
            leading.set("led there", 1)
        with pytest.raises(redis.ConnectionError):
            next_key(connection)
        with pytest.raises(redis.ResponseError, match="need an upgrade of all nodes: n1"):
            own.config_set(SETTING, "E$")


async def test_a_node_of_0_4_0_ignores_events_and_cannot_hide_its_writes(tmp_path):
    lay_out(tmp_path, RELEASE_WITH_CLAIMS)
    for node_id in ("n1", "n2", "n3"):
        install(ROOT, tmp_path, node_id)
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    options = (*UNHURRIED, "--resp", "127.0.0.1:0")
    logs = tmp_path / "logs"
    async with launch_cluster(3, options=options, command=command, log_dir=logs) as cluster:
        await trio.to_thread.run_sync(turn_events_on, cluster.nodes[1])
        await cluster.nodes[0].terminate()
        install(tmp_path / "earlier", tmp_path, "n1")
        await cluster.nodes[0].restart()
        await trio.to_thread.run_sync(watch, *cluster.nodes[:2])
    assert "has sent" not in cluster.nodes[0].log_path.read_text()
