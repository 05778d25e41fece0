"""All three clients share a near cache through a real file, with real nodes."""

import shutil
import sys

import pytest
import trio

from cluster.client import Near, connect
from cluster.client.near import shared_file
from tests.client.kit.remote import WORLDS
from tests.process.kit.raw import PATIENCE_S

pytestmark = [pytest.mark.process, pytest.mark.skipif(sys.platform != "linux", reason="Linux only")]


@pytest.mark.parametrize("world", ["trio", *WORLDS])
async def test_a_client_sees_local_and_remote_writes(world, shared_cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(shared_file, "DIRECTORY", tmp_path)
    seeds, key = shared_cluster.addresses, f"shared-{world}"
    near = Near(shared=True, bytes=1 << 20)
    async with (
        connect(*seeds, timeout=PATIENCE_S) as remote,
        connect(*reversed(seeds), timeout=PATIENCE_S, near=near) as local,
        WORLDS.get(world, connect)(*seeds, timeout=PATIENCE_S, near=near) as reader,
    ):
        await local.set(key, 0)
        with trio.fail_after(PATIENCE_S):
            while not reader.statistics().near.hits:
                await trio.sleep(near.age)  # so that only a poll can lead to a hit
                assert await reader.get(key) == 0
        await remote.set(key, 1)
        await trio.sleep(near.age)
        assert await reader.get(key) == 1
        await local.set(key, 2)
        assert await reader.get(key) == 2

        (root,) = tmp_path.iterdir()
        shutil.rmtree(root)
        async with connect(*seeds, timeout=PATIENCE_S, near=near) as newcomer:
            for value, writer in enumerate((newcomer, local), start=3):
                await writer.set(key, value)
                assert await reader.get(key) == await newcomer.get(key) == value
        assert len(list(root.iterdir())) == 1
    assert not list(root.iterdir())


FORKING = """
import gc, os, sys
from pathlib import Path
from cluster.client import Near
from cluster.client.blocking import connect
from cluster.client.near import shared_file

def descriptors():
    return sum(sys.argv[1] in os.path.realpath(each) for each in Path("/proc/self/fd").iterdir())

gc.disable()
shared_file.DIRECTORY = Path(sys.argv[1])
with connect(*sys.argv[2:], timeout=60, near=Near(shared=True, age=600)) as cache:
    cache.set("forking", 1)
    assert descriptors() and cache.get("forking") == 1  # starts a poll
    if not os.fork():
        inherited = descriptors()
        cache.set("forking", 2)
        os._exit(inherited)
    print(os.wait()[1], cache.get("forking"))
print(descriptors())
"""


async def test_a_fork_or_a_closed_client_keeps_no_descriptor(shared_cluster, tmp_path):
    command = [sys.executable, "-c", FORKING, tmp_path, *shared_cluster.addresses]
    done = await trio.run_process(command, capture_stdout=True)
    assert done.stdout.split() == [b"0", b"2", b"0"]
