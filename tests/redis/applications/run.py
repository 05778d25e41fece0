"""Plays whole applications at three nodes behind HAProxy, beside a real Redis.

    python tests/redis/applications/run.py [pretix gitea ...] [--redis PATH] [--jobs 10]

Each application runs twice at the same time, and the two do their jobs in turn. All of these have
to succeed. Then each node in turn is killed under the application, and each is frozen. Four of
these outages hit the node that has all connections, and two hit one that stands by. Jobs may raise
`JobFailed` then, which is counted. But no process may end, and the application has to work again
while the node is still away.

It needs `haproxy`, `redis-server`, `sidekiq`, `npm` and `micromamba`. Packages, migrated databases
and the logs of the last run stay in `build/redis-applications`.
"""

import argparse
import inspect
import itertools
import shutil
import statistics
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

import trio

from cluster.launch import launch_cluster
from tests.kit.ports import free_port
from tests.measure.markdown import print_head, print_row
from tests.redis.applications.application import BUILD, JobFailed
from tests.redis.applications.balancer import frozen, haproxy, killed, wait_for_nodes
from tests.redis.applications.with_gitea import Gitea
from tests.redis.applications.with_litellm import LiteLLM
from tests.redis.applications.with_prefect import Prefect
from tests.redis.applications.with_pretix import Pretix
from tests.redis.applications.with_sidekiq import Sidekiq
from tests.redis.applications.with_superset import Superset
from tests.redis.applications.with_traefik import Traefik
from tests.redis.applications.with_vendure import Vendure
from tests.redis.differential import redis_process

APPLICATIONS = {
    each.name: each
    for each in (Pretix, Prefect, LiteLLM, Superset, Vendure, Gitea, Sidekiq, Traefik)
}
OPTIONS = (
    *("--resp-ordered", "127.0.0.1:0", "--resp-redeliver", "all"),
    *("--value-max", "16MiB", "--memory-max", "512MiB"),
)
"""As in the files of `docs/deploy`."""
TROUBLE_S = 20
"""A node stays away at least this long, so that HAProxy and the other nodes give it up."""
RECOVERY_S = 150
"""No job may fail later than this after a node has gone."""
JOBS_IN_A_ROW = 3
"""An application works again when so many have succeeded."""
NUMBERS = itertools.count()


def say(name, text):
    print(f"{name:10}{text}", flush=True)  # noqa: T201


def emptied(folder):
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(parents=True)
    return folder


@contextmanager
def redis_with_disk(program, folder):
    """Yields its port."""
    port = free_port()
    with redis_process(program, port, "--dir", emptied(folder), "--appendonly", "yes"):
        yield port


def prepared(kind, given):
    """Install an application, unless an earlier run has; returns the folder with its database."""
    folder = BUILD / kind.name / "prepared"
    done = folder / "recipe"
    recipe = f"{kind.requirements}\n{inspect.getsource(kind.prepare)}"
    if not done.exists() or done.read_text() != recipe:
        say(kind.name, "is being installed")
        with redis_with_disk(given.redis, folder.with_name("redis")) as port:
            application = kind(emptied(folder), port)
            application.install()
            application.prepare()
        done.write_text(recipe)
    return folder


def seconds_of_job(application):
    began = time.monotonic()
    application.job(next(NUMBERS))
    application.check_processes()
    return time.monotonic() - began


def compare(ours, theirs, jobs):
    """Let both work in turn; returns the median seconds with the nodes and with Redis."""
    _cold, *pairs = [(seconds_of_job(ours), seconds_of_job(theirs)) for _ in range(jobs + 1)]
    our_s, their_s = map(statistics.median, zip(*pairs, strict=True))
    say(
        ours.name, f"a job: nodes {our_s:.2f} s, Redis {their_s:.2f} s, {our_s / their_s:.1f} times"
    )
    return our_s, their_s


