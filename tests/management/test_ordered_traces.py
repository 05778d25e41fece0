"""Traces and `hypercache actors` explain what ordered databases wait for."""

import json
import re
from functools import partial

import pytest
import trio

from actors.__main__ import main
from actors.testing import virtual
from actors.tracing import write_ring
from cluster.management.fault_marks import mark
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.management.test_ordered_logs import DISKS, led_by_n1
from tests.redis.port.ordered.kit import ask, ordered

pytestmark = pytest.mark.slow


def printed(cluster, folder, capsys, *flags):
    for name in cluster.names:
        write_ring(cluster[name].node.system.trace, folder / f"{name}.trace")
    capsys.readouterr()
    assert main([str(folder), *flags]) == 0
    return capsys.readouterr().out.splitlines()


@pytest.mark.parametrize("at_leader", [True, False])
@pytest.mark.parametrize(
    ("cause", "ahead"), [("disk", "SET other 1"), ("fault", "SET other 1"), ("fault", "STRLEN key")]
)
@virtual()
async def test_a_call_behind_a_slow_commit_names_its_cause(
    cause, ahead, at_leader, tmp_path, capsys
):
    """A call queues at its own node if that has sent the commit before, and else at the leader."""
    async with ordered(**DISKS) as (cluster, connect), trio.open_nursery() as nursery:
        link, member, third = await led_by_n1(cluster, connect)
        later = await connect(third if at_leader else "n1")
        await ask(later, "SET", "first", "1")
        await trio.sleep(0.2)
        if cause == "disk":
            cluster.break_disk(member, delay_s=0.1, failure=0)
        else:
            cluster.network.faults.on_hit = partial(mark, cluster["n1"].node.system.trace)
            delay = cluster.network.faults.delay("n1", member, 0.15, 0.15)
            delay.rule.tally.text = "slow link"
        cluster.break_disk(third, delay_s=0.3, failure=0)
        nursery.start_soon(ask, link, *ahead.split())
        await trio.sleep(0.01)
        await ask(later, "GET", "other")
        await trio.sleep(0.01)
        rows = map(json.loads, printed(cluster, tmp_path, capsys, "--slow", "--json"))
    row = next(each for each in rows if each["type"] == "GET")
    assert (row["cause"], row["cause_at"]) == (cause, [member])
    text = f"the disk of {member}" if cause == "disk" else f"{member}: delayed (fault: slow link)"
    assert f"ms for the commit before, which waited for {text}" in row["why"]


@virtual()
async def test_a_lone_read_that_joins_a_batch_names_the_slow_member(tmp_path, capsys):
    async with ordered() as (cluster, connect):
        link, member, third = await led_by_n1(cluster, connect)
        cluster.network.faults.on_hit = partial(mark, cluster["n1"].node.system.trace)
        for node in (member, third):
            cluster.network.faults.delay("n1", node, 0.4, 0.4).rule.tally.text = "slow link"
        await ask(link, "STRLEN", "key")
        row = json.loads(printed(cluster, tmp_path, capsys, "--slow", "1", "--json")[0])
    assert (row["type"], row["cause"]) == ("STRLEN", "fault")
    assert "ms for the commit before;" not in f"{row['why']};"


@virtual()
async def test_each_step_of_a_call_can_be_selected_by_its_printed_name(tmp_path, capsys):
    async with ordered() as (cluster, connect):
        _, member, _ = await led_by_n1(cluster, connect)
        link = await connect(member)
        await ask(link, "RPUSH", "tasks", "1")
        show = partial(printed, cluster, tmp_path, capsys)
        tree = "\n".join(show("--chain", f"{link.chain:x}", "--tree"))
        names = set(re.findall(r"(?:calls|runs|sends|gets) ([A-Z]\w+)", tree))
        assert "LogAppend" in names
        for name in names:
            assert all(name in line for line in show("--message", name))


@virtual()
async def test_the_actor_describes_each_database():
    async with ordered() as (cluster, connect), trio.open_nursery() as nursery:
        _, member, third = await led_by_n1(cluster, connect)
        await ask(await connect("n1", 17), "SET", "secret", "secret")
        nursery.start_soon(ask, await connect(third), "BLPOP", "secret", "2")
        await trio.sleep(1)
        shell = SimulatedShell(cluster)

        async def tables(node):
            ran = await shell.run("actors", node, "ordered", "--json")
            assert (ran.code, b"secret" in ran.out) == (0, False)
            return {name: each["rows"] for name, each in json.loads(ran.out)["tables"].items()}

        leader, follower = await tables("n1"), await tables(third)
        assert b"ordered 1" in (await shell.run("actors", "n1", "ordered")).out
    databases = [(each["database"], each["leader"]) for each in leader["databases"]]
    assert databases == [("ordered 0", "n1"), ("ordered 1", "n1")]
    in_sync = {x["node"]: x["in_sync"] for x in leader["followers"] if x["database"] == "ordered 0"}
    assert in_sync == {member: True, third: False}
    sender = follower["senders"][0]
    assert (sender["state"], sender["blocked_pops"], follower["followers"]) == ("following", 1, [])


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("XREADGROUP", "GROUP", "secret", "c", "STREAMS", "key", ">"), "NOGROUP"),
        (("RENAME", "key", "secret"), "ERR"),
        (("EVAL", "return redis.error_reply('NOGROUP secret')", "0"), "NOGROUP"),
        (("EVAL", "return redis.error_reply('SECRET value')", "0"), "its own error"),
    ],
)
@virtual()
async def test_a_failed_call_has_its_code_unless_a_script_invented_it(
    words, code, tmp_path, capsys
):
    async with ordered(1) as (cluster, connect):
        await ask(await connect("n1"), *words)
        (row,) = map(json.loads, printed(cluster, tmp_path, capsys, "--failed", "--json"))
        findings = (await cluster.ask("n1", "overview"))["findings"]
    assert (row["outcome"], code in row["reason"]) == ("error", True)
    assert "secret" not in row["why"].lower()
    assert next(x["word"] for x in findings if x["check"] == "requests succeed") == "ok"
