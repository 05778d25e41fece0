"""The methods of a world that run application code. `chaos.simulated.workers` implements them."""

import abc
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Any

from chaos.errors import NotPossible, ScenarioError

Errors = type[BaseException] | tuple[type[BaseException], ...]


class Worker(abc.ABC):
    """A simulated application process, created by `World.start_worker`.

    Attributes:
        name: `c1`, `c2` and so on. Pass it to faults such as `pause`, `crash` and `isolate`.
    """

    name: str

    @abc.abstractmethod
    async def wait(self) -> Any:
        """Return the function's result, or raise its exception.

        Return None if the scenario has crashed the worker. After a random crash, wait for the
        restarted function.
        """

    @abc.abstractmethod
    def send_signal(self, number: int) -> None:
        """Send a signal, such as `signal.SIGTERM`, unless the worker has ended.

        Its handler runs in the worker's main thread. Without one, a fatal signal crashes the
        worker. After a signal, `SystemExit` and `KeyboardInterrupt` do not fail the run.
        """


class Application:
    """Runs the application under test."""

    def start_worker(
        self, function: Callable[..., Any], *arguments: Any, restart_on: Errors = ()
    ) -> Worker:
        """Start a blocking or trio function as a simulated process with its own clients.

        An uncaught exception fails the run, unless `Worker.wait` is waiting to raise it. Those in
        `restart_on` restart the worker after a second instead, at most 50 times. The scenario must
        not end while a worker is running.
        """
        del function, arguments, restart_on
        raise NotPossible("workers run only in the simulation, not with --processes")

    async def run_worker(
        self, function: Callable[..., Any], *arguments: Any, restart_on: Errors = ()
    ) -> Any:
        """Run a function in a new worker, and return its result."""
        __tracebackhide__ = True
        return await self.start_worker(function, *arguments, restart_on=restart_on).wait()

    async def run_workers(
        self, function: Callable[..., Any], *arguments: Any, count: int = 2, restart_on: Errors = ()
    ) -> list[Any]:
        """Run a function in `count` concurrent workers, and return their results."""
        __tracebackhide__ = True
        if type(count) is not int or count < 1:
            raise ScenarioError(f"run_workers: count must be 1 or more, not {count!r:.80}")
        workers = [
            self.start_worker(function, *arguments, restart_on=restart_on) for _ in range(count)
        ]
        return [await worker.wait() for worker in workers]

    def allow_real(self, *services: str) -> None:
        """Declare real services that workers use on purpose, so that they are not refused.

        Args:
            services: each is a `host:port`, `host:*` (except Redis), the path of a Unix socket, a
                program, `threads`, `locks` or `queues`. Declare them before the workers use them.
        """
        del services
        raise NotPossible("workers run only in the simulation, not with --processes")

    def at_worker_exit(self, callback: Callable[[], object]) -> None:
        """Call a function when the calling worker returns or is killed.

        Use it for what the operating system would do, such as closing a database connection. It
        runs in the scenario's thread.
        """
        del callback
        raise NotPossible("at_worker_exit must be called in a worker")

    def random_faults(
        self, *kinds: str, without: str | Iterable[str] = (), max_ttl: float | None = None
    ) -> AbstractAsyncContextManager[None]:
        """Inject random faults during an `async with` block, and recover from them at its end.

        Args:
            kinds: by default `pause`, `crash`, `isolate`, `lose_replies`, `network`, `nodes` and,
                with an in-memory Redis, `failover`. These must be named: `sigterm`, `lose_writes`,
                `evict`, `evict_volatile` and `oom`.
            without: the kinds to leave out.
            max_ttl: the longest TTL that a pause can outlast, in seconds. The default is 60, but
                unlimited for locks.
        """
        del kinds, without, max_ttl
        raise NotPossible("random faults need `chaos.test`, or `chaos run` without --processes")
