"""Real nodes beyond loopback. Each test runs itself again in a private network namespace."""

import os
import re
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
import trio
import yaml

from cluster.client import blocking, connect
from cluster.errors import ClusterError, Unauthorized
from cluster.launch import launch_cluster
from cluster.parsing.values import port_of
from tests.docs.test_deployment import DEPLOY, FIELDS, IMAGE, ROOT, pod_of
from tests.hosts.network import UNSHARE, why_unavailable
from tests.kit.certificates import Office
from tests.process.access import test_switching_on as switching
from tests.process.cluster import test_rolling_upgrade as upgrade
from tests.process.cluster.test_rolling_restart import Load
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

HOST = "10.0.0.1"
INSIDE = "IN_PRIVATE_NETWORK"
PROGRAM = Path(sys.executable).with_name("hypercache")


@pytest.fixture
def is_inside(request):
    """Whether the test is in its namespace. If not, it has already passed in one."""
    if INSIDE in os.environ:
        return True
    if reason := why_unavailable():
        pytest.skip(reason)
    script = f'ip link set lo up && ip address add {HOST}/32 dev lo && exec "$@"'
    again = [sys.executable, "-m", "pytest", "-q", "-m", "", request.node.nodeid]
    command = [*UNSHARE, "sh", "-c", script, "sh", *again]
    subprocess.run(command, cwd=ROOT, env=os.environ | {INSIDE: "1"}, check=True)
    return False


@contextmanager
def running(variables, folder):
    """Run one node, and yield the ports of its `listening` line."""
    options = {"env": os.environ | variables, "cwd": folder, "stdout": subprocess.PIPE}
    with subprocess.Popen([PROGRAM, "node"], text=True, **options) as node:
        try:
            ports = re.findall(r"(\S+)=\S+:(\d+)", node.stdout.readline())
            assert node.stdout.readline().startswith("ready")
            yield {name: int(port) for name, port in ports}
        finally:
            node.kill()


def status_of(url, token=None, context=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    )
    try:
        with opener.open(urllib.request.Request(url, headers=headers), timeout=PATIENCE_S) as page:
            return page.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def variables_of(deployment):
    if deployment == "compose":
        given = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]["n1"]
        return IMAGE | {name: str(value) for name, value in given["environment"].items()}
    if deployment == "kubernetes":
        return IMAGE | pod_of("kubernetes/hypercache.yaml", **FIELDS)[2]
    if deployment == "systemd":
        unit = (DEPLOY / "systemd/hypercache@.service").read_text()
        return dict(re.findall(r"(HYPERCACHE_\w+)=(\S+)", re.sub("%[iH]", "01", unit)))
    manual = (ROOT / "docs/operating/containers.md").read_text()
    return IMAGE | dict(re.findall(r"-e (\w+)=(\S+)", manual))


@pytest.mark.parametrize("deployment", ["image", "compose", "kubernetes", "systemd"])
def test_a_supplied_deployment_serves_only_callers_with_a_token(deployment, is_inside, tmp_path):
    if not is_inside:
        return
    variables = variables_of(deployment)
    bind = f"{HOST}:{port_of(variables['HYPERCACHE_BIND'])}"
    variables |= {"HYPERCACHE_ADVERTISE": bind, "HYPERCACHE_SEED": bind}
    variables |= {"HYPERCACHE_BOOTSTRAP_EXPECT": "1", "HYPERCACHE_DATA_DIR": "data"}
    auth_file = Path(variables.pop("HYPERCACHE_AUTH_FILE")).name
    options = {"cwd": tmp_path, "env": os.environ | variables, "text": True, "timeout": PATIENCE_S}

    refused = subprocess.run([PROGRAM, "node"], capture_output=True, check=False, **options)
    assert (refused.returncode, refused.stdout) == (2, "")
    [advised] = re.findall("`hypercache (.*)`", refused.stderr)
    token = subprocess.check_output([PROGRAM, *advised.split()], **options).strip()

    with running(variables | {"HYPERCACHE_AUTH_FILE": auth_file}, tmp_path) as ports:
        with pytest.raises(Unauthorized), blocking.connect(bind, timeout=PATIENCE_S):
            pass
        with blocking.connect(bind, token=token, timeout=PATIENCE_S) as cache:
            cache.set("key", "value")
        http = f"http://{HOST}:{ports.pop('http')}"
        for path in ("/metrics", "/v1/cache/key"):
            assert (status_of(http + path), status_of(http + path, token)) == (401, 200)
        assert status_of(f"{http}/readyz?quorum=1") == 200
        if deployment != "systemd":
            subprocess.run([sys.executable, DEPLOY / "healthcheck.py", "/readyz"], check=True)
        for port in set(ports.values()) - {ports["ws"]}:
            with pytest.raises(redis.AuthenticationError), redis.Redis(HOST, port) as client:
                client.get("key")
            with redis.Redis.from_url(f"redis://default:{token}@{HOST}:{port}") as client:
                assert client.ping()


