"""Lets schemathesis test three real nodes against the description that they serve.

Run it by hand from the root of the project: `python tests/management/http/check_openapi.py`. It
installs schemathesis into a temporary environment. Further arguments are passed on to `schemathesis
run`.
"""

import subprocess
import sys
import tempfile
import venv
from pathlib import Path

import trio

from cluster.launch import launch_cluster

LEFT_OUT = "^/(dist/drain|cluster/events)$"
"""Paths that end the node, or whose answer does not end."""
CASES = 50
"""Requests for each endpoint, beside those for its limits."""
SETTINGS = """
[checks]
# 503 is an answer, for example to a change of a ring that has changed meanwhile.
not_a_server_error.expected-statuses = ["2xx", "3xx", "4xx", "503"]
# No description can express which cursors are valid, or whether a key has the stamp of a condition.
positive_data_acceptance.enabled = false

[parameters]
"query.member" = "n2"
"""


async def check(folder: Path, arguments: list[str]) -> int:
    """Test nodes of their own; returns the exit code."""
    venv.create(folder, with_pip=True)
    run = [folder / "bin" / "python", "-m", "pip", "install", "-q", "schemathesis"]
    await trio.run_process(run)
    (folder / "schemathesis.toml").write_text(SETTINGS)
    async with launch_cluster(3, options=["--chaos"], log_dir=folder) as cluster:
        command = [folder / "bin" / "schemathesis", "run"]
        command += [f"http://{cluster.nodes[0].http}/openapi.json", "--seed", "1"]
        command += ["--max-examples", str(CASES), "--exclude-path-regex", LEFT_OUT, *arguments]
        done = await trio.run_process(command, check=False, stdin=subprocess.DEVNULL, cwd=folder)
        return done.returncode


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(trio.run(check, Path(folder), sys.argv[1:]))
