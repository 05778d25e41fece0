"""A running cluster is switched to TLS and identities, node by node, while clients use it."""

import json
import re
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from cluster.client import connect
from cluster.errors import ClusterError, Unauthorized
from cluster.launch import launch_cluster
from tests.kit.certificates import Office
from tests.process.cluster.test_rolling_restart import Load, drain
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

CALLERS = 4
LOG_LINES = 60
DOC = (Path(__file__).parents[3] / "docs" / "security.md").read_text()
TOKEN = "t" * 40


def toml_of(part):
    """Return the TOML block of the page that contains this text."""
    blocks = re.findall(r"^ *```toml\n(.*?)^ *```$", DOC, re.MULTILINE | re.DOTALL)
    [found] = [block for block in blocks if part in block]
    return found


@pytest.fixture
def files(tmp_path):
    """Prepare the files of an operator: certificates, the secret and the identities."""
    office = Office(tmp_path / "office")
    office.files("node")
    (tmp_path / "peer.secret").write_text("s" * 64)
    return office


def write_identities(folder, more):
    """Write the identity file of all nodes, which they notice by themselves."""
    from cluster.core.identity.proofs import digest_of  # noqa: PLC0415

    token = f'[[token]]\nid = "web"\nsha256 = "{digest_of(TOKEN).hex()}"\n'
    new = folder / "auth.new"
    new.write_text(f'{token}scopes = ["read", "write", "admin"]\n{more}')
    new.rename(folder / "auth.toml")


@asynccontextmanager
async def with_logs(launching):
    """Launch a cluster, and add the logs of its nodes to any failure."""
    async with launching as cluster:
        try:
            yield cluster
        except Exception as error:
            for node in cluster.nodes:
                error.add_note(f"The log of {node.id}:\n{node.log_tail(LOG_LINES)}")
            raise


async def roll(cluster, configure, options=()):
    """Drain one node after the other, and start it with its new options."""
    for node in cluster.nodes:
        ran = await drain(cluster, node, options=options)
        assert (ran.returncode, ran.stdout) == (0, f"{node.id} has stopped\n".encode()), ran.stderr
        with trio.fail_after(PATIENCE_S):
            assert await node.wait() == 0
        configure(node.id)
        # No wait here: the drain of the next node waits until this one is ready.
        await node.start(node.ws, node.http, node.seeds)
    await cluster.nodes[-1].wait_ready()


async def lenient(node, *options):
    """Return what the command reports about the permissive modes of a node."""
    command = [sys.executable, "-m", "cluster", "status", "--json", "--target", node.ws, *options]
    with trio.fail_after(PATIENCE_S):
        ran = await trio.run_process(command, capture_stdout=True)
    return [" ".join(each["lenient"]) for each in json.loads(ran.stdout)["nodes"]]


@pytest.mark.nightly
async def test_no_request_fails_while_a_cluster_gets_tls_and_identities(tmp_path, files):
    """A first rolling restart makes TLS and identities optional, and a second one required."""
    permissive_rules = toml_of("required = false")
    write_identities(tmp_path, permissive_rules)
    encrypted = (
        f'tls_cert = "{files.directory}/node.pem"\ntls_key = "{files.directory}/node.key"\n'
        f'tls_ca = "{files.ca}"\nauth_file = "{tmp_path}/auth.toml"\n'
    )

    def configure(text):
        return lambda node_id: (tmp_path / f"{node_id}.toml").write_text(text)

    for node_id in ("n1", "n2", "n3"):
        configure("")(node_id)
    options = (*UNHURRIED, "--config", f"{tmp_path}/{{node}}.toml")
    access = {"tls": str(files.ca), "token": TOKEN, "timeout": PATIENCE_S}
    access_flags = ("--tls-ca", str(files.ca), "--token", TOKEN)
    async with with_logs(launch_cluster(3, options=options, log_dir=tmp_path / "logs")) as cluster:
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            plain_load = Load(cache)
            async with trio.open_nursery() as nursery:
                for number in range(CALLERS):
                    nursery.start_soon(plain_load.call, number)
                await roll(cluster, configure(encrypted + 'tls_mode = "prefer"\n'))
                nursery.cancel_scope.cancel()
        told = await lenient(cluster.nodes[0], *access_flags)
        assert "in the last few minutes 127.0.0.1 connected without TLS" in told[0], (
            "others restarted after it"
        )
        for said in told:
            assert "connections without TLS are still accepted" in said
            assert "without the secret" in said
            assert "anonymous clients" in said
        async with connect(*cluster.addresses, **access) as cache:
            secure_load = Load(cache, added=plain_load.added)
            async with trio.open_nursery() as nursery:
                for number in range(CALLERS):
                    nursery.start_soon(secure_load.call, CALLERS + number)
                write_identities(tmp_path, '[peer]\nsecret_file = "peer.secret"\n')
                await roll(cluster, configure(encrypted), access_flags)
                nursery.cancel_scope.cancel()
            written = plain_load.written | secure_load.written
            assert len(plain_load.written) > 100
            assert len(secure_load.written) > 100
            assert await cache.get_many(written) == written
            assert (
                secure_load.added <= await cache.get("counter") <= secure_load.added + 2 * CALLERS
            )
        assert await lenient(cluster.nodes[0], *access_flags) == [""] * 3
        for wrong, refusal in (
            ({"token": TOKEN}, ClusterError),
            ({"tls": access["tls"], "timeout": PATIENCE_S}, Unauthorized),
        ):
            with pytest.raises(refusal):
                async with connect(cluster.addresses[0], **wrong):
                    pass
    assert "127.0.0.1 connects without TLS" in cluster.nodes[0].log_path.read_text()
