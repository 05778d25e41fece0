"""The last release takes over what this one has stored; see docs/operating/upgrading.md."""

import re
import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import attrs
import pytest
import trio

from cluster.client import connect
from cluster.client.methods.loading.misses import begin_miss
from cluster.launch import NodeProcess, launch_cluster
from tests.process.cluster.test_rolling_restart import drain
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ROOT,
    Users,
    assert_all_replicas_answer_with,
    at_all_nodes,
    install,
    lay_out,
    pass_tasks,
    python_with,
    redis_at,
    run_every_kind,
)
from tests.process.kit import every_kind
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

THIS_PYTHON = python_with(ROOT)
OPTIONS = (*UNHURRIED, *every_kind.OPTIONS)
SHARED_NODE_USER = """
import runpy, sys
from cluster.local import shared

program, step, timeout, directory, *ports = sys.argv[1:]
with shared(directory, value_max="3MiB", frame_max="6MiB", **dict.fromkeys(ports, True)) as node:
    runpy.run_path(program)["main"](step, timeout, node.url, node.redis_url.removesuffix("/0"))
"""


@attrs.frozen
class Machines:
    """Three machines with disks, on which either release can be installed."""

    folder: Path

    @property
    def earlier(self):
        """The source of the last release."""
        return self.folder / "earlier"

    @asynccontextmanager
    async def cluster_of(self, source, *options):
        folder = self.folder
        for node_id in ("n1", "n2", "n3"):
            install(source, folder, node_id)
        command = (*python_with(folder / "{node}"), "-m", "cluster.node")
        disk = ("--data-dir", str(folder / "{node}-data"))
        async with launch_cluster(
            3, options=(*OPTIONS, *disk, *options), command=command, log_dir=folder / "logs"
        ) as cluster:
            yield cluster
        for node in cluster.nodes:
            assert "Traceback" not in node.log_path.read_text()

    async def start_with(self, source, node):
        """Start a node, and check that it uses its disk: the others would make up for a loss."""
        logged = len(node.log_path.read_text())
        install(source, self.folder, node.id)
        await node.restart()
        assert re.search(r" [1-9][\d,]* records loaded", node.log_path.read_text()[logged:])
        endings = {each.suffix for each in (self.folder / f"{node.id}-data").iterdir()}
        assert endings.isdisjoint({".old", ".damaged"})

    async def change(self, source, cluster, node, *drain_options):
        """Drain a node, and start it with the release in `source`."""
        ran = await drain(cluster, node, drain_options)
        assert ran.returncode == 0, ran.stderr
        assert await node.wait() == 0
        await self.start_with(source, node)

    async def change_one_by_one(self, source, cluster, users):
        """Change each node to the release in `source`, while the users go on."""
        first, second, _ = cluster.nodes
        for node in cluster.nodes:
            users.redis_node = second if node is first else first
            await self.change(source, cluster, node)
            await trio.to_thread.run_sync(users.wait_for_turns)


@pytest.fixture
def machines(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    return Machines(tmp_path)


def hyperloglogs_at(node):
    texts = []
    for database in every_kind.DATABASES:
        with redis_at(node, database) as client:
            texts.append(client.get("visitors"))
    return texts


async def store_everything(node):
    """Store every kind of data. Returns the HyperLogLogs."""
    await run_every_kind("store", THIS_PYTHON, node)
    async with connect(node.ws, timeout=PATIENCE_S) as cache:
        assert (await begin_miss(cache, "claimed")).has_claimed  # as by a loader that has crashed
    pass_tasks(17, node, node)
    for database in every_kind.DATABASES:
        with redis_at(node, database) as client:
            assert client.pfadd("visitors", "a", "b", "c") == 1
    return hyperloglogs_at(node)


async def assert_the_last_release_has_everything(machines, node, hyperloglogs):
    await run_every_kind("check", python_with(machines.earlier), node)
    assert hyperloglogs_at(node) == hyperloglogs
    with redis_at(node) as client:
        assert client.get("claimed") is None
        assert client.set("claimed", "free", nx=True)
    with redis_at(node, 17) as client:
        assert client.delete("i", "unacked") == 2, "left by the earlier `pass_tasks`"
    pass_tasks(17, node, node)


async def export(node, backup):
    await trio.run_process([*THIS_PYTHON, "-m", "cluster", "export", backup, "--target", node.ws])


async def assert_the_last_release_imports(machines, backup, hyperloglogs):
    earlier = python_with(machines.earlier)
    command = (*earlier, "-m", "cluster.node")
    async with launch_cluster(1, options=OPTIONS, command=command) as cluster:
        (node,) = cluster.nodes
        await trio.run_process([*earlier, "-m", "cluster", "import", backup, "--target", node.ws])
        await assert_the_last_release_has_everything(machines, node, hyperloglogs)


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("backup.hc", ()),
        pytest.param("evicting.hc", ("--memory-max", "128MiB"), marks=pytest.mark.nightly),
    ],
)
async def test_the_last_release_opens_the_disks_of_crashed_nodes_and_a_backup(
    machines, name, options
):
    backup = machines.folder / name
    async with machines.cluster_of(ROOT, *options) as cluster:
        first = cluster.nodes[0]
        hyperloglogs = await store_everything(first)
        await export(first, backup)
        await at_all_nodes(cluster, NodeProcess.kill)
        await assert_the_last_release_imports(machines, backup, hyperloglogs)
        await at_all_nodes(cluster, lambda node: machines.start_with(machines.earlier, node))
        await assert_the_last_release_has_everything(machines, first, hyperloglogs)


