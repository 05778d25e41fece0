"""The files under docs/deploy, and the service of the manual: nodes accept what these give them."""

import base64
import http.client
import inspect
import json
import os
import re
import runpy
import signal
import ssl
import subprocess
import sys
import time
import tomllib
import urllib.error
import urllib.request
from pathlib import Path
from unittest.mock import patch

import pytest
import yaml

from actors import ActorSystem
from cluster.assembly import node
from cluster.cli.main import parse_line
from cluster.config import load, refuse_unknown_variables
from cluster.core.storage.memory.limit import HARD_PERMILLE
from cluster.core.storage.memory.sizing import OWN_BYTES, left_for_clients, planned_bytes
from cluster.core.types import PERMILLE
from cluster.management.http.actor import HEALTH_CHECKS
from cluster.parsing.values import duration_s, host_of, port_of
from cluster.redis.core.ordered.budget import COPIES, transaction_bytes_max

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "docs/deploy"
DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
IMAGE = dict(re.findall(r"(HYPERCACHE_\w+)=(\S+)", DOCKERFILE))
LONGEST_STOP_S = (
    node.REDIS_TIMEOUT_S
    + 3 * node.DRAIN_TIMEOUT_S
    + node.DISCONNECT_TIMEOUT_S
    + node.HINTS_TIMEOUT_S
    + node.RING_TIMEOUT_S
    + node.LEAVE_TIMEOUT_S
    + inspect.signature(ActorSystem).parameters["stop_timeout_s"].default
)
"""The steps of `Node.stop`, and the stop of all actors, in which the journal saves the rest."""
MARGIN_BYTES = 300 << 20
"""What the manual advises for a container beyond the planned memory."""


def test_the_image_has_all_packages_and_asks_for_the_health_of_its_node():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    assert re.findall(r"^COPY (\w+) \1$", DOCKERFILE, re.MULTILINE) == packages
    [extras] = re.findall(r"ARG EXTRAS=(\S+)", DOCKERFILE)
    assert set(extras.split(",")) <= set(project["project"]["optional-dependencies"])

    config = load([], IMAGE | {"HYPERCACHE_ADVERTISE": "127.0.0.1:7946"})
    assert config.resp_redeliver == "all"
    assert re.findall(r"^VOLUME (\S+)$", DOCKERFILE, re.MULTILINE) == [config.data_dir]
    ports = [port_of(config.bind), port_of(config.http)]
    assert re.findall(r"^EXPOSE (\d+) (\d+)$", DOCKERFILE, re.MULTILINE) == [tuple(map(str, ports))]
    assert f"127.0.0.1:{ports[1]}" in (DEPLOY / "healthcheck.py").read_text()
    assert 'healthcheck.py", "/healthz"]' in DOCKERFILE


@pytest.fixture
def dialled(monkeypatch):
    """Names a proxy for all requests. Returns the addresses that are dialled, which all refuse."""
    addresses = []

    def refuse(connection):
        addresses.append((type(connection).__name__, connection.host, connection.port))
        raise ConnectionRefusedError

    monkeypatch.setattr(http.client.HTTPConnection, "connect", refuse)
    monkeypatch.setattr(urllib.request, "_opener", None)  # it remembers the variables
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:3128")
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", "127.0.0.0/8")
    return addresses


@pytest.mark.parametrize(
    ("variables", "kind"),
    [({}, "HTTPConnection"), ({"HYPERCACHE_TLS_CERT": "node.pem"}, "HTTPSConnection")],
)
def test_a_health_check_asks_its_node_and_no_proxy(variables, kind, dialled):
    check = runpy.run_path(str(DEPLOY / "healthcheck.py"))["check"]
    with patch.dict(os.environ, variables), pytest.raises(SystemExit, match="/healthz"):
        check("/healthz")
    assert dialled == [(kind, "127.0.0.1", 8946)]


def test_haproxy_remembers_its_node_while_all_connections_open_at_once():
    text = (DEPLOY / "haproxy/haproxy.cfg").read_text()
    [connections] = re.findall(r"(?m)^ +maxconn (\d+)", text)
    [size_k] = re.findall(r"(?m)^ +stick-table .* size (\d+)k$", text)
    assert int(size_k) * 1024 > int(connections)


