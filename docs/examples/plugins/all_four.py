"""Three node processes and a client, with all four plug-ins of this folder."""

import contextlib
import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path

import trio
from cbor_values import CborValues
from signed_tokens import SignedTokens
from unix_sockets import UnixSockets

from cluster.client import connect
from cluster.errors import Unauthorized

HERE = Path(__file__).resolve().parent
AUTH = """
[peer]
secret_file = "peer.secret"

[verifier]
class = "signed_tokens:SignedTokens"
options = { key_file = "token.key" }
"""


@contextlib.contextmanager
def node(number: int) -> Iterator[subprocess.Popen[str]]:
    """Run a node that has no TCP port, and is told the address of no other node."""
    command = [sys.executable, "-m", "cluster.node", "--node-id", f"n{number}"]
    command += ["--bind", f"localhost:{number}", "--bootstrap-expect", "3"]
    command += ["--transport", "unix_sockets:UnixSockets,folder=sockets"]
    command += ["--seed-source", "folder_seeds:FolderSeeds,folder=seeds"]
    command += ["--auth-file", "auth.toml", "--codec", "json"]
    command += ["--http", "off", "--log-level", "error"]
    variables = os.environ | {"PYTHONPATH": str(HERE)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=variables) as process:
        try:
            yield process
        finally:
            process.terminate()


async def use_cluster() -> None:
    """Store a value that msgpack cannot encode, and try two bad tokens."""
    tokens = SignedTokens("token.key")
    token = tokens.issue("ada", valid_s=600)
    options = {"transport": UnixSockets("sockets"), "serializer": CborValues(), "timeout": 60}
    async with connect("localhost:1", token=f"Bearer {token}", codec="json", **options) as cache:
        await cache.set("ada:share", Fraction(1, 3))
        print("serialization:", repr(await cache.get("ada:share")))
    bad = {"forged": token.replace("ada", "eve", 1), "expired": tokens.issue("ada", valid_s=-60)}
    for kind, token in bad.items():
        try:
            async with connect("localhost:1", token=f"Bearer {token}", **options):
                sys.exit(f"the {kind} token is accepted")
        except Unauthorized:
            print(f"security: the {kind} token is refused")


def main() -> None:
    """Run the cluster in the working directory."""
    os.umask(0o077)
    Path("auth.toml").write_text(AUTH)
    Path("peer.secret").write_text(secrets.token_hex())
    Path("token.key").write_text(secrets.token_hex())
    with node(1) as n1, node(2) as n2, node(3) as n3:
        for process in (n1, n2, n3):
            if not any(line.startswith("ready") for line in process.stdout):
                sys.exit("a node has not started")
        print("transport:", *sorted(Path("sockets").iterdir()))
        print("membership:", *sorted(Path("seeds").iterdir()))
        trio.run(use_cluster)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        main()
