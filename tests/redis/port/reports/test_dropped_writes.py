"""Writes that are dropped because their client has left count as refusals."""

from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.redis.core.refused_commands import lost_writes
from cluster.redis.port import command_log
from cluster.redis.port.fast_path import LoneCommands
from cluster.redis.port.pipelines import PipelineStream
from cluster.services.stalls import Stalls
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.redis.port.repeats.test_overdue import cut_off, talkers
from tests.redis.port.reports.test_refusals import taken_counts
from tests.redis.port.talk import redis_cluster, services_of, talker


@pytest.mark.parametrize(
    ("lines", "names"),
    [
        ("GET k; PING; NOPE; BLPOP q 0; SUBSCRIBE news", ""),
        ("SET k v; PUBLISH news a; EVAL x 0", "set publish eval"),
        ("MULTI; INCR n; BLPOP q 0; EXEC; DEL k", "incr blpop del"),
        ("MULTI; INCR n; DISCARD; DEL k; MULTI; INCR n", "del"),
        ("DEL k; QUIT; INCR n", "del"),
    ],
)
def test_only_commands_that_would_have_had_an_effect_are_lost(lines, names):
    commands = [line.encode().split() for line in lines.split(";")]
    assert [*lost_writes(commands)] == names.split()


@pytest.mark.slow
@virtual()
async def test_log_and_doctor_name_a_push_that_has_waited_for_the_leader():
    async with redis_cluster() as cluster:
        slow, leaver = await talker(cluster), await talker(cluster)
        for client in slow, leaver:
            await client("SELECT 16")
            await client("INCR n")
        delay = cluster.network.faults.delay("n1", ["n2", "n3"], 0.8, 0.8)
        await slow.stream.send_all(b"INCR n\r\n")
        await trio.sleep(0.1)
        await leaver.stream.send_all(b"LPUSH events a\r\n")
        leaver.stream.close()
        await trio.sleep(0.5)
        delay.stop()
        assert await slow.receive() == 3
        await trio.sleep(1)
        assert await slow("LLEN events") == 0
        assert cluster.logged("(client_left): LPUSH of talker2")
        ran = await SimulatedShell(cluster).run("doctor")
        assert "refused: 1 LPUSH" in ran.out.decode()
        assert taken_counts(cluster) == {("lpush", "client_left"): 1}


@virtual()
async def test_writes_count_whose_client_has_left_while_the_node_stood_still():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("PING")
        await trio.sleep(1)
        with (
            patch.object(Stalls, "is_resuming", return_value=True),
            patch.object(PipelineStream, "is_open", return_value=False),
        ):
            await client.stream.send_all(b"GET k\r\nSET k v\r\nSET k w\r\n")
            await trio.sleep(1)
        assert taken_counts(cluster) == {("set", "client_left"): 2}


@pytest.mark.parametrize(("database", "key"), [(0, b"n"), (16, b"redis-db16:n")])
@virtual()
async def test_a_dropped_command_is_a_failed_call_that_includes_its_wait(database, key):
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client(f"SELECT {database}")
        await trio.sleep(10)
        with (
            patch.object(Stalls, "is_resuming", return_value=True),
            patch.object(PipelineStream, "is_open", return_value=False),
            patch.object(LoneCommands, "_begin", return_value=None),
            patch.object(command_log, "unread_s", return_value=7.0),
        ):
            await client.stream.send_all(b"INCRBY n 1\r\n")
            await trio.sleep(1)
        (call,) = listed_calls(cluster)
        assert (call.op, call.outcome) == ("INCRBY", "lost")
        assert [each.lstrip(b"\0") for each in call.keys] == [key]
        assert call.took_s == pytest.approx(7.0, abs=0.1)
        assert "nothing was done" in call.reason
        totals = await (await talker(cluster))("INFO commandstats")
        assert b"cmdstat_select:" in totals
        assert b"cmdstat_incrby:" not in totals


@pytest.mark.parametrize("needs_credentials", [False, True])
@virtual()
async def test_writes_count_whose_connection_was_never_opened(needs_credentials):
    async with redis_cluster(1) as cluster:
        port = cluster["n1"].node.system.cell("resp").current._behaviour
        authority = type(services_of(cluster).access_control.authority)
        with (
            patch.object(authority, "accepts_anonymous", return_value=not needs_credentials),
            patch.object(command_log, "record_call", wraps=command_log.record_call) as record,
        ):
            port._note_unopened("web:1", b"SELECT 1\r\nGET k\r\n" + b"SET k v\r\n" * 1500)
        assert taken_counts(cluster) == (
            {} if needs_credentials else {("set", "client_left"): 1500}
        )
        calls = [(each.args[2].name, each.args[2].outcome) for each in record.call_args_list]
        assert calls == ([] if needs_credentials else [("PIPELINE SELECT GET SET", "lost")])


@pytest.mark.slow
@pytest.mark.parametrize("command", [b"LPOP jobs", b"SPOP seen", b"DEL seen"])
@virtual()
async def test_a_write_that_the_leader_may_have_executed_is_not_reported_as_dropped(command):
    async with talkers("n1", "n2") as (cluster, own, leaver):
        await own("RPUSH jobs a")
        await own("SADD seen a")
        cut_off(cluster, is_executed=True)
        await leaver.stream.send_all(command + b"\r\n")
        await trio.sleep(0.1)
        leaver.stream.close()
        await trio.sleep(15)
        assert await own("EXISTS jobs seen") == 1
        assert not taken_counts(cluster, "n2")
        assert ("timeout", command.split()[0].decode()) in [
            (each.outcome, each.op) for each in listed_calls(cluster, "n2")
        ]


def listed_calls(cluster, node="n1"):
    services = services_of(cluster, node)
    return services.reports.log.slow.slowest(services.wall_ms())
