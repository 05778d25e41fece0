"""Imports replace no keys unless asked to, and neither command reports success after a loss."""

import gzip
import io
import json
import os
import sys

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.cli import running
from cluster.cli.backups.importing import Importer
from cluster.cli.main import parse_line, run_command
from cluster.cli.shell import client_options
from cluster.core.identity.proofs import digest_of
from tests.cli.backups.test_backup import export_of, record_of, run
from tests.cli.backups.test_from_redis import URL, Redis
from tests.cli.backups.test_ordered import call
from tests.cli.backups.test_restore import copy_disk, set_aside, states, value
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import empty_cluster, memory_cluster
from tests.cluster.membership.test_clocks import start_with_skews
from tests.cluster.storage.test_disk import start

pytestmark = pytest.mark.slow

EXPORT = export_of({"keys": [b"a", b"b"], "records": [record_of(b"old")] * 2}, {"total": 2})


class Terminal(io.StringIO):
    def isatty(self):
        return True


class ClosedPipe(io.BytesIO):
    def write(self, _):
        raise BrokenPipeError


async def run_with(cluster, *arguments, clock_ahead_s=0, **output):
    """Run a command with a wrong clock, or other fields of its `Printer`; return the exit code."""
    parsed = parse_line([*map(str, arguments)])
    usual = SimulatedShell(cluster).surroundings(parsed, io.BytesIO(), io.StringIO())
    shell = attrs.evolve(
        usual,
        output=attrs.evolve(usual.output, **output),
        wall_s=lambda: usual.wall_s() + clock_ahead_s,
    )
    try:
        return await run_command(shell, parsed)
    finally:
        cluster.network.kill("shell")


def command_for(source, tmp_path, monkeypatch):
    """Return a command that stores "old" under the keys a and b."""
    file = tmp_path / "backup"
    if source == "redis":
        Redis(monkeypatch, {0: dict.fromkeys((b"a", b"b"), (b"string", b"old", -1))})
        return "import", URL
    if source == "journal":
        set_aside(file, [states(a=value(1, "old"), b=value(1, "old"))], cluster="default")
        return "restore", file
    lines = "\n".join(json.dumps({"key": key, "value": "old"}) for key in "ab")
    file.write_bytes(EXPORT if source == "export" else lines.encode())
    return "import", file


@pytest.mark.parametrize("source", ["export", "lines", "redis", "journal"])
@virtual()
async def test_a_target_with_keys_needs_a_choice(source, tmp_path, monkeypatch):
    command = command_for(source, tmp_path, monkeypatch)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("a", "new")
        for options in ([], ["--overwrite", "--skip-existing"]):
            ran = await run(cluster, *command, *options)
            assert (ran.code, "--overwrite" in ran.err, "--skip-existing" in ran.err) == (2, 1, 1)
            assert await cache.get_many(["a", "b"]) == {"a": "new"}
        assert (await run(cluster, *command, "--skip-existing")).code == 0
        assert await cache.get("a") == "new"
        assert await cache.get("b") in {"old", b"old"}
        assert (await run(cluster, *command, "--overwrite")).code == 0
        assert await cache.get("a") in {"old", b"old"}


@pytest.mark.parametrize("source", ["export", "lines", "redis", "journal"])
@virtual()
async def test_a_value_written_after_the_check_is_kept(source, tmp_path, monkeypatch):
    command = command_for(source, tmp_path, monkeypatch)
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        after_the_check(monkeypatch, lambda: cache.set("a", "new"))
        ran = await run(cluster, *command, "--json")
        assert await cache.get("a") == "new"
        assert await cache.get("b") in {"old", b"old"}
        counts = json.loads(ran.out)
        assert (ran.code, counts["written"], counts["existing"]) == (1, 1, 1)
        assert "--overwrite" in ran.err


@virtual()
async def test_an_ordered_key_written_after_the_check_is_kept(monkeypatch):
    Redis(monkeypatch, {0: dict.fromkeys((b"a", b"b"), (b"string", b"old", -1))})
    async with memory_cluster(3) as cluster:
        after_the_check(monkeypatch, lambda: call(cluster, ["set", "a", "new"]))
        assert (await run(cluster, "import", URL, "--ordered")).code == 1
        assert await call(cluster, ["get", "a"], ["get", "b"]) == [b"new", b"old"]


def after_the_check(monkeypatch, write):
    """Call `write` between the check that the target is empty and the first imported key."""
    importer_write = Importer.write

    async def write_first(self, *arguments):
        monkeypatch.setattr(Importer, "write", importer_write)
        await write()
        await importer_write(self, *arguments)

    monkeypatch.setattr(Importer, "write", write_first)


@pytest.mark.parametrize(
    ("options", "code", "stored"),
    [([], 1, "first"), (["--skip-existing"], 0, "first"), (["--overwrite"], 0, "last")],
)
@virtual()
async def test_a_repeated_key_needs_a_choice(options, code, stored):
    lines = "\n".join(json.dumps({"key": "a", "value": each}) for each in ("first", "last"))
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", "-", *options, stdin=lines.encode())
        assert (ran.code, await cache.get("a")) == (code, stored)


