"""Runs redis-py's own tests against a cluster of three node processes.

    pip install --group redis-suite && python tests/redis/run.py [--ordered-port] [pytest options]

They come from the source distribution of redis-py, which pip downloads once into `build/`. A test
that needs a command which nodes do not support is skipped, as are those in `OTHERS`; `plugin` does
both.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import redis
import trio

from cluster.launch import launch_cluster

ROOT = Path(__file__).parents[2]
OPTIONS = (
    *("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0"),
    *("--value-max", "8MiB", "--frame-max", "16MiB"),
    *("--request-timeout", "60s"),
    *("--probe-interval", "5s", "--probe-timeout", "5s"),
)
"""Options of nodes that do not declare each other dead when one stands still for a while."""

BOTH = (
    *("test_commands", "test_connection", "test_connection_pool", "test_encoding", "test_lock"),
    *("test_pipeline", "test_pubsub", "test_scripting"),
)
"""Files of which there is one for threads and one for asyncio."""

TESTS = (*BOTH, "test_multiprocessing", *(f"test_asyncio/{name}" for name in BOTH))
ONLY_ORDERED = ("test_hash", "test_asyncio/test_hash")
"""The tests of expiring fields. `--ordered-port` runs these instead of the others."""


def unpack_tests(folder):
    """Return the source directory of the installed redis-py, which contains its tests."""
    name = f"redis-{redis.__version__}"
    source = ROOT / "build" / f"{name}.tar.gz"
    if not source.exists():
        pip = [sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary", "redis"]
        subprocess.run([*pip, "--dest", source.parent, f"redis=={redis.__version__}"], check=True)
    subprocess.run(["tar", "-xf", source, "-C", folder], check=True)
    return Path(folder) / name


async def main(arguments):
    """Run the tests and return the exit code of pytest."""
    is_ordered = "--ordered-port" in arguments
    arguments = [each for each in arguments if each != "--ordered-port"]
    with tempfile.TemporaryDirectory() as folder:
        where = unpack_tests(folder)
        async with launch_cluster(3, options=OPTIONS) as cluster:
            address = cluster.nodes[0].resp_ordered if is_ordered else cluster.nodes[0].resp
            command = [sys.executable, "-m", "pytest", "-q", "-p", "plugin", "-W", "ignore"]
            command += ["--redis-url", f"redis://{address}/0", "--timeout", "120"]
            command += ["-m", "not onlycluster and not redismod and not ssl", "--tb", "short"]
            command += [f"tests/{name}.py" for name in (ONLY_ORDERED if is_ordered else TESTS)]
            paths = [str(Path(__file__).parent), str(where), os.environ.get("PYTHONPATH", "")]
            environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
            done = await trio.run_process(
                [*command, *arguments], cwd=where, env=environment, check=False
            )
            return done.returncode


if __name__ == "__main__":
    sys.exit(trio.run(main, sys.argv[1:]))
