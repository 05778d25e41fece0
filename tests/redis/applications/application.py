"""What all applications share: their packages, their processes, and a visitor of their pages."""

import json
import os
import shutil
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from abc import ABC, abstractmethod
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path

from tests.kit.ports import free_port
from tests.redis.programs.run import process_group

HERE = Path(__file__).resolve().parent
PYTHON = "python=3.12"
"""The applications have their own Python, since their packages have no builds for the newest."""
BUILD = HERE.parents[2] / "build" / "redis-applications"
JOB_S = 60
START_S = 600
PREPARE_S = 3600


class JobFailed(Exception):
    """A failure that a broken connection explains. Any other one is an AssertionError."""


def wait_for(look, patience_s=JOB_S, pause_s=0.05):
    """Returns the first true result of a function."""
    until = time.monotonic() + patience_s
    while not (found := look()):
        if time.monotonic() > until:
            raise JobFailed(f"{look.__name__} was false for {patience_s} s")
        time.sleep(pause_s)
    return found


class Visitor:
    """An HTTP client that keeps its cookies."""

    def __init__(self, port, headers=()):
        self.url = f"http://127.0.0.1:{port}"
        self.headers = dict(headers)
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor()
        )

    def ask(self, path, body=None, *, form=None, also=()):
        """Get a page, or post JSON or a form. Returns its text, or its parsed JSON.

        An error status fails the job, unless it is one of `also`.
        """
        request = urllib.request.Request(self.url + path, headers=self.headers)
        if form is not None:
            request.data = urllib.parse.urlencode(form).encode()
        elif body is not None:
            request.data = json.dumps(body).encode()
            request.add_header("Content-Type", "application/json")
        try:
            with self._open(request) as answer:
                text = answer.read().decode()
        except (OSError, HTTPException) as error:
            raise JobFailed(f"{path}: {error}") from error
        if answer.status >= 300 and answer.status not in also:
            raise JobFailed(f"{path}: status {answer.status}: {text[:300]!r}")
        return json.loads(text) if "json" in answer.headers.get_content_type() else text

    def _open(self, request):
        try:
            return self.opener.open(request, timeout=JOB_S)
        except urllib.error.HTTPError as answer:
            return answer


class Application(ExitStack, ABC):
    """One installation in a folder. Its processes end with the `with` block.

    It knows only the port of its Redis, so its settings are the same for Redis and for nodes.
    Files that it reads or runs are in `files/NAME`.
    """

    name: str
    requirements: tuple[str, ...]
    user = None
    """The account of its processes; None for the caller's."""

    def __init__(self, folder, redis_port):
        super().__init__()
        self.folder = folder
        self.redis_port = redis_port
        self.redis = f"redis://127.0.0.1:{redis_port}"
        self.port = free_port()
        self.packages = BUILD / self.name / "packages"
        self.files = HERE / "files" / self.name
        self.processes = []

    def install(self):
        """Install the requirements into `packages`."""
        uv = BUILD / "uv/bin/uv"
        if not uv.exists():
            subprocess.run([sys.executable, "-m", "venv", BUILD / "uv"], check=True)
            subprocess.run([BUILD / "uv/bin/pip", "install", "--quiet", "uv"], check=True)
        self.install_from_conda_forge(PYTHON)
        command = [uv, "pip", "install", "--quiet", "--system-certs", "--python", self.packages]
        subprocess.run([*command, *self.requirements], check=True)

    def install_from_conda_forge(self, *names):
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", self.packages]
        subprocess.run([*command, "--channel", "conda-forge", *names], check=True)

    @abstractmethod
    def settings(self):
        """Returns the variables of its processes."""

    def prepare(self):
        """Create its SQL database, if it has one. Each run gets a copy of the folder."""

    @abstractmethod
    def start(self):
        """Start its processes, and wait until they serve."""

    @abstractmethod
    def job(self, number):
        """Do a user's job, and check the result. No number comes twice."""

    def check_without_outages(self):
        """Check what has to hold for all jobs so far, since nothing has failed yet."""

    def check_after_outage(self):
        """Check what has to hold for all jobs so far, failed ones too. May return a report."""

    def run(self, *command):
        """Run one of its programs to the end."""
        with self._process(command) as process:
            assert process.wait(PREPARE_S) == 0, f"{command} has failed"

    def serve(self, *command):
        """Start one of its programs, which has to outlive all troubles."""
        self.processes.append(self.enter_context(self._process(command)))

    def check_processes(self):
        for process in self.processes:
            assert process.poll() is None, f"{process.args} has ended"

    def output(self):
        return (self.folder / "output").read_text(errors="replace")

    def wait_for_output(self, text, count=1):
        def has_started():
            self.check_processes()
            return self.output().count(text) >= count

        wait_for(has_started, START_S, 0.5)

    def wait_for_page(self, path, port=None):
        def has_started():
            self.check_processes()
            try:
                Visitor(port or self.port).ask(path)
            except JobFailed:
                return False
            return True

        wait_for(has_started, START_S, 0.5)

    def _process(self, command):
        variables = {  # not those of the caller, which may name real services
            "PATH": f"{self.packages}/bin{os.pathsep}{os.environ['PATH']}",
            "HOME": self.folder,
            "LANG": "C.UTF-8",
            "PYTHONPATH": self.files,
            "PYTHONUNBUFFERED": 1,
            "DO_NOT_TRACK": 1,
            **self.settings(),
        }
        if self.user:
            for path in (self.folder, *self.folder.rglob("*")):
                shutil.chown(path, self.user)
        texts = {name: str(value) for name, value in variables.items()}
        return process_group([*map(str, command)], self.folder, texts, self.user)
