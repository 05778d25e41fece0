"""Plays small programs for well-used packages against database 16 of three node processes.

    python tests/redis/programs/run.py [celery rq ...] [--redis PATH]

Each `with_NAME.py` follows the manual of its package, and its clients use different nodes. The
packages of `requirements.txt` are installed into `build/redis-programs`. With `--redis`, that
`redis-server` takes the place of the nodes, which shows that the programs are right.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[2]))

import redis  # noqa: E402
import trio  # noqa: E402

from cluster.launch import launch_cluster  # noqa: E402
from tests.redis.differential import real_redis  # noqa: E402

ENVIRONMENT = HERE.parents[2] / "build" / "redis-programs"
NAMES = sorted(path.stem.removeprefix("with_") for path in HERE.glob("with_*.py"))
OPTIONS = (
    *("--resp", "127.0.0.1:0", "--request-timeout", "60s"),
    *("--probe-interval", "5s", "--probe-timeout", "5s"),
)
TIMEOUT_S = 300


def install():
    """Returns the Python that has the packages."""
    if not ENVIRONMENT.exists():
        subprocess.run([sys.executable, "-m", "venv", ENVIRONMENT], check=True)
    pip = [ENVIRONMENT / "bin/python", "-m", "pip", "install", "--quiet"]
    subprocess.run([*pip, "--requirement", HERE / "requirements.txt"], check=True)
    return pip[0]


def running(python, code, urls, folder, *paths, **more):
    """Run Python code as a `process_group`, with the URLs and further variables."""
    paths = map(str, filter(None, (HERE, *paths, os.environ.get("PYTHONPATH"))))
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join(paths), "REDIS_URLS": " ".join(urls)}
    variables |= {name: str(value) for name, value in more.items()}
    return process_group([python, "-c", code], folder, variables)


@contextmanager
def process_group(command, folder, variables, user=None):
    """Run a program in a folder, whose file `output` it adds to. It ends with its workers."""
    with Path(folder, "output").open("a") as output:
        process = subprocess.Popen(
            command,
            cwd=folder,
            env=variables,
            stdout=output,
            stderr=output,
            start_new_session=True,
            user=user,
        )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def play(python, name, urls):
    """Run a program on an empty database; returns whether it passed, and else prints its output."""
    with redis.from_url(urls[0], socket_timeout=TIMEOUT_S) as client:
        client.flushdb()
    code, late = f"import with_{name}; with_{name}.main()", ""
    with tempfile.TemporaryDirectory() as folder:
        with running(python, code, urls, folder) as process:
            try:
                process.wait(TIMEOUT_S)
            except subprocess.TimeoutExpired:
                late = f"it has not ended within {TIMEOUT_S} s\n"
        has_passed, output = process.returncode == 0, Path(folder, "output").read_text() + late
    print(f"ok      {name}" if has_passed else f"{output}FAILED  {name}", flush=True)  # noqa: T201
    return has_passed


def play_all(python, names, urls):
    """Returns how many have failed."""
    return [play(python, name, urls) for name in names].count(False)


async def at_nodes(python, names):
    async with launch_cluster(3, options=OPTIONS) as cluster:
        return play_all(python, names, [f"redis://{node.resp}/16" for node in cluster.nodes])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", help=f"of {', '.join(NAMES)}; default: all")
    parser.add_argument("--redis", metavar="PATH", help="of a redis-server, in place of the nodes")
    parser.add_argument("--python", metavar="PATH", help="one that has the packages already")
    given = parser.parse_args()
    if not {*given.names} <= {*NAMES}:
        parser.error(f"the programs are {', '.join(NAMES)}")
    python = given.python or install()
    if given.redis:
        with real_redis(given.redis) as address:
            sys.exit(play_all(python, given.names or NAMES, [f"redis://{address}/0"] * 3) > 0)
    sys.exit(trio.run(at_nodes, python, given.names or NAMES) > 0)
