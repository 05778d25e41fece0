"""Trace files of real nodes, and a request that is followed through all of them."""

import json
import sys

import pytest
import trio

from actors.tracing import TraceReader
from cluster.client import Consistency, connect
from cluster.launch import LaunchError, launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

DELETED = 20
"""Enough keys that one of them is answered quickly, even on a busy machine."""


async def show(*arguments):
    """Return the output lines of `python -m actors`."""
    with trio.fail_after(PATIENCE_S):
        ended = await trio.run_process(
            [sys.executable, "-m", "actors", *map(str, arguments)], capture_stdout=True
        )
    return ended.stdout.decode().splitlines()


async def traced(tmp_path, *options, nodes=3):
    """Run nodes under some load, and return their trace files."""
    options = ("--trace", str(tmp_path / "{node}.trace"), *UNHURRIED, *options)
    async with launch_cluster(nodes, options=options, log_dir=tmp_path) as cluster:
        async with (
            connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
            trio.open_nursery() as nursery,
        ):
            for number in range(50):
                nursery.start_soon(cache.set, f"key-{number}", number)
        async with connect(cluster.nodes[0].ws, timeout=PATIENCE_S) as cache:
            for number in range(DELETED):
                await cache.delete(f"key-{number}", consistency=Consistency.ALL)
    return [tmp_path / f"{node.id}.trace" for node in cluster.nodes]


@pytest.mark.nightly
async def test_one_request_is_one_tree_over_all_nodes(tmp_path):
    files = await traced(tmp_path)
    requests = list(map(json.loads, await show(*files, "--type", "delete", "--json")))
    chains = sorted({each["chain_id"] for each in requests})
    assert len(chains) >= DELETED
    first, *steps, last = await show(*files, "--chain", chains[0], "--tree")
    assert first.startswith(f"chain {chains[0]} at ")
    assert {line.split()[2] for line in steps if " gets " in line} == {"n1", "n2", "n3"}
    assert any("delete: ok after" in line for line in steps)
    assert last.startswith("waited ")


async def test_a_file_is_whole_after_an_ordered_stop(tmp_path):
    for file in await traced(tmp_path, "--trace-sample", "0", nodes=1):
        with TraceReader(file) as reader:
            assert reader.header.node == file.stem
            records = list(reader)
        assert [each for each in records if each.kind == "deliver"] == [], "by the sample"
        assert {each.actor for each in records if each.kind == "start"} == {
            each.actor for each in records if each.kind == "stop"
        }
        # The records of a call that happens to be slow stand later in the file than in time.
        assert max(records, key=lambda each: each.seq).kind == "stop"


async def test_a_file_that_cannot_be_made_is_one_clear_line(tmp_path):
    with pytest.raises(LaunchError) as caught:
        async with launch_cluster(1, options=("--trace", str(tmp_path)), log_dir=tmp_path):
            pass
    assert "exit code 1" in str(caught.value)
    [line] = (tmp_path / "n1.log").read_text().splitlines()
    assert f"--trace: cannot write {tmp_path}: Is a directory" in line