@virtual()
async def test_ordered_keys_count_but_locks_deleted_keys_and_other_targets_do_not(monkeypatch):
    Redis(monkeypatch, {0: {b"a": (b"string", b"old", -1)}})
    async with memory_cluster(3) as cluster, cluster.client() as cache, cache.lock("job"):
        await cache.set("a", "deleted")
        await cache.delete("a")
        await call(cluster, ["set", "a", "new"])
        assert (await run(cluster, "import", "-", stdin=EXPORT)).code == 2
        assert (await run(cluster, "import", URL, "--ordered")).code == 2
        assert await call(cluster, ["get", "a"], ["del", "a"]) == [b"new", 1]
        assert (await run(cluster, "import", "-", "--prefix", "b", stdin=EXPORT)).code == 0
        assert (await run(cluster, "import", URL, "--ordered")).code == 0
        await cache.delete("b")
        assert (await run(cluster, "import", URL, "--database", "1")).code == 0
        assert (await run(cluster, "import", URL)).code == 0


@pytest.mark.parametrize(
    "data", [EXPORT + EXPORT, export_of({"keys": [], "records": []}, {"total": 2})]
)
@virtual()
async def test_an_import_fails_unless_it_has_read_every_key_of_the_file(data):
    async with memory_cluster(1) as cluster:
        assert (await run(cluster, "import", "-", stdin=data)).code == 1


@virtual()
async def test_a_wrong_local_clock_loses_no_keys(tmp_path):
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("session", 1, ttl=600)
        assert await run_with(cluster, "export", tmp_path / "a", clock_ahead_s=3600) == 0
        await cache.delete("session")
        assert await run_with(cluster, "import", tmp_path / "a", clock_ahead_s=3600) == 0
        assert await cache.get("session") == 1


@pytest.mark.slow
@pytest.mark.parametrize("through_file", [False, True])
@virtual()
async def test_only_the_clock_of_the_cluster_expires_restored_keys(tmp_path, through_file):
    async with empty_cluster() as cluster:
        await start(cluster)
        async with cluster.client() as cache:
            for key, ttl in (("live", 600), ("over", 30)):
                await cache.set(key, "v", ttl=ttl)
                await call(cluster, ["set", key, "v", "ex", ttl])
        await trio.sleep(2)
        await copy_disk(cluster.disks["n1"], tmp_path, is_old=True)
    await trio.sleep(60)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        commands = [("restore", tmp_path)]
        if through_file:
            file = tmp_path / "look.hc"
            commands = [("restore", tmp_path, "--to-file", file), ("import", file)]
        for command in commands:
            assert await run_with(cluster, *command, clock_ahead_s=3600) == 0
        assert await cache.get_many(["live", "over"]) == {"live": "v"}
        assert await call(cluster, ["get", "live"], ["get", "over"]) == [b"v", None]


@pytest.mark.parametrize("skew_ms", [3_600_000, -3_600_000])
@virtual()
async def test_a_wrong_clock_of_the_asked_node_loses_no_keys(skew_ms):
    async with empty_cluster() as cluster:
        await start_with_skews(cluster, {"n1": skew_ms, "n2": 0, "n3": 0})
        end_s = cluster["n2"].node.wall_ms() / 1000 + 600
        rows = [{"key": "a", "value": 1, "expires_at": end_s}, {"key": "b", "value": 1, "ttl": 600}]
        lines = "\n".join(map(json.dumps, rows)).encode()
        ran = await run(cluster, "import", "-", "--target", cluster._address_of("n1"), stdin=lines)
        assert (ran.code, ran.out) == (0, b"2 written\n")
        async with cluster.client() as cache:
            for key in "ab":
                assert (await cache.get_entry(key)).expires_at == pytest.approx(end_s, abs=5)


@pytest.mark.parametrize("name", ["a.jsonl", "a.jsonl.gz"])
@virtual()
async def test_an_empty_file_is_refused(name, tmp_path):
    (tmp_path / name).write_bytes(gzip.compress(b"") if name.endswith(".gz") else b"")
    async with memory_cluster(1) as cluster:
        ran = await run(cluster, "import", tmp_path / name)
    assert (ran.code, "it is empty" in ran.err) == (2, True)


@virtual()
async def test_an_export_to_a_stream_is_whole_or_fails(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    export = "export", "-", "--format", "jsonl"
    data, terminal = io.BytesIO(), Terminal()
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("a", 1)
        assert await run_with(cluster, *export, data=ClosedPipe()) == 3
        assert await run_with(cluster, *export, data=data, is_mixed=True) == 2
        shown = {"data": data, "remarks": terminal, "is_mixed": True, "for_people": True}
        assert await run_with(cluster, *export, **shown) == 0
    assert (json.loads(data.getvalue()), terminal.getvalue()) == ({"key": "a", "value": 1}, "")


def test_output_is_mixed_if_both_streams_are_one_file(tmp_path, monkeypatch):
    with (
        (tmp_path / "out").open("w") as out,
        (tmp_path / "err").open("w") as err,
        os.fdopen(os.dup(out.fileno()), "w") as duplicate,
    ):
        monkeypatch.setattr(sys, "stdout", out)
        for stream in (err, duplicate):
            monkeypatch.setattr(sys, "stderr", stream)
            assert running._is_output_mixed() == (stream is duplicate)


@virtual()
async def test_a_token_may_have_a_byte_order_mark(tmp_path):
    token, auth = "\ufeffweb", tmp_path / "auth.toml"
    assert client_options({}, {"HYPERCACHE_TOKEN": f"{token}\r"}).token == "web"
    auth.write_text(
        f'[[token]]\nid = "web"\nsha256 = "{digest_of("web").hex()}"\nscopes = ["read"]\n'
        '[peer]\nsecret_file = "secret"\n'
    )
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    async with memory_cluster(1, auth_file=str(auth)) as cluster, cluster.client(token=token) as c:
        assert await c.get("a") is None
