"""Commands that inspect one key, against simulated nodes."""

import json
import pickle
from dataclasses import dataclass

import pytest

from actors.testing import virtual
from cluster.client.caching import cached
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.test_key_history import KeyTraces

pytestmark = pytest.mark.slow


async def versions(shell, key):
    ran = await shell.run("replicas", key, "--json")
    return ran.code, [(row["state"], row["stamp"]) for row in json.loads(ran.out)["replicas"]]


@virtual()
async def test_replicas_shows_a_missed_delete_and_does_not_repair_it():
    async with (
        memory_cluster(no_hints=True, **QUIET) as cluster,
        cluster.only("n1", direct=False) as cache,
    ):
        shell = SimulatedShell(cluster)
        assert await versions(shell, "k") == (1, [("absent", None)] * 3)
        value = "value", str(await cache.set("k", "tea", consistency="ALL"))
        cluster.network.faults.partition("n3", ["n1"])
        deleted = "deleted", str(await cache.delete("k"))
        for _ in range(2):
            assert await versions(shell, "k") == (0, [deleted, deleted, value])
        assert value[1].encode() in (await shell.run("replicas", "k")).out
        cluster.kill("n3")
        assert await versions(shell, "k") == (3, [deleted, deleted, ("unknown", None)])


@virtual()
async def test_writes_print_the_trace_id_under_which_the_key_lists_them(tmp_path, capsys):
    lines = (
        "add k 1", "replace k 2", "mset a=1 k=3", "set k 4 --ttl 5", "touch k --ttl 9",
        "expire k --ttl 20", "del k", "incr k", "decr k", "del a k",
    )  # fmt: skip
    traces = KeyTraces(tmp_path, capsys)
    printed = []
    async with memory_cluster(**QUIET) as cluster, traces.of(cluster):
        shell = SimulatedShell(cluster)
        for line in lines:
            ran = await shell.run(*line.split(), "--trace-id", "--json")
            printed.append(json.loads(ran.err)["chain"])
    assert printed == [
        row["chain"] for row in traces.history("k") if row["event"] not in ("get", "repair")
    ]


@dataclass
class User:
    name: str
    seats: dict


@virtual()
async def test_cached_and_serialized_values_are_shown():
    async with (
        memory_cluster(**QUIET) as cluster,
        cluster.client() as cache,
        cluster.client(serializer=pickle) as pickling,
    ):

        @cached(cache, ttl=60, name="users")
        async def users() -> list[User]:
            return [User("Ada", {(1, 2): ("a",)})]

        shell = SimulatedShell(cluster)
        await users()
        await pickling.set("pickled", [1])
        expected = [{f"{__name__}.User": {"name": "Ada", "seats": {"[1, 2]": ["a"]}}}]
        assert json.loads((await shell.run("get", "users()")).out) == expected
        ran = await shell.run("mget", "users()", "--json")
        assert json.loads(ran.out) == {"users()": expected}
        assert (await shell.run("get", "pickled")).out == pickle.dumps([1])


@virtual()
async def test_incr_continues_from_a_number_that_set_has_written():
    async with memory_cluster(1) as cluster:
        shell = SimulatedShell(cluster)
        for value, code, out in (("-7", 0, b"-5\n"), ("5\n", 0, b"7\n"), ("007", 1, b"")):
            await shell.run("set", "n", "--ttl", "9s", "--", value)
            ran = await shell.run("incr", "n", "2")
            assert (ran.code, ran.out) == (code, out)
            assert 0 < float((await shell.run("ttl", "n")).out) <= 9


@pytest.mark.parametrize("name", ["redis-db16:jobs", "ordered 0:jobs"])
@virtual()
async def test_commands_refuse_the_name_of_an_ordered_key_unless_an_ordinary_key_has_it(name):
    lines = (
        "replicas",
        "keys --prefix",
        "del",
        "del other",
        "get",
        "mget",
        "ttl",
        "incr",
        "expire --ttl 1s",
        "set --stdin",
    )
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        shell = SimulatedShell(cluster)
        await cache.set("other", 1)
        for words in (*([*line.split(), name] for line in lines), ["mset", f"{name}=1"]):
            ran = await shell.run(*words)
            assert (ran.code, ran.out, "database ordered 0" in ran.err) == (2, b"", True)
        assert await cache.get_many([name, "other"]) == {"other": 1}
        await cache.set(name, 1)
        assert (await shell.run("del", name)).code == 0
        assert await cache.get(name) is None
