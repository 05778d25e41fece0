"""Beside a node of the last release, new commands get a clear refusal and never a wrong result."""

import pytest
import redis
import trio

from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ROOT,
    install,
    lay_out,
    python_with,
    redis_at,
)
from tests.process.kit.raw import UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def use_new_commands(earlier, later):
    with redis_at(earlier, 16) as leading, redis_at(later, 16) as own:
        leading.set("k", "a")
        for words in ("SETBIT", "k", 0, 1), ("BITOP", "NOT", "k", "k"), ("OBJECT", "REFCOUNT", "k"):
            with pytest.raises(redis.ResponseError, match="does not know the command"):
                own.execute_command(*words)
        assert own.get("k") == b"a"
        assert own.wait(1, 0) == 1
        with pytest.raises(redis.ResponseError, match="need an upgrade of all nodes: n1"):
            own.execute_command("SPUBLISH", "news", "a")
    with redis_at(later, 0) as own:
        outcomes = {set_bit(own, f"bits {number}") for number in range(40)}
        assert outcomes == {"refused", "set"}, "that depends on the first owner of the key"


def set_bit(client, key):
    try:
        client.setbit(key, 1, 1)
    except redis.ResponseError as error:
        refusal = str(error)
    else:
        assert client.get(key) == b"@"
        return "set"
    assert "does not know one of the commands" in refusal
    assert client.get(key) is None
    return "refused"


def use_scripts(earlier, later):
    """Each node leads a database, in which the other one repeats a script."""
    for database, (leader, other) in {17: (earlier, later), 18: (later, earlier)}.items():
        with redis_at(leader, database) as leading, redis_at(other, database) as own:
            leading.set("n", 0)
            script = own.register_script("return redis.call('incr', KEYS[1])")
            assert [script(["n"]) for _ in range(4)] == [1, 2, 3, 4]


async def test_scripts_run_and_what_the_last_release_cannot_execute_is_refused(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    for node_id in ("n2", "n3"):
        install(ROOT, tmp_path, node_id)
    install(tmp_path / "earlier", tmp_path, "n1")
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    options = (*UNHURRIED, "--resp", "127.0.0.1:0")
    logs = tmp_path / "logs"
    async with launch_cluster(3, options=options, command=command, log_dir=logs) as cluster:
        await trio.to_thread.run_sync(use_new_commands, *cluster.nodes[:2])
        await trio.to_thread.run_sync(use_scripts, *cluster.nodes[:2])
    assert "refused (unsupported): SETBIT" in cluster.nodes[1].log_path.read_text()
