"""The application that the tests of all deployments run."""

import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

from tests.redis.applications.application import wait_for

PATIENCE_S = 600
WRITES_PER_STEP = 15
SOURCE = Path(__file__).with_name("application.py").read_text()


class Application:
    """Runs `application.py` with a command that starts Python next to the deployment."""

    def __init__(self, python, nodes, redis, token):
        self._command = lambda mode: [*python, "-c", SOURCE, mode, nodes, redis, token]
        self.keys = []
        self.failures = []

    @contextmanager
    def writing(self):
        """Write before, during and after the block. Yields a function that awaits more writes."""

        def collect():
            for line in writer.stdout:
                (self.failures if line.startswith("failed") else self.keys).append(line.strip())

        def wait_for_writes():
            start = len(self.keys)

            def both_clients_have_written():
                assert writer.poll() is None
                clients = [key.partition(":")[0] for key in self.keys[start:]]
                return min(map(clients.count, ("python", "redis"))) >= WRITES_PER_STEP

            wait_for(both_clients_have_written, PATIENCE_S, 0.5)

        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(self._command("write"), **pipes) as writer:
            collector = threading.Thread(target=collect)
            collector.start()
            try:
                wait_for_writes()
                yield wait_for_writes
                wait_for_writes()
            finally:
                writer.stdin.close()
                collector.join(PATIENCE_S)
        assert writer.returncode == 0
        print(f"{len(self.keys)} writes, {len(self.failures)} failed calls")  # noqa: T201

    def lost(self, keys):
        options = {"input": "\n".join(keys), "text": True, "timeout": PATIENCE_S}
        return subprocess.check_output(self._command("check"), **options).split()

    def last_backup_s(self):
        """The metric from which the alert knows of backups."""
        return float(subprocess.check_output(self._command("backup"), timeout=PATIENCE_S))
