"""The commands, files and verifier of the pages on access control work with real nodes."""

import http.server
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from base64 import b64encode
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import pytest
import trio

from cluster.client import connect
from cluster.errors import Forbidden, Timeout, Unauthorized
from cluster.gateway.access.identity_rules import parse_rules
from cluster.launch import launch_cluster
from tests.kit.waiting import until
from tests.process.kit.raw import PATIENCE_S, PATIENT, PATIENT_HTTP

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
DOC = "".join((ROOT / "docs" / page).read_text() for page in ("security.md", "reference/access.md"))
BLOCKS = re.findall(r"^```(\w+)\n(.*?)^```$", DOC, re.MULTILINE | re.DOTALL)
PROGRAM = Path(sys.executable).parent / "hypercache"


def block(language, part):
    """Return the only code block of the pages that contains this text."""
    [found] = [body for kind, body in BLOCKS if kind == language and part in body]
    return found


def shell(text, folder, **variables):
    """Run commands as if they were pasted into a shell."""
    done = subprocess.run(
        ["bash", "-euc", text],
        cwd=folder,
        env={**os.environ, "PATH": f"{PROGRAM.parent}:{os.environ['PATH']}", **variables},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@asynccontextmanager
async def cluster_of(folder, nodes=1):
    """Run nodes with the identities of the page."""
    with trio.fail_after(2 * PATIENCE_S):
        options = ["--auth-file", str(folder / "auth.toml"), *PATIENT_HTTP]
        async with launch_cluster(nodes, log_dir=folder, options=options) as cluster:
            yield cluster


def test_the_file_of_the_page_is_one_that_nodes_take():
    rules = parse_rules(block("toml", "[[token]]"), lambda _: "s" * 64)
    [token] = rules.tokens.values()
    assert token.identity.name == "web"
    assert list(rules.certificates) == ["ops.example"]


@pytest.mark.nightly
async def test_the_set_up_of_the_page_works_as_pasted(tmp_path):
    shell(block("sh", "token ops"), tmp_path)
    async with cluster_of(tmp_path) as cluster:
        [node] = cluster.nodes
        use = block("sh", "hypercache set greeting").replace("127.0.0.1:8946", node.http)
        said = await trio.to_thread.run_sync(
            lambda: shell(use, tmp_path, HYPERCACHE_TARGET=node.ws)
        )
        assert said.endswith("hello")
        assert node.id in said
        code = block("python", "cluster.client.blocking").replace("127.0.0.1:7946", node.ws)
        read = f"PYTHONPATH={PATIENT}:{ROOT} {sys.executable} -c '{code}'"
        assert (await trio.to_thread.run_sync(shell, read, tmp_path)).strip() == "hello"

        def run(*arguments, **variables):
            command = [PROGRAM, *arguments, "--target", node.ws]
            environment = {**os.environ, **variables}
            return subprocess.run(command, env=environment, capture_output=True, check=False)

        token = (tmp_path / "web.token").read_text().strip()
        nobody = await trio.to_thread.run_sync(lambda: run("get", "greeting"))
        assert nobody.returncode == 4, "the exit code for 'not allowed'"
        assert b"HYPERCACHE_TOKEN" in nobody.stderr
        known = await trio.to_thread.run_sync(lambda: run("get", "greeting", "--token", token))
        assert known.stdout == b"hello\n"
        forbidden = await trio.to_thread.run_sync(
            lambda: run("drain", node.id, HYPERCACHE_TOKEN=token)
        )
        assert forbidden.returncode == 4, "the exit code for 'not allowed'"
        assert b"admin scope" in forbidden.stderr
    log = node.log_path.read_text()
    assert "audit: refused" in log
    for each in tmp_path.glob("*.token"):
        assert each.read_text().strip() not in log


async def test_files_are_read_again_and_half_a_file_changes_nothing(tmp_path):
    make = "hypercache token {0} --file auth.toml > {0}.token"
    shell(make.format("one"), tmp_path)
    async with cluster_of(tmp_path) as cluster:
        [node] = cluster.nodes
        tokens = {}

        async def gets_in(name):
            tokens[name] = tokens.get(name) or (tmp_path / f"{name}.token").read_text().strip()
            try:
                async with connect(node.ws, token=tokens[name], timeout=PATIENCE_S) as cache:
                    await cache.set("k", 1)
            except Timeout, Unauthorized:  # Timeout: it was cut off while a slow machine wrote
                return False
            return True

        assert await gets_in("one")
        await trio.to_thread.run_sync(shell, make.format("two"), tmp_path)
        with trio.fail_after(PATIENCE_S):
            while not await gets_in("two"):  # noqa: ASYNC110 - another process
                await trio.sleep(0.1)
        path = tmp_path / "auth.toml"
        whole = path.read_text()
        path.write_text(whole[: whole.rindex("sha256") + 12])
        os.kill(node.pid, signal.SIGUSR1)
        await until(
            lambda: "the node continues with what it read before" in node.log_path.read_text()
        )
        assert await gets_in("one")
        assert await gets_in("two")
        path.write_text(whole[: whole.rindex("[[token]]")])
        with trio.fail_after(PATIENCE_S):
            while await gets_in("two"):  # noqa: ASYNC110 - another process
                await trio.sleep(0.1)
        assert await gets_in("one")


@contextmanager
def provider(users, secret):
    """Run an OpenID provider on this machine; `users` maps access tokens to users."""
    shown = "Basic " + b64encode(f"hypercache:{secret}".encode()).decode()

    class Provider(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            assert self.path == "/.well-known/openid-configuration"
            self.reply({"introspection_endpoint": f"{address}/introspect"})

        def do_POST(self):
            assert (self.path, self.headers["Authorization"]) == ("/introspect", shown)
            form = self.rfile.read(int(self.headers["Content-Length"])).decode()
            user = users.get(urllib.parse.parse_qs(form)["token"][0])
            self.reply({"active": user is not None, **(user or {})})

        def reply(self, body):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    address = f"http://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield address
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


async def test_the_verifier_of_the_page_asks_a_provider(tmp_path, monkeypatch):
    package = tmp_path / "my_package"
    package.mkdir()
    (package / "openid.py").symlink_to(ROOT / "docs/examples/plugins/openid.py")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    fields = {"aud": "hypercache", "exp": time.time() + 3600}
    users = {
        "ada-access": {"email": "ada@example.com", "groups": ["ops"], **fields},
        "bob-access": {"email": "bob@example.com", "groups": ["staff"], **fields},
        "eve-access": {"email": "eve@example.com", "groups": [], **fields},
        "web-access": {"email": "ada@example.com", "groups": ["ops"], **fields, "aud": ["web"]},
    }
    secret = tmp_path / "openid.secret"
    secret.write_text("a secret\n")
    with provider(users, "a secret") as issuer:
        entry = block("toml", "[verifier]").replace("https://login.example", issuer)
        entry = entry.replace("/etc/hypercache/openid.secret", str(secret))
        (tmp_path / "peer.secret").write_text("s" * 64)
        (tmp_path / "auth.toml").write_text(f'[peer]\nsecret_file = "peer.secret"\n{entry}')
        async with cluster_of(tmp_path) as cluster:
            [node] = cluster.nodes
            async with connect(node.ws, token="Bearer ada-access", timeout=PATIENCE_S) as cache:
                await cache.set("k", "v")
            async with connect(node.ws, token="Bearer bob-access", timeout=PATIENCE_S) as cache:
                assert await cache.get("k") == "v"
                with pytest.raises(Forbidden, match=r"bob@example\.com"):
                    await cache.set("k", "w")
            for token in ("eve-access", "web-access", "nobody"):
                with pytest.raises(Unauthorized):
                    async with connect(node.ws, token=f"Bearer {token}", timeout=PATIENCE_S):
                        pass

            def status(token):
                headers = {"Authorization": f"Bearer {token}"}
                request = urllib.request.Request(f"http://{node.http}/dist/config", headers=headers)
                try:
                    with urllib.request.urlopen(request, timeout=PATIENCE_S) as reply:
                        return reply.status
                except urllib.error.HTTPError as error:
                    with error:
                        return error.code

            codes = [await trio.to_thread.run_sync(status, each) for each in users]
            assert codes == [200, 403, 401, 401]
            del users["ada-access"]
            assert await trio.to_thread.run_sync(status, "ada-access") == 200, "still remembered"
            os.kill(node.pid, signal.SIGUSR1)
            with trio.fail_after(PATIENCE_S):
                while await trio.to_thread.run_sync(status, "ada-access") != 401:  # noqa: ASYNC110
                    await trio.sleep(0.1)
