"""The programs that read the files of docs/deploy accept them. A test needs its program in PATH."""

import json
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE

import pytest
import redis
import trio
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

from cluster.launch import launch_cluster
from cluster.launch.certificate import make_certificate
from tests.docs.test_deployment import DEPLOY
from tests.kit.ports import free_port
from tests.redis.applications.application import wait_for
from tests.redis.applications.balancer import CONFIGURATION, frozen, haproxy, killed, wait_for_nodes
from tests.redis.programs.run import process_group
from tests.redis.worst_day.run import Nodes

pytestmark = pytest.mark.nightly

PATIENCE_S = 120
RESTARTS = 4
HEALTH_CHECKS = 3
BURSTS = 10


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


@needs("kubectl")
def test_a_renamed_instance_refers_to_nothing_of_the_first(tmp_path):
    shutil.copytree(DEPLOY, tmp_path / "deploy", ignore=shutil.ignore_patterns("backups"))
    overlay = "resources: [deploy/kubernetes-secure]\nnamePrefix: jobs-\n"
    (tmp_path / "kustomization.yaml").write_text(overlay)
    text = subprocess.check_output(["kubectl", "kustomize", tmp_path], text=True)
    assert "value: jobs-hypercache\n" in text
    assert not re.findall(r"(?:app:|value:|resourceNames:\s+-) hypercache\n", text)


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


@needs("haproxy")
@pytest.mark.parametrize("variables", [{}, {"FOLLOW_DNS": "1"}])
def test_a_name_depends_on_dns_only_if_haproxy_is_told_to_follow_it(variables, tmp_path):
    """DNS does not know the names of /etc/hosts, so HAProxy would drop their nodes some day."""
    with (
        socket.socket(type=socket.SOCK_DGRAM) as dns,
        socket.create_server(("127.0.0.1", 0)) as node,
    ):
        dns.bind(("127.0.0.1", 0))
        node.settimeout(PATIENCE_S)
        text = re.sub(r"(user|group) haproxy|(?m:^ *server .*)", "", CONFIGURATION.read_text())
        text = text.replace("parse-resolv-conf", f"nameserver own 127.0.0.1:{dns.getsockname()[1]}")
        text += f"    server n1 ipv4@localhost:{node.getsockname()[1]}\n"
        (tmp_path / "haproxy.cfg").write_text(text)
        given = {**os.environ, **variables, "REDIS_BIND": f"127.0.0.1:{free_port()}"}
        with process_group(["haproxy", "-db", "-f", "haproxy.cfg"], tmp_path, given):
            for _ in range(HEALTH_CHECKS):
                node.accept()[0].close()
        has_asked, _, _ = select.select([dns], [], [], 0)
        assert bool(has_asked) == bool(variables)


async def beside_three_nodes(play, *options):
    """Call a function in a thread, with the processes of a cluster."""
    async with launch_cluster(3, options=["--resp-ordered", "127.0.0.1:0", *options]) as cluster:
        await trio.to_thread.run_sync(play, cluster.nodes)


def node_of(client):
    return client.info("server")["hypercache_node"]


def databases_led_by(node):
    with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=PATIENCE_S) as page:
        [count] = re.findall(rb"(?m)^hypercache_dist_ordered_led (\S+)", page.read())
    return float(count)


def cut_off(node, nodes):
    """Return a context in which this node is cut off from the others."""

    def by_clients():
        return sorted(nodes, key=lambda each: each is node)

    servers = Nodes(nodes, ca="")
    servers.by_clients = by_clients
    return servers.cut_off()