def check_for_applications(config, limit_mib):
    """Check that a node is set up for Redis applications, and fits a container of this size."""
    assert config.resp_ordered
    assert config.resp_redeliver == "all"
    assert {host_of(each) for each in config.ports.values()} == {"::"}, "for IPv4 and IPv6"
    assert config.auth_file
    assert not config.insecure
    assert config.value_max_bytes == 16 << 20
    assert config.memory_max_bytes
    planned = planned_bytes(config.memory_max_bytes)
    assert planned + MARGIN_BYTES <= limit_mib << 20
    assert not config.client_memory_max_bytes, "a fixed budget would not shrink as records grow"
    records_bytes = config.memory_max_bytes * HARD_PERMILLE // PERMILLE
    budget_bytes = left_for_clients(planned, records_bytes)
    largest_bytes = transaction_bytes_max(budget_bytes, config.value_max_bytes)
    assert OWN_BYTES + records_bytes + COPIES * largest_bytes <= planned


def test_the_services_of_compose_are_one_cluster_with_a_volume_each():
    compose = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
    configs = {}
    for name in ("n1", "n2", "n3"):
        service = compose["services"][name]
        given = {option: str(value) for option, value in service["environment"].items()}
        config = configs[name] = load([], IMAGE | given)
        assert config.node_id == name
        check_for_applications(config, int(service["mem_limit"].removesuffix("m")))
        assert duration_s(service["stop_grace_period"]) > LONGEST_STOP_S
        assert config.advertise in config.seeds
        identities = f"auth:{Path(config.auth_file).parent}:ro"
        assert service["volumes"] == [f"{name}:{config.data_dir}", identities]
        server = f"server {name} {name}:{port_of(config.resp_ordered)} port {port_of(config.http)}"
        assert server in (DEPLOY / "haproxy/haproxy.cfg").read_text()
        assert config.http == IMAGE["HYPERCACHE_HTTP"]
        assert service["healthcheck"]["test"][-1] in HEALTH_CHECKS
    assert "FOLLOW_DNS" in compose["services"]["redis"]["environment"]
    assert sum("build" in service for service in compose["services"].values()) == 1
    assert set(compose["volumes"]) == {*configs, "auth"}
    assert set(compose["services"]) == {
        *configs,
        "identities",
        "redis",
        "backup",
        "backup-directory",
    }
    assert "depends_on" not in compose["services"]["redis"], "two nodes are enough"
    assert all(each["logging"]["options"]["max-size"] for each in compose["services"].values())
    assert {config.founding.founders for config in configs.values()} == {len(configs)}
    assert {len(config.seeds) for config in configs.values()} == {len(configs)}


def pod_of(folder, **fields):
    """Return the spec of the StatefulSet in a file, its container, and the variables of that.

    They are set as by Kubernetes: each may use those above it, or one of the pod's `fields`.
    """
    return pod_in(yaml.safe_load_all((DEPLOY / folder).read_text()), **fields)


def pod_in(objects, **fields):
    given = {}
    [stateful_set] = [each for each in objects if each["kind"] == "StatefulSet"]
    [container] = stateful_set["spec"]["template"]["spec"]["containers"]
    for each in container["env"]:
        if "value" in each:
            given[each["name"]] = re.sub(
                r"\$\((\w+)\)", lambda match: given[match[1]], each["value"]
            )
        elif "fieldRef" in each["valueFrom"]:
            given[each["name"]] = fields.get(each["valueFrom"]["fieldRef"]["fieldPath"], "")
    return stateful_set["spec"], container, given


def started_with(given):
    """The options of the node that the script of a pod starts, given the pod's variables."""
    script = runpy.run_path(str(DEPLOY / "kubernetes/pod.py"))["main"].__globals__
    script["find_replicas"] = lambda _: None
    with (
        patch.dict(os.environ, given, clear=True),
        patch.object(sys, "argv", ["pod.py", "start"]),
        patch.object(os, "execvp", side_effect=SystemExit),
    ):
        with pytest.raises(SystemExit):
            script["main"]()
        return load([], os.environ)


def limit_mib_of(container):
    return int(container["resources"]["limits"]["memory"].removesuffix("Mi"))


