"""Runs the supplied Compose file with Docker or podman, under a project name of its own."""

import json
import os
import re
import shutil
import subprocess
import threading
import uuid
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml

from tests.docs.test_deployment import DEPLOY, DOCKERFILE, ROOT
from tests.redis.applications.application import wait_for
from tests.redis.programs.run import process_group

PATIENCE_S = 600
COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
BASE_IMAGES = {*re.findall(r"(?m)^FROM (\S+)", DOCKERFILE), COMPOSE["services"]["redis"]["image"]}


def attempt(*command, **options):
    return subprocess.run(
        command, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options
    )


def run(*command, **options):
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def works(*command):
    return shutil.which(command[0]) and attempt(*command).returncode == 0


def find_engine():
    """Return `CONTAINER_ENGINE` or the first engine that has the base images, or skip the test."""
    engines = os.environ.get("CONTAINER_ENGINE", "docker podman").split()
    images = sorted(BASE_IMAGES)
    for engine in engines:
        if works(engine, "image", "inspect", *images):
            return engine
    pytest.skip(f"needs {' or '.join(engines)}, with {' and '.join(images)} already pulled")


def find_compose():
    for command in (["docker-compose"], ["docker", "compose"]):
        if works(*command, "ls", "--help"):  # version 1 has no such command
            return command
    pytest.skip("needs Docker Compose 2 or later")


class Project:
    """The containers, volumes and image of one test."""

    def __init__(self, folder):
        self.engine = find_engine()
        self.name = f"hypercache-test-{uuid.uuid4().hex[:8]}"
        self._folder = folder
        self._compose = find_compose()
        self._variables = dict(os.environ)

    def compose(self, *arguments):
        files = ("--file", DEPLOY / "compose.yaml", "--file", self._folder / "override.yaml")
        command = (*self._compose, "--project-name", self.name, *files, *arguments)
        return run(*command, env=self._variables)

    def up(self, *arguments):
        self.compose("up", "--wait", "--no-build", *arguments)

    def inspect(self, service):
        return json.loads(run(self.engine, "container", "inspect", f"{self.name}-{service}-1"))[0]

    def application(self, mode):
        """Return the command that runs `application.py` in a container."""
        return [
            *(self.engine, "run", "--rm", "--interactive", "--no-healthcheck"),
            *(f"--network={self.name}_default", f"--volume={self.name}_auth:/etc/auth:ro"),
            *("--entrypoint=python", self.name),
            *("-c", Path(__file__).with_name("application.py").read_text(), mode),
        ]

    @contextmanager
    def built(self):
        """Build the image. Afterwards, print the logs and remove everything."""
        self._write_override()
        build = (self.engine, "build", "--file", DEPLOY / "Dockerfile", "--tag", self.name, ROOT)
        with ExitStack() as stack:
            run(*build, env={**os.environ, "BUILDAH_FORMAT": "docker"})
            stack.callback(run, self.engine, "rmi", self.name)
            if self.engine == "podman":
                stack.enter_context(self._podman_service())
            stack.callback(self.compose, "down", "--volumes", "--timeout", "1")
            stack.callback(lambda: print(self.compose("logs", "--tail", "30")))  # noqa: T201
            yield self

    def _write_override(self):
        lines = ["services:"]
        for name, service in COMPOSE["services"].items():
            lines += [
                f"  {name}:",
                f"    image: {service['image'].replace('hypercache', self.name)}",
            ]
            if "CONTAINERS_WITHOUT_CGROUPS" in os.environ:
                lines.append("    mem_limit: !reset null")
        (self._folder / "override.yaml").write_text("\n".join(lines))

    @contextmanager
    def _podman_service(self):
        """Serve Docker's API for Compose. Also trigger health checks, in case systemd is absent."""
        socket = self._folder / "api"
        self._variables["DOCKER_HOST"] = f"unix://{socket}"
        service = ["podman", "system", "service", "--time=0", f"unix://{socket}"]
        is_over = threading.Event()

        def trigger_health_checks():
            while not is_over.wait(3):
                for name in COMPOSE["services"]["redis"]["depends_on"]:
                    # podman records the result, and Compose waits for it.
                    attempt("podman", "healthcheck", "run", f"{self.name}-{name}-1")

        timer = threading.Thread(target=trigger_health_checks)
        with process_group(service, self._folder, None):
            wait_for(socket.exists, PATIENCE_S)
            timer.start()
            try:
                yield
            finally:
                is_over.set()
                timer.join()
