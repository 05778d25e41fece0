"""Runs the supplied image and Compose file. Without a registry, use `without_registry.sh`."""

import json
import urllib.request

import pytest
import yaml

from tests.containers.engine import NODES, PATIENCE_S, Project, attempt, last_checkout, run
from tests.redis.applications.application import wait_for

pytestmark = pytest.mark.nightly

RESTORE = "hypercache import /backups/hypercache.hc --skip-existing"


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with Project(tmp_path_factory.mktemp("compose")).built() as built:
        yield built


def test_a_node_without_peers_is_alive_but_not_ready(project):
    template = (
        "{{.Config.Healthcheck.Test}}" if project.engine == "docker" else "{{.HealthCheck.Test}}"
    )
    listed = run(project.engine, "image", "inspect", "--format", template, project.name)
    _, *liveness = listed.strip("[]\n").split()
    project.compose("up", "--detach", "--no-build", "n1")
    node = project.inspect("n1")
    inside = (project.engine, "exec", node["Id"])
    wait_for(lambda: attempt(*inside, *liveness).returncode == 0, PATIENCE_S, 1)
    _, *readiness = node["Config"]["Healthcheck"]["Test"]
    refused = attempt(*inside, *readiness)
    assert refused.returncode == 1
    assert "503" in refused.stderr


def test_haproxy_starts_without_the_nodes_and_all_logs_are_bounded(project):
    project.compose("down", "--timeout", "1")
    project.compose("up", "--detach", "--no-build", "redis")
    assert project.compose("ps", "--services", "--status", "running").split() == ["redis"]
    project.up()
    for service in project.services:
        assert project.inspect(service)["HostConfig"]["LogConfig"]["Config"]["max-size"]


def test_the_console_is_reached_from_the_machine(project):
    project.up()
    address = project.compose("port", "n1", "8946").strip()
    assert address.startswith("127.0.0.1:")
    token = project.compose("exec", "-T", "n1", "cat", "/etc/auth/ops.token").strip()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.addheaders = [("Authorization", f"Bearer {token}")]
    with opener.open(f"http://{address}/", timeout=PATIENCE_S) as page:
        assert b"<title>" in page.read()
    with opener.open(f"http://{address}/metrics", timeout=PATIENCE_S) as page:
        assert b"hypercache_dist_ring_members 3" in page.read()


def test_acknowledged_writes_survive_a_kill_a_recreated_node_and_a_full_stop(project):
    project.up()
    application = project.application()
    with application.writing() as wait_for_writes:
        project.compose("kill", "n1")
        wait_for_writes()
        assert project.inspect("n1")["State"]["ExitCode"] == 137
        project.up()
        project.up("--force-recreate", "--no-deps", "n2")
        wait_for_writes()
        project.compose("stop")
        assert [project.inspect(name)["State"]["ExitCode"] for name in NODES] == [0, 0, 0]
        project.up("--force-recreate")
    assert application.failures, "the application notices an outage"
    assert application.lost(application.keys) == []


def roll(project, application):
    """Run the loop of the manual, and check that it replaces every node."""
    before = {project.inspect(node)["Id"] for node in NODES}
    with application.writing():
        for node in NODES:
            project.up("--no-deps", node)
    assert before.isdisjoint(project.inspect(node)["Id"] for node in NODES)
    assert (application.failures, application.lost(application.keys)) == ([], [])


def test_an_option_is_changed_without_a_failed_call(project):
    project.up()
    for node in NODES:
        project.services[node]["environment"]["HYPERCACHE_LOG_FORMAT"] = "json"
    roll(project, project.application())


def test_a_backup_restores_all_keys_after_the_volumes_were_deleted(project):
    def backups():
        listing = ("find", "/backups", "-ignore_readdir_race", "-printf", "%f:%m ")
        return set(project.compose("exec", "-T", "backup", *listing).split())

    project.up()
    application = project.application()
    with application.writing():
        pass
    project.services["backup"]["environment"]["EVERY_SECONDS"] = 5
    project.up("backup")
    private = {"backups:700", "hypercache.hc:600", "hypercache.hc.1:600"}
    wait_for(lambda: private <= backups(), PATIENCE_S, 2)
    assert application.last_backup_s()
    project.services["backup"]["environment"]["EVERY_SECONDS"] = 86400

    project.compose("down", "--volumes", "--timeout", "1")
    project.up()
    keys, application = application.keys, project.application()
    assert application.lost(keys) == keys
    project.compose("exec", "-T", "backup", *RESTORE.split())
    assert application.lost(keys) == []


def test_a_node_is_added_without_a_failed_call(project):
    project.up()
    project.services["n4"] = json.loads(json.dumps(project.services["n3"]).replace('"n3', '"n4'))
    application = project.application()
    with application.writing():
        project.up("--no-deps", "n4")
        join = ("hypercache", "plan", "join", "n4", "--commit", "--wait")
        assert "done: " in project.compose("exec", "-T", "n1", *join)
    assert (application.failures, application.lost(application.keys)) == ([], [])
    project.compose("down", "--volumes", "--timeout", "1")
    del project.services["n4"]


def test_the_last_release_is_upgraded_without_a_failed_call(project):
    last = last_checkout()
    image = f"{project.name}-last"
    run(project.engine, "build", "--file", last / "docs/deploy/Dockerfile", "--tag", image, last)
    current = project.services
    try:
        project.compose("down", "--volumes", "--timeout", "1")
        project.services = yaml.safe_load((last / "docs/deploy/compose.yaml").read_text())[
            "services"
        ]
        for node in NODES:
            project.services[node]["image"] = "hypercache-last"
        project.up()
        project.services = current
        roll(project, project.application())
    finally:
        project.services = current
        project.compose("down", "--volumes", "--timeout", "1")
        run(project.engine, "rmi", image)
