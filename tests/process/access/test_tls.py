"""Real nodes over TLS: accepted programs, and certificates that change under load."""

import re
import signal
import ssl
import sys
from functools import partial

import pytest
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.client.kit.remote import WORLDS
from tests.kit.certificates import Office
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

CALLERS = 8
PAUSE_S = 0.01


def options_of(directory):
    """Return the options of nodes that have certificate files of their own."""
    return (
        *("--tls-cert", f"{directory}/{{node}}.pem", "--tls-key", f"{directory}/{{node}}.key"),
        *("--tls-ca", f"{directory}/{{node}}-ca.pem", "--tls-client-auth", "required"),
        *("--compression", "zstd"),
        *UNHURRIED,
    )


def issue(office, directory, node, *trusted):
    """Create the files of a node: a certificate of this authority, and the authorities that it
    trusts.
    """
    files = office.files(node)
    for name in (f"{node}.pem", f"{node}.key"):
        new = directory / f"{name}.new"
        new.write_bytes((office.directory / name).read_bytes())
        new.rename(directory / name)
    trust(directory, node, *trusted)
    return files


def trust(directory, node, *offices):
    whole = b"".join(office.ca.read_bytes() for office in offices)
    (directory / f"{node}-ca.pem").write_bytes(whole)


def context_of(directory):
    """Return the TLS context of a client, which has the same kinds of files as a node."""
    context = ssl.create_default_context(cafile=directory / "client-ca.pem")
    context.load_cert_chain(directory / "client.pem", directory / "client.key")
    return context


async def run(*command, **options):
    done = await trio.run_process(
        command, capture_stdout=True, capture_stderr=True, check=False, **options
    )
    return done.returncode, done.stdout.decode(), done.stderr.decode()


@pytest.mark.nightly
async def test_certificates_and_authority_change_while_clients_are_at_work(tmp_path):
    """First both authorities, then new certificates, then the new authority alone."""
    old, new = Office(tmp_path / "old"), Office(tmp_path / "new")
    directory = tmp_path / "files"
    directory.mkdir()
    names = ("n1", "n2", "n3", "client")
    for name in names:
        issue(old, directory, name, old)
    steps = (
        lambda name: trust(directory, name, old, new),
        lambda name: issue(new, directory, name, old, new),
        lambda name: trust(directory, name, new),
    )
    enter = partial(connect, timeout=PATIENCE_S)
    async with launch_cluster(3, options=options_of(directory), log_dir=tmp_path / "logs") as nodes:
        await every_program_comes_in(nodes, directory)
        await every_client_comes_in(nodes, directory)
        async with (
            enter(*nodes.addresses, tls=context_of(directory)) as cache,
            trio.open_nursery() as nursery,
        ):
            for number in range(CALLERS):
                nursery.start_soon(call, cache, number)
            for step in steps:
                for name in names:
                    step(name)
                    if name != "client":
                        await reload(nodes.node(name))
                for address in nodes.addresses:
                    async with enter(address, tls=context_of(directory)) as newcomer:
                        await newcomer.set("new", address)
            nursery.cancel_scope.cancel()
        await nodes.node("n3").restart()  # whose connections to the others are new
        async with enter(nodes.node("n3").ws, tls=context_of(directory)) as cache:
            assert await cache.get("0") is not None


async def every_client_comes_in(nodes, directory):
    text = "text " * 20_000  # large enough to be compressed
    for kind, world in WORLDS.items():
        tls = context_of(directory)
        async with world(*nodes.addresses, tls=tls, timeout=PATIENCE_S) as cache:
            await cache.set(kind, text)
            assert await cache.get(kind) == text


async def call(cache, number):
    """Write and read in a loop; any error ends the test."""
    turn = 0
    while True:
        turn += 1
        await cache.set(f"{number}", turn)
        assert await cache.get(f"{number}") == turn
        await trio.sleep(PAUSE_S)


async def reload(node):
    """Make a node read its files again, by a signal."""
    before = node.log_path.read_text().count("reloaded")
    node._process.send_signal(signal.SIGHUP)
    await said(node, "reloaded", before + 1)


async def said(node, words, times=1):
    """Wait until these words are in a node's log."""
    with trio.fail_after(PATIENCE_S):
        while node.log_path.read_text().count(words) < times:  # noqa: ASYNC110 - of a process
            await trio.sleep(0.02)


async def every_program_comes_in(nodes, directory):
    """Check that openssl, curl over HTTP/2 and 1.1, and `hypercache get` connect by TLS."""
    node = nodes.nodes[0]
    files = {"ca": directory / "client-ca.pem", "cert": directory / "client.pem"}
    key = directory / "client.key"
    code, out, error = await run(
        "openssl", "s_client", "-connect", node.ws, "-CAfile", str(files["ca"]),
        "-cert", str(files["cert"]), "-key", str(key), "-verify_return_error", "-brief",
        stdin=b"",
    )  # fmt: skip
    assert (code, "Verification: OK" in out + error) == (0, True), error
    assert re.search(r"Protocol version: TLSv1\.[23]", out + error)

    curl = partial(
        run, "curl", "-sS", "--cacert", str(files["ca"]), "--cert", str(files["cert"]),
        "--key", str(key), "-w", " %{http_version}",
    )  # fmt: skip
    address = f"https://{node.http}/v1/cache/by-http"
    assert await curl("-X", "PUT", "--data", "hello", address) == (0, " 2", "")
    assert await curl("--http1.1", address) == (0, "hello 1.1", "")
    code, out, _ = await run("curl", "-sS", "--cacert", str(files["ca"]), address)
    assert (code != 0, out) == (True, "")  # it has shown no certificate
    await said(node, "it sent no client certificate, and one is required")

    tls = ("--tls-ca", files["ca"], "--tls-cert", files["cert"], "--tls-key", key)
    command = (sys.executable, "-m", "cluster", "get", "--target", node.ws, *map(str, tls))
    assert await run(*command, "by-http") == (0, "hello", "")
