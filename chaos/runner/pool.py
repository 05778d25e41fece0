"""Worker processes that play plans, each with a time limit.

Each worker is a fresh interpreter with its own hash seed, so that anything that depends on the
order of sets differs between workers. A task has a limit of processor time, which a busy machine
does not use up, and one of real time for tasks that wait for ever. Beyond either, its worker is
killed, the task is reported as lost, and another worker takes its place. A task is requested only
when a worker is free, so that a result can influence the next task.
"""

import faulthandler
import math
import multiprocessing
import os
import signal
import time
from collections.abc import Callable, Generator
from multiprocessing.connection import Connection, wait
from multiprocessing.context import SpawnProcess
from typing import Any, Final

import attrs

from cluster.unix import IS_UNIX, require_unix

if IS_UNIX:
    import resource


HASH_SEED: Final = "PYTHONHASHSEED"
SLOWER_MAX: Final = 10.0
"""The limit of real time, as a multiple of that of processor time."""

LOOK_S: Final = 0.5
"""Seconds between checks of how long workers have been silent."""

END_S: Final = 5.0
"""Seconds that a worker may take to end when it is told to."""


@attrs.frozen
class Lost:
    """The result of a task whose worker hung or died."""

    reason: str


@attrs.define(eq=False)
class _Worker[TaskT]:
    process: SpawnProcess
    pipe: "Connection[Any, Any]"
    task: TaskT | None = None
    patience_s: float = 0.0


class Pool[TaskT, DoneT]:
    """Runs a function on tasks in processes. Function, tasks and results must be picklable."""

    def __init__(
        self,
        work: Callable[[TaskT], DoneT],
        *,
        jobs: int,
        limit_s: Callable[[TaskT], float],
        hash_seed: int = 1,
        fresh_by: str = "",
    ) -> None:
        """Prepare the pool; `run` starts the processes.

        Args:
            work: a function of a module.
            jobs: most processes at a time.
            limit_s: returns the seconds of processor time that a task may take.
            hash_seed: hash seed of the first worker; each further one has the next.
            fresh_by: a `multiprocessing` start method. If given, each task gets a new process, with
                this process's hash seed and without a limit on processor time.
        """
        if not fresh_by:
            require_unix("this command")  # for the limit on CPU time
        self._work: Final = work
        self._jobs: Final = jobs
        self._limit_s: Final = limit_s
        self._hash_seed = hash_seed
        self._is_fresh: Final = bool(fresh_by)
        self._context: Final[Any] = multiprocessing.get_context(fresh_by or "spawn")

    def run(self, next_task: Callable[[], TaskT | None]) -> Generator[tuple[TaskT, DoneT | Lost]]:
        """Yield every task with its result, in the order in which they end.

        Args:
            next_task: returns the next task, or None if there is none now. The run ends when there
                is none and no worker is busy.
        """
        workers: list[_Worker[TaskT]] = []
        try:
            while True:
                self._hand_out(next_task, workers)
                busy = [worker for worker in workers if worker.task is not None]
                if not busy:
                    return
                for worker in self._heard(busy):
                    task = worker.task
                    assert task is not None, "only busy workers are heard"
                    done = self._result(worker)
                    worker.task = None
                    if isinstance(done, Lost) or self._is_fresh:
                        workers.remove(worker)
                        _end(worker)
                    yield task, done
        finally:
            for worker in workers:
                _end(worker)

    def _hand_out(
        self, next_task: Callable[[], TaskT | None], workers: list[_Worker[TaskT]]
    ) -> None:
        free = [worker for worker in workers if worker.task is None]
        not_started = self._jobs - len(workers)
        for _ in range(len(free) + not_started):
            task = next_task()
            if task is None:
                return
            if free:
                worker = free.pop()
            else:
                workers.append(worker := self._start())
            worker.task = task
            limit_s = self._limit_s(task)
            worker.patience_s = SLOWER_MAX * limit_s
            worker.pipe.send((task, limit_s))

    def _start(self) -> _Worker[TaskT]:
        ours, theirs = self._context.Pipe()
        serve = _serve_once if self._is_fresh else _serve
        process = self._context.Process(target=serve, args=(theirs, self._work), daemon=True)
        before = os.environ.get(HASH_SEED)
        if not self._is_fresh:
            os.environ[HASH_SEED] = str(self._hash_seed)
        self._hash_seed += 1
        try:
            process.start()
        finally:
            if before is None:
                os.environ.pop(HASH_SEED, None)
            else:
                os.environ[HASH_SEED] = before
        theirs.close()
        return _Worker(process, ours)

    def _heard(self, busy: list[_Worker[TaskT]]) -> list[_Worker[TaskT]]:
        """Return the workers that have sent a result or are out of time.

        Only time spent waiting here counts: a clock would also run on while the whole machine is
        suspended.
        """
        ready = wait([worker.pipe for worker in busy], LOOK_S)
        if not ready:
            for worker in busy:
                worker.patience_s -= LOOK_S
        return [worker for worker in busy if worker.pipe in ready or worker.patience_s <= 0.0]

    def _result(self, worker: _Worker[TaskT]) -> DoneT | Lost:
        if not worker.pipe.poll():
            _end(worker)
            return Lost("it hung and was killed")
        try:
            done: DoneT | Lost = worker.pipe.recv()
        except EOFError:
            _end(worker)
            code = worker.process.exitcode
            if code == -signal.SIGXCPU:
                return Lost("it ran too long and was terminated")
            return Lost(f"its process exited with code {code}")
        return done


def _serve(pipe: "Connection[Any, Any]", work: Callable[[Any], Any]) -> None:
    """Run tasks until the other end closes the pipe; Ctrl-C is handled by the parent."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    faulthandler.register(signal.SIGXCPU, chain=True)  # shows where a task went on and on
    while True:
        try:
            task, limit_s = pipe.recv()
        except EOFError:
            return
        _, hard_limit = resource.getrlimit(resource.RLIMIT_CPU)
        resource.setrlimit(
            resource.RLIMIT_CPU, (math.ceil(time.process_time() + limit_s), hard_limit)
        )
        pipe.send(work(task))


def _serve_once(pipe: "Connection[Any, Any]", work: Callable[[Any], Any]) -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the parent reports it
    task, _ = pipe.recv()
    pipe.send(work(task))


def _end(worker: _Worker[Any]) -> None:
    """End a worker: kill it if it is busy, else close its pipe."""
    if worker.task is not None:
        worker.process.kill()
    worker.pipe.close()
    worker.process.join(END_S)
    if worker.process.is_alive():
        worker.process.kill()
        worker.process.join()