FIELDS = {
    "status.podIP": "10.244.1.7",
    "metadata.name": "hypercache-1",
    "metadata.namespace": "shop",
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pod_ip", "address"), [("10.244.1.7", "10.244.1.7:7946"), ("fd00::7", "[fd00::7]:7946")]
)
def test_a_pod_of_kubernetes_is_a_node_that_finds_the_others(pod_ip, address):
    fields = FIELDS | {"status.podIP": pod_ip}
    spec, container, given = pod_of("kubernetes/hypercache.yaml", **fields)
    config = started_with(given)
    assert (config.cluster_name, config.node_id) == ("shop", "hypercache-1")
    assert config.advertise == address
    assert (config.seeds, config.founding.founders, config.join) == (
        (f"{spec['serviceName']}:7946",),
        spec["replicas"],
        True,
    )
    ports = {each["name"]: each["containerPort"] for each in container["ports"]}
    assert ports == {"cache": port_of(config.bind), "http": port_of(config.http)}
    assert container["readinessProbe"]["httpGet"] == {"path": "/readyz", "port": "http"}
    spread = spec["template"]["spec"]["topologySpreadConstraints"]
    assert {each["nodeTaintsPolicy"] for each in spread} == {"Honor"}
    assert "livenessProbe" not in container
    [claim] = spec["volumeClaimTemplates"]
    mounts = {each["name"]: each["mountPath"] for each in container["volumeMounts"]}
    assert config.data_dir == mounts[claim["metadata"]["name"]]
    [secret] = [each for each in spec["template"]["spec"]["volumes"] if "secret" in each]
    assert (config.auth_file, config.insecure) == (f"{mounts[secret['name']]}/auth.toml", False)
    assert not secret["secret"]["defaultMode"] & 0o007


@pytest.mark.slow
def test_the_service_for_redis_leads_to_the_ordered_port_of_ready_pods():
    spec, container, given = pod_of("kubernetes-redis/patch.yaml", **FIELDS)
    service = yaml.safe_load((DEPLOY / "kubernetes-redis/service.yaml").read_text())
    link = service["metadata"]["name"].upper().replace("-", "_") + "_SERVICE_HOST"
    config = started_with(given | {link: "10.96.0.7"})
    check_for_applications(config, limit_mib_of(container))
    assert service["spec"].keys() == {"selector", "ports"}
    assert service["spec"]["selector"] == spec["selector"]["matchLabels"]
    [port] = service["spec"]["ports"]
    opened = {"name": port["targetPort"], "containerPort": port_of(config.resp_ordered)}
    assert opened in container["ports"]


@pytest.mark.slow
def test_secure_pods_know_each_other_by_names_of_their_certificate():
    """The service name stands for several addresses, and is not in the certificate."""
    _, container, given = pod_of("kubernetes-secure/patch.yaml", **FIELDS)
    config = started_with(given)
    check_for_applications(config, limit_mib_of(container))
    names = [f"hypercache-{number}.hypercache.shop.svc:7946" for number in range(3)]
    assert config.advertise == given["HYPERCACHE_TARGET"] == names[1]
    assert list(config.seeds) == names
    mounts = {each["mountPath"] for each in container["volumeMounts"]}
    files = (config.tls_cert, config.tls_key, config.tls_ca, config.auth_file)
    assert {str(Path(each).parent) for each in files} <= mounts


@pytest.fixture
def pod_script(monkeypatch):
    """Sets names in the script of the pod, and returns them all."""
    names = runpy.run_path(str(DEPLOY / "kubernetes/pod.py"))["main"].__globals__

    def change(**changes):
        for name, value in changes.items():
            monkeypatch.setitem(names, name, value)
        return names

    return change


@pytest.mark.slow
def test_no_two_instances_have_the_same_cluster_name():
    given = pod_of("kubernetes/hypercache.yaml", **FIELDS)[2]
    names = [
        started_with(given | {"HYPERCACHE_NODE_ID": pod, "POD_NAMESPACE": namespace}).cluster_name
        for namespace in ("shop", "s" * 63)
        for pod in ("hypercache-0", "jobs-hypercache-0", "mail-hypercache-0")
    ]
    assert names[:2] == ["shop", "shop.jobs-hypercache"], "data directories contain these"
    assert len(set(names)) == len(names)


FAKE_COMMAND = """#!/bin/sh
if [ "$1" = ring ]; then
  test -e left && echo '{"change": null, "nodes": []}' && exit
  echo '{"change": null, "nodes": [{"id": "hypercache-3"}]}' && exit
fi
echo "$@" >>commands
test -e hangs && exec sleep 60
test -e "refuses-$1" && echo not allowed >&2 && exit 4
test "$1" != plan || touch left
"""


@pytest.fixture
def hook(pod_script, monkeypatch, tmp_path):
    """Runs the hook of a pod with a fake command, and returns the commands that it ran."""

    def run(pod, grace_s=3600, **changes):
        monkeypatch.setenv("HYPERCACHE_NODE_ID", pod)
        monkeypatch.setenv("POD_GRACE_SECONDS", str(grace_s))
        pod_script(LOOK_AGAIN_S=0.01, **changes)["main"]()
        return (tmp_path / "commands").read_text().splitlines()

    (tmp_path / "hypercache").write_text(FAKE_COMMAND)
    (tmp_path / "hypercache").chmod(0o755)
    (tmp_path / "commands").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(sys, "argv", ["pod.py", "stop"])
    return run


