"""Identities and TLS together, with a real node: a certificate replaces the token."""

import json
import ssl
import urllib.error
import urllib.request

import pytest
import trio

from cluster.client import connect
from cluster.errors import Forbidden, Unauthorized
from cluster.launch import launch_cluster
from tests.kit.certificates import LOCAL, Office
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

FILE = """
[[identity]]
certificate_name = "ops.example"
scopes = ["read", "admin"]

[peer]
secret_file = "peer.secret"
"""


def context(office, *names):
    """Return the TLS context of a client whose certificate has these names; none: no
    certificate.
    """
    made = ssl.create_default_context(cafile=office.ca)
    if names:
        files = office.files(names[0], names)
        made.load_cert_chain(files.cert, files.key)
    return made


async def test_a_name_in_a_certificate_says_who_it_is(tmp_path):
    office = Office(tmp_path / "office")
    node = office.files("node", LOCAL)
    (tmp_path / "auth.toml").write_text(FILE)
    (tmp_path / "peer.secret").write_text("s" * 64)
    options = (
        *("--tls-cert", node.cert, "--tls-key", node.key, "--tls-ca", str(office.ca)),
        *("--tls-client-auth", "optional", "--auth-file", str(tmp_path / "auth.toml")),
        *UNHURRIED,
    )
    ops, other, nobody = (context(office, *each) for each in (["ops.example"], ["x.example"], []))
    with trio.fail_after(2 * PATIENCE_S):
        async with launch_cluster(2, options=options, log_dir=tmp_path / "logs") as cluster:
            address = cluster.nodes[0].ws
            async with connect(address, tls=ops, timeout=PATIENCE_S) as cache:
                assert await cache.get("k") is None
                assert (await cache.control("config"))["node_id"]
                with pytest.raises(Forbidden, match="write scope"):
                    await cache.set("k", 1)
            for tls, said in (
                (other, "names in this client certificate"),
                (nobody, "provide a token"),
            ):
                with pytest.raises(Unauthorized, match=said):
                    async with connect(address, tls=tls, timeout=PATIENCE_S):
                        pass

            def status(tls):
                url = f"https://{cluster.nodes[0].http}/dist/config"
                try:
                    with urllib.request.urlopen(url, timeout=PATIENCE_S, context=tls) as reply:
                        return reply.status, json.load(reply)["node_id"]
                except urllib.error.HTTPError as error:
                    with error:
                        return error.code, json.load(error)["error"]

            assert await trio.to_thread.run_sync(status, ops) == (200, cluster.nodes[0].id)
            for tls in (other, nobody):
                assert await trio.to_thread.run_sync(status, tls) == (401, "Unauthorized")
