"""Runs the supplied Compose file with Docker or podman, under a project name of its own."""

import json
import os
import shutil
import subprocess
import threading
import uuid
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml

from tests.containers.load import PATIENCE_S, Application
from tests.docs.test_deployment import DEPLOY, ROOT
from tests.redis.applications.application import wait_for
from tests.redis.programs.run import process_group

COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
NODES = ("n1", "n2", "n3")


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


def opted_in(variable, meaning):
    """Return a variable, or skip the test: nothing at hand is touched unless the user names it."""
    if not os.environ.get(variable):
        pytest.skip(f"set {variable} to {meaning}")
    return os.environ[variable]


def last_checkout():
    return Path(opted_in("LAST_CHECKOUT", "a folder with the files of the last release"))


def find_engine():
    return opted_in("CONTAINER_ENGINE", "docker or podman, which then builds and runs containers")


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
        self.backups = folder / "backups"
        self._variables = {**os.environ, "BACKUP_DIR": str(self.backups)}
        self.services = yaml.safe_load(yaml.safe_dump(COMPOSE["services"]))
        """A copy that tests edit, as a user edits the file."""

    def compose(self, *arguments):
        files = ("--project-directory", DEPLOY, "--file", self._write_file())
        command = (*self._compose, "--project-name", self.name, *files, *arguments)
        return run(*command, env=self._variables)

    def up(self, *arguments):
        self.compose("up", "--wait", "--no-build", *arguments)

    def inspect(self, service):
        return json.loads(run(self.engine, "container", "inspect", f"{self.name}-{service}-1"))[0]

    def application(self):
        """Return the application, which runs in a container."""
        python = [
            *(self.engine, "run", "--rm", "--interactive", "--no-healthcheck"),
            *(f"--network={self.name}_default", "--entrypoint=python", self.name),
        ]
        token = self.compose("exec", "-T", "n1", "cat", "/etc/auth/app.token").strip()
        return Application(python, "n1:7946,n2:7946,n3:7946", "redis:6379", token)

    @contextmanager
    def built(self):
        """Build the image. Afterwards, print the logs and remove everything."""
        build = (self.engine, "build", "--file", DEPLOY / "Dockerfile", "--tag", self.name, ROOT)
        with ExitStack() as stack:
            run(*build, env={**os.environ, "BUILDAH_FORMAT": "docker"})
            stack.callback(run, self.engine, "rmi", self.name)
            if self.engine == "podman":
                stack.enter_context(self._podman_service())
            stack.callback(self.compose, "down", "--volumes", "--timeout", "1")
            # The backups belong to the container's user, so pytest could not delete them.
            as_root = ("run", "--rm", "--no-deps", "-T", "--entrypoint=chmod", "backup-directory")
            stack.callback(self.compose, *as_root, "-R", "a+rwX", "/backups")
            stack.callback(lambda: print(self.compose("logs", "--tail", "30")))  # noqa: T201
            yield self

    def _write_file(self):
        services = json.loads(json.dumps(self.services))
        for service in services.values():
            service["image"] = service["image"].replace("hypercache", self.name)
            if "CONTAINERS_WITHOUT_CGROUPS" in os.environ:
                service.pop("mem_limit", None)
        volumes = COMPOSE["volumes"] | {name: None for name in services if name.startswith("n")}
        file = self._folder / "compose.json"
        file.write_text(json.dumps({"services": services, "volumes": volumes}))
        return file

    @contextmanager
    def _podman_service(self):
        """Serve Docker's API for Compose. Also trigger health checks, in case systemd is absent."""
        socket = self._folder / "api"
        self._variables["DOCKER_HOST"] = f"unix://{socket}"
        service = ["podman", "system", "service", "--time=0", f"unix://{socket}"]
        is_over = threading.Event()

        def trigger_health_checks():
            while not is_over.wait(3):
                for name in NODES:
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