LEAVE = "plan leave hypercache-3 --commit --wait"
DRAIN = "drain hypercache-3 --timeout 1m"


@pytest.mark.parametrize(
    ("pod", "replicas", "commands"),
    [
        ("hypercache-3", 4, [DRAIN]),
        ("hypercache-2", None, ["drain hypercache-2 --timeout 1m"]),
        ("hypercache-3", 3, [LEAVE, DRAIN]),
        ("hypercache-0", 0, []),
    ],
)
def test_a_pod_leaves_the_ring_only_if_it_does_not_come_back(pod, replicas, commands, hook):
    """`replicas` is the size of the StatefulSet. None: it is unknown."""
    assert hook(pod, find_replicas={"hypercache": replicas}.get) == commands
    for each in commands:
        parse_line(each.split())


@pytest.mark.parametrize(
    ("refused", "commands"), [("plan", [LEAVE, LEAVE, DRAIN]), ("drain", [LEAVE, DRAIN, DRAIN])]
)
def test_a_failed_step_is_reported_and_repeated(refused, commands, hook):
    def call_api(_path, event):
        events.append(event)
        Path(f"refuses-{refused}").unlink()

    events = []
    Path(f"refuses-{refused}").touch()
    assert hook("hypercache-3", find_replicas=lambda _: 3, call_api=call_api) == commands
    [event] = events
    assert (event["type"], event["involvedObject"]["name"]) == ("Warning", "hypercache-3")
    assert event["message"].endswith("has failed: not allowed")


def test_a_pod_that_may_not_come_back_waits_for_the_api(hook):
    answers = iter([None, None])
    changes = {"find_replicas": lambda _: next(answers, 3), "report": lambda *_: None}
    assert hook("hypercache-3", **changes) == [LEAVE, DRAIN]


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["refuses-plan", "hangs"])
def test_the_hook_fails_before_the_grace_period_ends(trouble, hook):
    Path(trouble).touch()
    changes = {"find_replicas": lambda _: 3, "report": lambda *_: None, "SHUTDOWN_S": 0.8}
    with pytest.raises(SystemExit, match="without a handover") as ended:
        hook("hypercache-3", grace_s=1, **changes)
    assert DRAIN not in Path("commands").read_text()
    parse_line(str(ended.value).partition("run: hypercache ")[2].split())


def test_a_pod_that_waits_for_the_others_stops_once_they_go_too(hook):
    Path("hangs").touch()
    commands = hook(
        "hypercache-3", find_replicas=lambda _: 0 if Path("commands").read_text() else 3
    )
    assert commands == [LEAVE]