def go_on(application):
    """Do jobs until they succeed again; returns the successful jobs' times and the failures."""
    began = time.monotonic()
    seconds = []
    failures = 0
    in_a_row = 0
    while in_a_row < JOBS_IN_A_ROW or time.monotonic() < began + TROUBLE_S:
        try:
            seconds.append(seconds_of_job(application))
            in_a_row += 1
        except JobFailed as error:
            after_s = time.monotonic() - began
            say("", f"a job has failed after {after_s:.0f} s: {str(error)[:120]}")
            application.check_processes()
            assert after_s < RECOVERY_S, "the application does not recover"
            failures += 1
            in_a_row = 0
            time.sleep(1)
    return seconds, failures


def strike(application, node, trouble, job_s):
    """Take a node away in the middle of a job, and bring it back when the application works.

    Returns the numbers of successful and failed jobs.
    """
    with ThreadPoolExecutor(1) as thread:
        report = thread.submit(go_on, application)
        time.sleep(min(job_s, TROUBLE_S) / 2)
        with trouble(node):
            seconds, failures = report.result()
    outcome = f"{len(seconds)} jobs done, {failures} failed; the slowest took {max(seconds):.1f} s"
    say(application.name, f"{node.id} {trouble.__name__}: {outcome}")
    return len(seconds), failures


def play(kind, given, origin, nodes):
    @contextmanager
    def started(name, port):
        folder = emptied(origin.with_name(name))
        shutil.copytree(origin, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("output"))
        with kind(folder, port) as application:
            application.start()
            yield application

    with ExitStack() as stack:
        haproxy_folder = emptied(origin.with_name("haproxy"))
        balancer = stack.enter_context(haproxy(nodes, haproxy_folder))
        with (
            redis_with_disk(given.redis, origin.with_name("redis")) as port,
            started("at-redis", port) as theirs,
        ):
            ours = stack.enter_context(started("at-nodes", balancer))
            job_s, redis_s = compare(ours, theirs, given.jobs)
            theirs.check_without_outages()
            ours.check_without_outages()
        outages = []
        for trouble, node in itertools.product((killed, frozen), nodes):
            outages.append(strike(ours, node, trouble, job_s))
            wait_for_nodes(haproxy_folder, len(nodes))
            seconds_of_job(ours)
            if report := ours.check_after_outage():
                say("", report)
    done, failed = zip(*outages, strict=True)
    failures = f"{sum(failed)} of {sum(done) + sum(failed)}"
    print_head("application", "Redis, s", "HyperCache, s", "ratio", "failed jobs in outages")
    print_row(kind.__name__, redis_s, job_s, job_s / redis_s, failures)


async def at_nodes(kind, given, origin):
    folder = emptied(origin.with_name("nodes"))
    options = [*OPTIONS, "--data-dir", f"{folder}/{{node}}"]
    async with launch_cluster(3, options=options, log_dir=folder) as cluster:
        await trio.to_thread.run_sync(play, kind, given, origin, cluster.nodes)


def has_passed(kind, given):
    try:
        trio.run(at_nodes, kind, given, prepared(kind, given))
    except Exception:  # noqa: BLE001 - it is reported, and the other applications still run
        traceback.print_exc()
        say(kind.name, f"FAILED; see {BUILD / kind.name}/*/output")
        return False
    say(kind.name, "ok")
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", help=f"of {', '.join(APPLICATIONS)}; default: all")
    parser.add_argument("--redis", metavar="PATH", default="redis-server", help="of that program")
    parser.add_argument("--jobs", type=int, default=10, help="how many are timed")
    given = parser.parse_args()
    if not {*given.names} <= {*APPLICATIONS}:
        parser.error(f"the applications are {', '.join(APPLICATIONS)}")
    if given.jobs < 1:
        parser.error("--jobs has to be at least 1")
    for program in ("haproxy", given.redis):
        if not shutil.which(program):
            parser.error(f"{program} was not found: install it, or add its folder to PATH")
    verdicts = [has_passed(APPLICATIONS[name], given) for name in given.names or APPLICATIONS]
    return not all(verdicts)


if __name__ == "__main__":
    sys.exit(main())
