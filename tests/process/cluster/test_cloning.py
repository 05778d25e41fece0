"""The manual's commands for cloning, with real nodes beside their running original."""

import re
import shlex
import socket
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
import redis
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

PAGE = (Path(__file__).parents[3] / "docs" / "operating" / "backups.md").read_text()
_, SECTION = PAGE.split("\n## Clone a cluster\n")
COPY, START, CHECK = re.findall(r"```sh\n(.*?)```", SECTION, re.DOTALL)
OPTIONS = (*UNHURRIED, "--resp", "127.0.0.1:0", "--resp-spread")


def free_addresses(count):
    with ExitStack() as stack:
        held = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in held]


def command(text, number, folder, addresses=()):
    """Return a command of the page for a node, with the folders and addresses of the test."""
    text = text.replace("\\\n", "").replace("n1", f"n{number}")
    text = text.replace("--bind 10.1.0.1", f"--bind 10.1.0.{number}")
    text = re.sub(r"10\.1\.0\.(\d):7946", lambda found: addresses[int(found[1]) - 1], text)
    text = text.replace(" --auth-file auth.toml", "")  # the test's nodes listen on loopback
    text = text.replace("/var/lib/hypercache", f"{folder}/n{number}")
    program, *words = shlex.split(text.replace("/mnt/staging/", f"{folder}/copy-of-"))
    return [Path(sys.executable).with_name(program) if program == "hypercache" else program, *words]


async def resp_once_ready(process):
    """Wait until a node prints that it is ready; return the address of its Redis port."""
    printed = b""
    while b"\nready" not in printed:
        more = await process.stdout.receive_some()
        assert more, "the node has ended"
        printed += more
    return re.search(r"resp=(\S+)", printed.decode())[1]


async def test_a_clone_has_the_keys_and_leaves_the_original_alone(tmp_path):
    values = {f"key-{number}": number for number in range(50)}
    options = (*OPTIONS, "--data-dir", str(tmp_path / "{node}"))
    async with launch_cluster(3, options=options, log_dir=tmp_path / "logs") as original:
        async with connect(*original.addresses, timeout=PATIENCE_S) as cache:
            await cache.set_many(values, consistency="ALL")
        for node in original.nodes:
            assert await node.terminate() == 0
        async with trio.open_nursery() as nursery:
            for number, node in enumerate(original.nodes, 1):
                await trio.run_process(command(COPY, number, tmp_path))
                nursery.start_soon(node.restart, PATIENCE_S)

        addresses = free_addresses(3)
        run = partial(trio.run_process, stdout=subprocess.PIPE)
        with trio.fail_after(3 * PATIENCE_S):
            async with trio.open_nursery() as nursery:
                lines = [command(START, number, tmp_path, addresses) for number in (1, 2, 3)]
                nodes = [await nursery.start(run, [*e, *OPTIONS, "--http", "off"]) for e in lines]
                ports = [await resp_once_ready(each) for each in nodes]
                async with connect(addresses[0], timeout=PATIENCE_S) as cache:
                    assert await cache.get_many(values) == values
                    await cache.delete_many(values)
                check = [*command(CHECK, 1, tmp_path, addresses), "--timeout", f"{PATIENCE_S}s"]
                status = await trio.run_process(check, capture_stdout=True, check=False)
                assert set(re.findall(r"127\.0\.0\.1:\d+", status.stdout.decode())) == {*addresses}
                with redis.Redis.from_url(f"redis://{ports[0]}") as sentinel:
                    master = sentinel.execute_command("SENTINEL MASTER", "mymaster")
                assert f"{master['ip']}:{master['port']}" in ports
                nursery.cancel_scope.cancel()

        async with connect(*original.addresses, timeout=PATIENCE_S) as cache:
            assert await cache.get_many(values) == values
