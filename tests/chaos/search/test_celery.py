"""Celery's worker, beat and result backend in simulated workers. Nothing listens at the address."""

import gc
import logging
import signal
import socket
import sys
import time

import pytest

from chaos.history.result import Verdict
from tests.chaos.kit import applications

celery = pytest.importorskip("celery")
bootsteps = pytest.importorskip("celery.bootsteps")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::celery.platforms.SecurityWarning"),  # when run as root
]


def attempt(scenario, seed=1):
    return applications.attempt(scenario, seed, redis=True, nodes=0)


def holds_twice(scenario, seed=1):
    """The second run must repeat the first, although the app is the same."""
    first, second = (applications.holds(scenario, seed, redis=True, nodes=0) for _ in range(2))
    steps = [
        [(name, each.call, each.content, each.at_s) for name, each in result.points]
        for result in (first, second)
    ]
    assert steps[0] == steps[1]


@pytest.fixture
def url():
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield "redis://{}:{}".format(*held.getsockname())


@pytest.fixture
def app(url):
    with celery.Celery("shop", broker=url, backend=url, set_as_current=False, fixups=[]) as app:

        @app.task(name="nap", bind=True, shared=False)
        def nap(self, seconds):
            time.sleep(seconds)
            return self.request.hostname

        yield app


def work(app, name, *options):
    app.worker_main(["--quiet", "worker", "--pool=solo", f"--hostname={name}@host", *options])


def test_sending_a_task_is_repeatable(app):
    async def scenario(world):
        await world.run_workers(lambda: app.send_task("nap", [1]).id)

    holds_twice(scenario)


def test_shared_tasks_use_the_current_app_of_the_test(app, monkeypatch):
    monkeypatch.setattr(celery._state._tls, "current_app", app)

    async def scenario(world):
        await world.run_worker(lambda: celery.current_app.tasks["nap"].delay(0).id)
        assert await world.run_worker(lambda: app.backend.client.llen("celery")) == 1

    holds_twice(scenario)


def test_threads_run_tasks_together_and_results_arrive(app):
    def ask():
        began_s = time.monotonic()
        naps = celery.group([app.signature("nap", [2])] * 3, app=app)
        assert naps().get(timeout=10) == ["a@host"] * 3
        assert time.monotonic() - began_s < 2.5

    async def scenario(world):
        worker = world.start_worker(work, app, "a", "--pool=threads", "--concurrency=3")
        await world.sleep(2)
        await world.run_worker(ask)
        worker.send_signal(signal.SIGTERM)
        await worker.wait()

    before = sys.stdout, [*logging.getLogger().handlers]
    holds_twice(scenario)
    assert (sys.stdout, logging.getLogger().handlers) == before


def test_a_result_can_be_awaited_by_another_worker(app):
    async def scenario(world):
        result = await world.run_worker(app.tasks["nap"].delay, 1)
        worker = world.start_worker(work, app, "a", "--without-mingle")
        assert await world.run_worker(result.get, 5) == "a@host"
        await world.crash(worker.name)

    holds_twice(scenario)
    gc.collect()  # a result unsubscribes when it is freed


def test_workers_have_separate_state(app):
    def ask(queue):
        return app.send_task("nap", [0], queue=queue).get(timeout=5)

    def active():
        return {name: len(tasks) for name, tasks in app.control.inspect().active().items()}

    async def scenario(world):
        first = world.start_worker(work, app, "a", "--queues=a", "--pool=threads")
        second = world.start_worker(work, app, "b", "--queues=b")
        assert [await world.run_worker(ask, each) for each in "ab"] == ["a@host", "b@host"]
        await world.run_worker(lambda: app.send_task("nap", [3], queue="a").id)
        assert await world.run_worker(active) == {"a@host": 1, "b@host": 0}
        first.send_signal(signal.SIGTERM)
        await first.wait()
        assert await world.run_worker(ask, "b") == "b@host"
        await world.crash(second.name)

    holds_twice(scenario)


def test_beat_starts_each_run_with_a_new_schedule(app, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    app.conf.beat_schedule = {name: {"task": "nap", "schedule": 60, "args": [0]} for name in "ab"}

    async def scenario(world):
        beat = world.start_worker(lambda: app.Beat(quiet=True).run())
        await world.sleep(190)
        beat.send_signal(signal.SIGTERM)
        await beat.wait()
        assert await world.run_worker(lambda: app.backend.client.llen("celery")) == 6

    holds_twice(scenario)
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(
    "seed", [2, *(pytest.param(n, marks=pytest.mark.nightly) for n in range(3, 13))]
)
def test_faults_are_repeatable(app, seed):
    async def scenario(world):
        await world.run_worker(lambda: [app.send_task("nap", [1]).id for _ in range(2)])
        async with world.random_faults():
            workers = [
                world.start_worker(work, app, name, f"--pool={pool}", restart_on=Exception)
                for name, pool in (("a", "solo"), ("b", "threads"))
            ]
            await world.sleep(8)
        for worker in workers:
            await world.crash(worker.name)

    holds_twice(scenario, seed)


def test_a_worker_that_cannot_start_raises_its_error(app):
    class Broken(bootsteps.StartStopStep):
        def start(self, _):
            raise LookupError("no licence")

    app.steps["worker"].add(Broken)

    async def scenario(world):
        world.start_worker(lambda: app.Worker(pool="solo", quiet=True).start())
        await world.sleep(5)
        pytest.fail("the task is lost")

    run = attempt(scenario).run
    assert (run.verdict, "LookupError: no licence" in run.error) == (Verdict.FAILED, True), (
        run.error
    )


def test_the_prefork_pool_is_refused_with_advice(app):
    async def scenario(world):
        await world.run_worker(work, app, "a", "--pool=prefork", "--concurrency=1")

    assert "solo pool" in attempt(scenario).run.error