def test_required_certificates_protect_every_port(is_inside, tmp_path):
    if not is_inside:
        return
    files = Office(tmp_path).files(names=(HOST,))
    given = dict.fromkeys(("BIND", "HTTP", "RESP", "RESP_ORDERED"), f"{HOST}:0")
    given |= {"TLS_CERT": files.cert, "TLS_KEY": files.key, "TLS_CA": files.ca}
    given |= {"TLS_CLIENT_AUTH": "required", "MEMORY_ONLY": "1"}
    stranger, member = (ssl.create_default_context(cafile=files.ca) for _ in range(2))
    member.load_cert_chain(files.cert, files.key)

    def ping(port, context):
        with (
            socket.create_connection((HOST, port), PATIENCE_S) as plain,
            context.wrap_socket(plain, server_hostname=HOST) as link,
        ):
            link.sendall(b"PING\r\n")
            return link.recv(100)

    with running({f"HYPERCACHE_{name}": text for name, text in given.items()}, tmp_path) as ports:
        bind, url = f"{HOST}:{ports.pop('ws')}", f"https://{HOST}:{ports.pop('http')}/metrics"
        with blocking.connect(bind, tls=member, timeout=PATIENCE_S):
            pass
        with pytest.raises(ClusterError), blocking.connect(bind, tls=stranger):
            pass
        assert status_of(url, context=member) == 200
        with pytest.raises((ssl.SSLError, ConnectionError, urllib.error.URLError)):
            status_of(url, context=stranger)
        assert len(ports) == 2
        for port in ports.values():
            assert ping(port, member) == b"+PONG\r\n"
            with pytest.raises((ssl.SSLError, ConnectionError)):
                ping(port, stranger)


def test_an_open_cluster_is_upgraded_and_gets_credentials_without_downtime(is_inside, tmp_path):
    if is_inside:
        trio.run(upgrade_and_protect, tmp_path)


async def upgrade_and_protect(folder):
    upgrade.lay_out(folder, upgrade.LAST_RELEASE)
    (folder / "peer.secret").write_text("s" * 64)
    switching.write_identities(folder, switching.toml_of("required = false"))
    insecure, auth = "HYPERCACHE_INSECURE=1\n", f"HYPERCACHE_AUTH_FILE={folder}/auth.toml\n"

    def configure(variables, source=ROOT):
        def change(node_id):
            (folder / f"{node_id}.env").write_text(variables)
            upgrade.install(source, folder, node_id)

        return change

    async def roll_under(load, first, change, *flags):
        async with trio.open_nursery() as nursery:
            for number in range(first, first + switching.CALLERS):
                nursery.start_soon(load.call, number)
            await switching.roll(cluster, change, (*flags, "--timeout", f"{PATIENCE_S}s"))
            nursery.cancel_scope.cancel()

    for node_id in ("n1", "n2", "n3"):
        configure(insecure, folder / "earlier")(node_id)
    with_variables = ("sh", "-c", 'set -a && . "$0" && exec "$@"', f"{folder}/{{node}}.env")
    command = (*with_variables, *upgrade.python_with(folder / "{node}"), "-m", "cluster.node")
    binds = [(f"{HOST}:{7946 + number}", f"{HOST}:{8946 + number}") for number in range(3)]
    launched = launch_cluster(3, options=UNHURRIED, command=command, binds=binds, log_dir=folder)
    async with switching.with_logs(launched) as cluster:
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            before = Load(cache)
            await roll_under(before, 0, configure(insecure + auth))
        async with connect(*cluster.addresses, token=switching.TOKEN, timeout=PATIENCE_S) as cache:
            after = Load(cache)
            switching.write_identities(folder, '[peer]\nsecret_file = "peer.secret"\n')
            flags = ("--token", switching.TOKEN)
            await roll_under(after, switching.CALLERS, configure(auth), *flags)
            assert min(len(before.written), len(after.written)) > 100
            written = before.written | after.written
            assert await cache.get_many(written) == written
        for address in cluster.addresses:
            with pytest.raises(Unauthorized):
                async with connect(address, timeout=PATIENCE_S):
                    pass