@needs("haproxy")
@pytest.mark.parametrize("trouble", [killed, frozen, cut_off])
async def test_all_connections_meet_at_one_node_after_a_failover_and_a_return(trouble, tmp_path):
    def play(nodes):
        with haproxy(nodes, tmp_path) as port, ExitStack() as stack:
            options = {"socket_timeout": PATIENCE_S, "retry": Retry(NoBackoff(), 0)}

            def workers():
                clients = [redis.Redis("127.0.0.1", port, **options) for _ in range(3)]
                for client in clients:
                    stack.enter_context(client).client_setname("worker")
                return clients

            before = workers()
            assert {*map(node_of, before)} == {"n1"}
            before[0].incr("count")
            waiting = redis.Connection("127.0.0.1", port, **options)
            stack.callback(waiting.disconnect)
            waiting.send_command("BLPOP", "jobs", 0)
            with cut_off(nodes[0], nodes) if trouble is cut_off else trouble(nodes[0]):
                wait_for_nodes(tmp_path, 2)
                with pytest.raises(redis.ConnectionError):
                    waiting.read_response()
                during = workers()
            wait_for_nodes(tmp_path, 3)
            after = workers()
            assert {*map(node_of, during + after)} == {"n2"}
            assert [each["name"] for each in after[0].client_list()] == ["worker"] * 6
            assert after[0].incr("count") == 2
            wait_for(lambda: after[0].incr("count") and databases_led_by(nodes[1]) == 1)

    await beside_three_nodes(play, "--chaos")


@needs("haproxy")
async def test_connections_that_open_at_once_stay_away_from_a_node_that_is_back(tmp_path):
    def node_at(link):
        link.sendall(b"INFO server\r\n")
        with link.makefile("rb") as lines:
            return next(each.strip() for each in lines if each.startswith(b"hypercache_node:"))

    def play(nodes):
        with haproxy(nodes, tmp_path) as port, ExitStack() as stack:

            def connect():
                link = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
                return stack.enter_context(link)

            with killed(nodes[0]):
                wait_for_nodes(tmp_path, 2)
                seen = {node_at(connect())}
            wait_for_nodes(tmp_path, 3)
            for _ in range(BURSTS):
                links = [connect() for _ in range(8)]
                seen.update(map(node_at, links))
            assert seen == {b"hypercache_node:n2"}

    await beside_three_nodes(play)


@needs("haproxy")
async def test_a_connection_from_before_a_reload_does_not_wait_at_a_frozen_node(tmp_path):
    def has_reloaded(master):
        if "stopped (cumulated conns" in (tmp_path / "output").read_text():
            return True
        # HAProxy ignores this signal while its master process is still starting.
        os.kill(master, signal.SIGUSR2)
        return False

    def play(nodes):
        text = CONFIGURATION.read_text().replace(
            "global\n", "global\n    master-worker\n    pidfile pid\n", 1
        )
        with haproxy(nodes, tmp_path, text=text) as port, ExitStack() as stack:
            waiting = redis.Connection("127.0.0.1", port, socket_timeout=PATIENCE_S)
            stack.callback(waiting.disconnect)
            waiting.send_command("BLPOP", "jobs", 0)
            master = int((tmp_path / "pid").read_text())
            wait_for(lambda: has_reloaded(master), pause_s=1)
            with frozen(nodes[0]), pytest.raises(redis.ConnectionError):
                waiting.read_response()

    await beside_three_nodes(play)


@needs("haproxy", "node", "npm")
async def test_ioredis_counts_exactly_and_without_an_error_through_planned_restarts(tmp_path):
    install = ["npm", "install", "--loglevel", "error", "--ignore-scripts", "--prefix", tmp_path]
    assert complaints(*install, "ioredis") == ""
    program = shutil.copy(Path(__file__).with_name("count_with_ioredis.js"), tmp_path)

    def play(nodes):
        again = Retry(ConstantBackoff(0.1), 10)
        with (
            haproxy(nodes, tmp_path) as port,
            redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE_S, retry=again) as client,
            subprocess.Popen(["node", program, str(port)], stdin=PIPE, stdout=PIPE) as counting,
        ):

            def wait_for_progress():
                count = int(client.get("count") or 0)
                wait_for(lambda: int(client.get("count") or 0) > count + 200)

            for _ in range(RESTARTS):
                wait_for_progress()
                node = {each.id: each for each in nodes}[node_of(client)]
                assert trio.from_thread.run(node.terminate) == 0
                wait_for_nodes(tmp_path, 2)
                trio.from_thread.run(node.restart)
                wait_for_nodes(tmp_path, 3)
            wait_for_progress()
            seen = json.loads(counting.communicate(timeout=PATIENCE_S)[0])
            count = int(client.get("count"))
            assert seen == {"answered": count, "errors": [], "connections": RESTARTS + 1}

    await beside_three_nodes(play, "--data-dir", str(tmp_path / "{node}"))