@pytest.mark.nightly
async def test_the_last_release_imports_json_lines(machines):
    backup = machines.folder / "backup.jsonl"
    async with launch_cluster(1, options=OPTIONS) as cluster:
        hyperloglogs = await store_everything(cluster.nodes[0])
        await export(cluster.nodes[0], backup)
    await assert_the_last_release_imports(machines, backup, hyperloglogs)


@pytest.mark.nightly
async def test_nodes_go_back_one_by_one_under_load_and_are_upgraded_again(machines):
    async with machines.cluster_of(ROOT) as cluster:
        first = cluster.nodes[0]
        hyperloglogs = await store_everything(first)
        with Users(cluster, python_with(machines.earlier)) as users:
            await trio.to_thread.run_sync(users.start)
            await trio.to_thread.run_sync(users.wait_for_turns)
            await machines.change_one_by_one(machines.earlier, cluster, users)
            await assert_the_last_release_has_everything(machines, first, hyperloglogs)
            await machines.change_one_by_one(ROOT, cluster, users)
            expected = await trio.to_thread.run_sync(users.end)
        await assert_all_replicas_answer_with(cluster, expected)
        users.queue.assert_all_tasks_are_there_once(first)
        for database in every_kind.DATABASES:
            with redis_at(first, database) as client:
                assert client.pfcount("visitors") == 3


@pytest.mark.nightly
def test_the_last_release_opens_the_directory_of_a_shared_node(machines):
    def run(python, step, *ports):
        arguments = every_kind.__file__, step, str(PATIENCE_S), machines.folder / "shared", *ports
        subprocess.run([*python, "-c", SHARED_NODE_USER, *arguments], check=True)

    run(THIS_PYTHON, "store", "resp", "resp_ordered")
    run(python_with(machines.earlier), "check", "resp", "resp_ordered")


@pytest.mark.nightly
def test_the_manual_names_every_option_that_the_last_release_refuses(machines):
    def options_of(source):
        command = [*python_with(source), "-m", "cluster.node", "--help"]
        text = subprocess.check_output(command, text=True)
        return set(re.findall(r"^  (--[a-z-]+)", text, re.MULTILINE))

    manual = (ROOT / "docs" / "operating" / "upgrading.md").read_text()
    section = manual.partition("\n## Going back\n")[2].partition("\n## ")[0]
    named = set(re.findall(r"`(--[a-z-]+)", section))
    assert options_of(ROOT) - options_of(machines.earlier) <= named


@pytest.mark.nightly
@pytest.mark.parametrize("upgrades_again", [True, False])
async def test_recorded_purges_survive_a_rollback(machines, upgrades_again):
    """n3 is down throughout, so only what n1 and n2 have saved shows that its snapshot is old."""
    keys, folder = [f"key:{number}" for number in range(100)], machines.folder
    async with machines.cluster_of(ROOT) as cluster:
        *witnesses, restored = cluster.nodes
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            await cache.set_many(dict.fromkeys(keys, "old"), consistency="ALL")
            restored.pause()
            shutil.copytree(folder / "n3-data", folder / "snapshot")
            restored.resume()
            await cache.set_many(dict.fromkeys(keys, "new"), ttl=1, consistency="ALL")
        await trio.sleep(130)  # until the expired keys are purged
        await restored.kill()
        segments = [*folder.glob("n[12]-data/journal-*")]

        async def run_witnesses(source):
            for node in witnesses:
                await node.kill()
            async with trio.open_nursery() as nursery:
                for node in witnesses:
                    install(source, folder, node.id)
                    nursery.start_soon(node.restart, 3 * PATIENCE_S)

        async def keys_after_restore(source):
            shutil.rmtree(folder / "n3-data")
            shutil.copytree(folder / "snapshot", folder / "n3-data")
            install(source, folder, "n3")
            await restored.restart(3 * PATIENCE_S)
            async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
                return len(await cache.get_many(keys, consistency="ALL"))

        await run_witnesses(machines.earlier)
        async with connect(witnesses[0].ws, timeout=PATIENCE_S) as cache:
            with trio.fail_after(3 * PATIENCE_S):
                while any(map(Path.exists, segments)):  # until the last release has compacted them
                    await cache.set("filler", bytes(500_000))
        if upgrades_again:
            await run_witnesses(ROOT)
        assert await keys_after_restore(ROOT if upgrades_again else machines.earlier) == 0
        assert [*folder.glob("n3-data/*.old")]
