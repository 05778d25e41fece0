"""Runs a release from git history, and saves what it writes as `VERSION-COMMIT.tar.xz`.

    python -m tests.released.samples.add COMMIT

This takes about seven minutes, three of them waiting for a purge. The archive contains:

* `n1/`, `n2/`, `n3/`: data directories. n3 was killed before the last changes.
* `n3-outdated/`: an earlier copy, with keys that the other nodes have purged since.
* `export.hc`, `export.jsonl`: exports of that cluster.
* `shared/`: the directory of a shared local node.
* `traces/`: the trace files of another cluster of two nodes, which loses its quorum.
* `facts.json`: what differs in each run, such as the time, and the release's own list of keys.

A second archive of that name, in `five-nodes/`, has the ordered databases of `ordered.py`:

* `n1/` to `n5/`: data directories. All nodes were killed at once.
* `snapshots/n1/` to `snapshots/n5/`: earlier copies from three different times.
* `export.hc`, `export.jsonl` and `facts.json`.

A third one, in `full/`, has the cache of `full.py`, which has evicted keys:

* `n1/` to `n3/`: data directories. All nodes were killed at once.
* `export.hc` and `export.jsonl`.
* `facts.json`: the time, and the expiry of each key that was not evicted, by database.
"""

import argparse
import json
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import tomllib
from contextlib import suppress
from itertools import cycle
from pathlib import Path

import attrs
import msgpack
import redis
import trio

from cluster.launch import NodeProcess, launch_cluster
from tests.process.cluster.test_rolling_upgrade import (
    ROOT,
    at_all_nodes,
    lay_out,
    python_with,
    redis_at,
)
from tests.process.kit.breaking import wait_until
from tests.process.kit.raw import UNHURRIED
from tests.process.programs.test_long_absence import has_void
from tests.released.samples import content, full, ordered

FLUSH_S = 3
PURGE_S = 150
PROBLEM_S = 12
"""Long enough for the nodes to record a dead peer as a problem."""
CHECKPOINT_S = 15
"""Long enough for an ordered database to replace its pages, or all owners to save its log."""


@attrs.frozen
class Release:
    """An unpacked release, and the folder for its sample."""

    version: str
    source: Path
    sample: Path

    @property
    def numbers(self):
        return tuple(map(int, self.version.split(".")))

    def is_at_least(self, *version):
        return self.numbers >= version

    async def run(self, *arguments):
        command = [*python_with(f"{self.source}:{ROOT}"), "-m", *arguments]
        return (await trio.run_process(command, capture_stdout=True)).stdout

    async def write(self, step, *arguments):
        return await self.run("tests.released.samples.writer", step, self.version, *arguments)

    def cluster(self, nodes, *options):
        command = (*python_with(self.source), "-m", "cluster.node")
        options = ("--resp", "127.0.0.1:0", "--virtual-nodes", "256", *options)
        return launch_cluster(nodes, options=options, command=command, ready_timeout_s=120)


async def compact(node, sample, database=content.CACHE):
    """Overwrite keys until all nodes have replaced the segments of their journal, or of a log."""
    series = "journal" if database == content.CACHE else f"ordered-{database}"
    if not (segments := [*sample.glob(f"n?/{series}-??????????")]):
        return  # ordered databases have had logs since 0.11.0
    fillers = ["filler", *(f"filler:{number}" for number in range(19))]
    with redis_at(node, database) as client, trio.fail_after(PURGE_S):
        while any(map(Path.exists, segments)):
            client.mset(dict.fromkeys(fillers, bytes(10_000)))
            await trio.sleep(0.3)
        client.delete(*fillers)


def copy_directory(node, sample, target):
    node.pause()
    shutil.copytree(sample / node.id, target)
    node.resume()


async def write_data(release):
    sample = release.sample
    options = (*UNHURRIED, "--data-dir", f"{sample}/{{node}}", "--sync-interval", "3s")
    options += ("--memory-max", "128MiB", "--tombstone-bytes-max", "64KiB")
    async with release.cluster(3, *options) as cluster:
        first, second, third = cluster.nodes
        facts = json.loads(await release.write("store", first.ws, first.resp))
        await trio.sleep(FLUSH_S)
        copy_directory(third, sample, sample / "n3-outdated")
        await release.write("expire", first.ws)
        purged_at = trio.current_time() + PURGE_S
        await compact(first, sample)
        await compact(first, sample, content.ORDERED)
        await trio.sleep_until(purged_at)
        await third.kill()
        await release.write("change", first.ws)
        await wait_until(has_void, first, "n3", patience_s=PURGE_S)
        with redis_at(first) as client:
            keys = client.keys()
        facts["keys"] = sorted({key.decode(errors="surrogateescape") for key in keys})
        for name in ("export.hc", "export.jsonl"):
            await release.run("cluster", "export", sample / name, "--target", first.ws)
        await trio.sleep(FLUSH_S)
        await second.kill()
        assert await first.terminate() == 0
    (sample / "facts.json").write_text(json.dumps(facts | {"written_at": time.time()}))


def commit(node, database, commands):
    """Execute commands in one transaction."""
    with redis_at(node, database) as client, client.pipeline() as transaction:
        for command in commands:
            words = (str(word).encode(errors="surrogateescape") for word in command[1:])
            transaction.execute_command(command[0], *words)
        transaction.execute()


def store_databases(release, nodes):
    """Replace all keys, each in one commit, so that a repetition changes only the pages."""
    for database, keys in ordered.databases_of(release.numbers).items():
        for node, (key, value) in zip(cycle(nodes), keys.items()):
            commit(node, database, [["DEL", key], *ordered.commands_for(database, key, value)])


