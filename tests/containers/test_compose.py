"""Runs the supplied image and Compose file. Without a registry, use `without_registry.sh`."""

import subprocess

import pytest

from tests.containers.engine import PATIENCE_S, Project, attempt, run
from tests.redis.applications.application import wait_for

pytestmark = pytest.mark.nightly

NODES = ("n1", "n2", "n3")
WRITES_PER_STEP = 25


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


def test_acknowledged_writes_survive_a_kill_a_recreated_node_and_a_full_stop(project, tmp_path):
    acknowledged = tmp_path / "acknowledged"

    def wait_for_writes():
        start = len(acknowledged.read_text())

        def both_clients_have_written():
            assert writer.poll() is None
            keys = acknowledged.read_text()[start:]
            return min(keys.count("python:"), keys.count("redis:")) >= WRITES_PER_STEP

        wait_for(both_clients_have_written, PATIENCE_S, 0.5)

    def lost_keys():
        return run(*project.application("check"), input=acknowledged.read_text()).split()

    project.up()
    with (
        acknowledged.open("w") as file,
        subprocess.Popen(
            project.application("write"), stdin=subprocess.PIPE, stdout=file
        ) as writer,
    ):
        wait_for_writes()
        project.compose("kill", "n1")
        wait_for_writes()
        assert project.inspect("n1")["State"]["ExitCode"] == 137
        project.up()
        project.up("--force-recreate", "--no-deps", "n2")
        wait_for_writes()
        project.compose("stop")
        assert [project.inspect(name)["State"]["ExitCode"] for name in NODES] == [0, 0, 0]
        project.up("--force-recreate")
        wait_for_writes()
    assert writer.returncode == 0
    assert lost_keys() == []

    # The same check must notice when the data is gone.
    project.compose("down", "--volumes", "--timeout", "1")
    project.up()
    assert lost_keys() == acknowledged.read_text().split()
