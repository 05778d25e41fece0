"""The programs that read the files of docs/deploy accept them. A test needs its program in PATH."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from cluster.launch import launch_cluster
from cluster.launch.certificate import make_certificate
from tests.docs.test_deployment import DEPLOY
from tests.redis.applications.application import wait_for
from tests.redis.applications.balancer import frozen, haproxy, killed, wait_for_nodes
from tests.redis.differential import free_port
from tests.redis.programs.run import process_group
from tests.redis.worst_day.run import Nodes

pytestmark = pytest.mark.nightly

PATIENCE_S = 120


def needs(*programs):
    missing = [each for each in programs if not shutil.which(each)]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}")


def complaints(*command):
    """The errors and warnings of a command."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    return done.stderr + (f"exit code {done.returncode}" if done.returncode else "")


@needs("docker-compose")
def test_compose_accepts_its_file():
    assert complaints("docker-compose", "--file", DEPLOY / "compose.yaml", "config") == ""


@needs("systemd-analyze")
def test_systemd_accepts_the_template(tmp_path):
    text = (DEPLOY / "systemd/hypercache@.service").read_text()
    installed = text.replace("/opt/hypercache/bin", str(Path(sys.executable).parent))
    (tmp_path / "hypercache@.service").write_text(installed)
    assert complaints("systemd-analyze", "verify", tmp_path / "hypercache@01.service") == ""


@needs("etcd", "kube-apiserver", "kubectl", "openssl")
def test_an_api_server_of_kubernetes_accepts_all_objects(tmp_path):
    tls = trio.run(make_certificate, tmp_path)
    store = f"http://127.0.0.1:{free_port()}"
    port = free_port()
    (tmp_path / "tokens").write_text("for-this-test,admin,1,system:masters\n")
    etcd = [
        *("etcd", f"--listen-client-urls={store}", f"--advertise-client-urls={store}"),
        "--listen-peer-urls=http://127.0.0.1:0",
    ]
    server = [
        *("kube-apiserver", f"--etcd-servers={store}", "--token-auth-file=tokens"),
        *("--bind-address=127.0.0.1", f"--secure-port={port}"),
        *("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"),
        *(f"--tls-cert-file={tls.cert}", f"--tls-private-key-file={tls.key}"),
        *(f"--service-account-key-file={tls.cert}", "--service-account-issuer=test"),
        f"--service-account-signing-key-file={tls.key}",
    ]
    kubectl = [
        *("kubectl", f"--kubeconfig={os.devnull}", f"--server=https://127.0.0.1:{port}"),
        *(f"--certificate-authority={tls.ca}", "--token=for-this-test", f"--cache-dir={tmp_path}"),
    ]

    def is_ready():
        return not complaints(*kubectl, "get", "--raw=/readyz")

    with process_group(etcd, tmp_path, None), process_group(server, tmp_path, None):
        wait_for(is_ready, PATIENCE_S, 1)
        for folder in sorted(DEPLOY.glob("kubernetes*")):  # each one updates the one before
            assert complaints(*kubectl, "apply", "--validate=strict", "--kustomize", folder) == ""


def cut_off(nodes):
    return Nodes(nodes, ca="").cut_off()


@needs("haproxy")
@pytest.mark.parametrize("trouble", [killed, frozen, cut_off])
async def test_haproxy_closes_the_connections_of_a_lost_node_and_no_others(trouble, tmp_path):
    def play(nodes):
        with haproxy(nodes, tmp_path) as port, ExitStack() as stack:
            options = {"socket_timeout": PATIENCE_S, "retry": Retry(NoBackoff(), 0)}
            waiting = [redis.Connection("127.0.0.1", port, **options) for _ in nodes]
            for connection in waiting:  # one at each node
                stack.callback(connection.disconnect)
                connection.send_command("BLPOP", "jobs", 0)
            stack.enter_context(trouble(nodes if trouble is cut_off else nodes[0]))
            wait_for_nodes(tmp_path, 2)
            for _ in nodes:
                stack.enter_context(redis.Redis("127.0.0.1", port, **options)).rpush("jobs", "job")
            assert sorted(map(is_served, waiting)) == [False, True, True]

    def is_served(connection):
        try:
            return connection.read_response() == [b"jobs", b"job"]
        except redis.ConnectionError:
            return False

    options = ["--resp-ordered", "127.0.0.1:0", "--resp", "127.0.0.1:0", "--chaos"]
    async with launch_cluster(3, options=options) as cluster:
        await trio.to_thread.run_sync(play, cluster.nodes)