async def write_five_nodes(release):
    sample = release.sample
    async with release.cluster(5, *UNHURRIED, "--data-dir", f"{sample}/{{node}}") as cluster:
        first, second, *_ = cluster.nodes
        with redis_at(first, ordered.FLUSHED) as client:
            client.config_set("notify-keyspace-events", ordered.EVENTS)
            client.sadd("flushed", *range(2000))
            client.flushdb()
        for group in ordered.SNAPSHOTS:
            store_databases(release, cluster.nodes)
            if group != ordered.SNAPSHOTS[0]:
                await compact(first, sample, ordered.MAIN)
            await trio.sleep(CHECKPOINT_S)
            if group != ordered.SNAPSHOTS[0]:
                await compact(first, sample)
            for name in group:
                copy_directory(cluster.node(name), sample, sample / "snapshots" / name)
        for name in ("export.hc", "export.jsonl"):
            await release.run("cluster", "export", sample / name, "--target", first.ws)
        with redis_at(second, ordered.QUEUES) as worker:
            assert worker.brpop(["celery", "celery\x06\x163"])
            commit(first, ordered.MAIN, content.up_to(release.numbers, ordered.LAST_WRITES))
            await at_all_nodes(cluster, NodeProcess.kill)
    (sample / "facts.json").write_text(json.dumps({"written_at": time.time()}))


def expiries_at(node):
    found = []
    for database in content.CACHE, full.SESSIONS_DATABASE:
        with redis_at(node, database) as client:
            found.append({key.decode(): client.pexpiretime(key) for key in sorted(client.keys())})
    return found


async def write_full(release):
    sample = release.sample
    disk = "--data-dir", f"{sample}/{{node}}"
    async with release.cluster(3, *UNHURRIED, *disk, *full.OPTIONS) as cluster:
        first = cluster.nodes[0]
        await release.write("fill", first.ws, first.resp)
        expiries = None
        while expiries != (expiries := expiries_at(first)):  # eviction goes on for a while
            for name in ("export.hc", "export.jsonl"):
                (sample / name).unlink(missing_ok=True)
                await release.run("cluster", "export", sample / name, "--target", first.ws)
            await trio.sleep(CHECKPOINT_S)
        await at_all_nodes(cluster, NodeProcess.kill)
    if evicted := {*full.CALLS, *full.COMMANDS, full.LOCK} - expiries[0].keys():
        sys.exit(f"{sorted(evicted)} were evicted, so no sample was saved: run this again")
    facts = {"written_at": time.time(), "expiries": expiries}
    (sample / "facts.json").write_text(json.dumps(facts))


async def write_shared(release):
    directory = release.sample / "shared"
    await release.write("share", directory)
    (directory / "node.log").unlink()  # it names paths


async def write_traces(release):
    (traces := release.sample / "traces").mkdir()
    options = ("--chaos", "--memory-only") if release.is_at_least(0, 11) else ()
    async with release.cluster(2, "--trace", f"{traces}/{{node}}.trace", *options) as cluster:
        first, second = cluster.nodes
        await release.run("cluster", "set", "cart", "milk", "--target", first.ws)
        if release.is_at_least(0, 11):
            commit(first, content.ORDERED, [["RPUSH", "queue", "task"]])
            await release.run(
                "cluster", "fault", "delay", "n1", "n2", "1", "2", "--target", first.ws
            )
        await second.terminate()
        with redis_at(first) as client, suppress(redis.RedisError):
            client.get("refused")
        await trio.sleep(PROBLEM_S)
        await first.terminate()


def pack(sample, archive):
    """Write the archive, without anything that names this machine."""
    host = socket.gethostname()
    folders = tempfile.gettempdir(), ROOT, sys.prefix, Path.home()
    private = [f"{each}/".encode() for each in folders]
    # Random bytes would contain a short name, so look for it as a whole string.
    private.append(host.encode() if len(host) > 4 else msgpack.packb(host))
    paths = sorted(sample.rglob("*"))
    for path in filter(Path.is_file, paths):
        if found := [each for each in private if each in path.read_bytes()]:
            sys.exit(f"{path.relative_to(sample)} contains {found}, so no sample was saved")
    with tarfile.open(archive, "x:xz", format=tarfile.USTAR_FORMAT, preset=9) as packed:
        for path in paths:
            packed.add(path, path.relative_to(sample), recursive=False, filter=anonymous)


def anonymous(member):
    return member.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)


def version_of(commit):
    project = subprocess.check_output(["git", "show", f"{commit}:pyproject.toml"], cwd=ROOT)
    return tomllib.loads(project.decode())["project"]["version"]


def set_version(release):
    """Make the release report its own version, rather than that of the installed checkout."""
    (info := release.source / f"hypercache_cluster-{release.version}.dist-info").mkdir()
    (info / "METADATA").write_text(f"Name: hypercache-cluster\nVersion: {release.version}\n")


async def write_sample(release):
    await write_traces(release)
    await write_shared(release)
    await write_data(release)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commit", help="the commit of the release")
    commit = parser.parse_args().commit
    version = version_of(commit)
    samples, name = Path(__file__).parent, f"{version}-{commit}.tar.xz"
    writers = {
        samples / "full" / name: write_full,
        samples / "five-nodes" / name: write_five_nodes,
        samples / name: write_sample,
    }
    if not (missing := [archive for archive in writers if not archive.exists()]):
        parser.error(f"{name} exists, and samples are never rewritten")
    for archive in missing:
        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            lay_out(folder, commit)
            release = Release(version, folder / "earlier", folder / "sample")
            release.sample.mkdir()
            set_version(release)
            trio.run(writers[archive], release)
            pack(release.sample, archive)


if __name__ == "__main__":
    main()