@pytest.mark.slow
@pytest.mark.parametrize(("code", "stays"), [(0, True), (3, False)])
def test_a_container_outlives_only_a_drained_node(code, stays, tmp_path):
    """Otherwise it would kill the hook. The fake node exits on the signal that is passed on."""
    script = (DEPLOY / "kubernetes/pod.py").read_text()
    (tmp_path / "pod.py").write_text(script.replace("/var/run/secrets", str(tmp_path)))
    node = f"#!/bin/sh\ntrap 'echo; exit {code}' USR1\necho\nwhile sleep 0.01; do :; done\n"
    (tmp_path / "hypercache").write_text(node)
    (tmp_path / "hypercache").chmod(0o755)
    given = pod_of("kubernetes/hypercache.yaml", **FIELDS)[2]
    given["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
    command = [sys.executable, tmp_path / "pod.py", "supervise"]
    with subprocess.Popen(command, env=given, stdout=subprocess.PIPE) as container:
        container.stdout.readline()
        container.send_signal(signal.SIGUSR1)
        container.stdout.readline()
        if stays:
            with pytest.raises(subprocess.TimeoutExpired):
                container.wait(0.2)
            container.terminate()
        assert container.wait(5) == code


def test_no_pod_is_wanted_in_a_namespace_that_is_being_deleted(pod_script):
    def call_api(path):
        deleted = {} if "statefulsets" in path else {"deletionTimestamp": "now"}
        return {"metadata": deleted, "spec": {"replicas": 3}}

    assert pod_script(call_api=call_api)["find_replicas"]("hypercache") == 0


@pytest.mark.parametrize(
    ("code", "left_s", "replicas"),
    [(404, 3600, 0), (401, 3600, 0), (401, -1, None), (403, 3600, None), (500, 3600, None)],
)
def test_a_set_is_gone_if_it_or_its_account_was_deleted(
    code, left_s, replicas, pod_script, monkeypatch, tmp_path
):
    """An expired token says nothing: the pod may take an hour to move its copies."""

    strict = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT  # as from Python 3.13 on

    def refuse(_handler, _connection, request, context, **_):
        assert not context.verify_flags & ssl.VERIFY_X509_STRICT, "some clusters do not meet it"
        raise urllib.error.HTTPError(request.full_url, code, "", {}, None)

    claims = json.dumps({"exp": time.time() + left_s}).encode()
    token = base64.urlsafe_b64encode(claims).decode().rstrip("=")
    (tmp_path / "namespace").write_text("shop")
    (tmp_path / "token").write_text(f"head.{token}.signature")
    monkeypatch.setattr("urllib.request.HTTPSHandler.do_open", refuse)
    monkeypatch.setattr("ssl.create_default_context", lambda **_: strict)
    assert pod_script(ACCOUNT=tmp_path)["find_replicas"]("hypercache") == replicas


def test_a_pod_asks_the_api_and_no_proxy(dialled, pod_script, monkeypatch, tmp_path):
    (tmp_path / "namespace").write_text("shop")
    (tmp_path / "token").write_text("token")
    monkeypatch.setattr(
        "ssl.create_default_context", lambda **_: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    )
    script = pod_script(ACCOUNT=tmp_path, API="https://127.0.0.1:6443")
    assert script["find_replicas"]("hypercache") is None
    assert dialled == [("HTTPSConnection", "127.0.0.1", 6443)]


def test_systemd_gives_a_node_its_directory_and_the_time_that_its_commands_take():
    manual = (ROOT / "docs/operating/deploy.md").read_text()
    unit = (DEPLOY / "systemd/hypercache.service").read_text()
    service = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))
    [toml] = re.findall(r"^```toml\n(.*?)^```$", manual, re.MULTILINE | re.DOTALL)
    assert tomllib.loads(toml)["data_dir"] == f"/var/lib/{service['StateDirectory']}"
    assert (service["Type"], service["TimeoutStartSec"]) == ("notify", "infinity")
    assert service["After"] == service["Wants"] == "network-online.target"
    _, _, stop = service["ExecStop"].partition("hypercache ")
    [drain_time] = parse_line(stop.split()).timeout_s
    assert duration_s(service["TimeoutStopSec"]) > duration_s(drain_time) + LONGEST_STOP_S

    _, _, from_file = manual.partition(f"# {service['EnvironmentFile']}")
    variables = dict(re.findall(r"^(\w+)=(.*)$", from_file.partition("```")[0], re.MULTILINE))
    assert stop.split()[:2] == ["drain", "${NODE}"], "the unit is the same on all machines"
    assert variables["NODE"] == tomllib.loads(toml)["node_id"]
    assert variables["HYPERCACHE_TARGET"] == tomllib.loads(toml)["advertise"]
    refuse_unknown_variables(variables)  # the node gets them, too


def test_the_nodes_of_a_machine_share_a_zone_and_nothing_else():
    template = (DEPLOY / "systemd/hypercache@.service").read_text()
    own = []
    for instance in ("01", "99"):
        unit = template.replace("%i", instance).replace("%H", "a.example").replace("%S", "/var/lib")
        service = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))
        config = load([], dict(re.findall(r"(HYPERCACHE_\w+)=(\S+)", unit)))
        check_for_applications(config, int(service["MemoryMax"].removesuffix("M")))
        assert config.zone == "a.example"
        assert config.data_dir == f"/var/lib/{service['StateDirectory']}"
        assert port_of(config.advertise) == port_of(config.bind)
        stop = service["ExecStop"].replace("${HYPERCACHE_ADVERTISE}", config.advertise).split()[1:]
        assert stop[:2] == ["drain", config.node_id]
        [drain_time] = parse_line(stop).timeout_s
        assert duration_s(service["TimeoutStopSec"]) > duration_s(drain_time) + LONGEST_STOP_S
        own += [config.node_id, config.data_dir, config.bind, config.http, config.resp_ordered]
    assert len(set(own)) == len(own)


def test_kubernetes_gives_a_node_the_time_that_its_commands_take(pod_script):
    spec, _, given = pod_of("kubernetes/hypercache.yaml", **FIELDS)
    grace_s = spec["template"]["spec"]["terminationGracePeriodSeconds"]
    assert int(given["POD_GRACE_SECONDS"]) == grace_s
    assert pod_script()["SHUTDOWN_S"] > LONGEST_STOP_S


def test_all_units_are_confined_alike():
    units = [each.read_text() for each in DEPLOY.glob("systemd/*.service")]
    [settings] = {each[each.index("UMask=") :].partition("\n[")[0] for each in units}
    assert "ProtectSystem=strict" in settings
