"""The thread in which a node runs, from its start to its end."""

import contextlib
import os
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from typing import Final

import trio
from loguru import logger

from cluster.assembly.boots import Boots, ProgramFaults, leaves_of, shut_down
from cluster.assembly.node import Node
from cluster.config import Config
from cluster.environment import MachineClock
from cluster.errors import ClusterError, NodeFailed
from cluster.process.descriptors import current_budget
from cluster.process.otlp import check_exporter
from cluster.process.preloading import preload_node

START_TIMEOUT_S: Final = 120.0
END_TIMEOUT_S: Final = 60.0
"""Longer than all timeouts of a clean shutdown together."""


class NodeThread(threading.Thread):
    """Runs one node. Other threads call its methods. It does not keep the program from ending."""

    def __init__(self, config: Config, *, log: bool, faults: ProgramFaults | None = None) -> None:
        super().__init__(name=f"cluster.local {config.node_id}", daemon=True)
        self._config: Final = config
        self._log: Final = log
        self._faults: Final = faults
        self._addresses: dict[str, str] = {}
        self._listens: Final = threading.Event()
        self._serves: Final = threading.Event()
        """Both are also set when the thread ends."""
        self._failure: BaseException | None = None
        self._token: trio.lowlevel.TrioToken | None = None
        self._is_to_end = False
        self._told_to_end: Final = trio.Event()

    def wait_listening(self) -> dict[str, str]:
        """Return the addresses of the ports by their options, or raise why there are none."""
        self._wait(self._listens, "listen")
        return self._addresses

    def wait_serving(self) -> None:
        """Return when the node serves, or raise why it does not."""
        self._wait(self._serves, "find its cluster")

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function in the node's event loop, or here if that has ended."""
        assert self._token is not None, "the node has listened"
        result = Future[T]()

        def run() -> None:
            try:
                result.set_result(function())
            except Exception as error:  # noqa: BLE001 - raised in the other thread
                result.set_exception(error)

        try:
            self._token.run_sync_soon(run)  # `trio.from_thread` would refuse a test on trio
        except trio.RunFinishedError:
            run()
        return result.result(END_TIMEOUT_S)

    def end(self) -> None:
        """Shut the node down, and raise its failure unless that was raised before."""
        self._is_to_end = True  # for a thread that has no token yet
        if self._token is not None:
            with contextlib.suppress(trio.RunFinishedError):
                self._token.run_sync_soon(self._told_to_end.set)
        if self.is_alive():
            self.join(END_TIMEOUT_S)
        if self.is_alive():
            raise NodeFailed(f"node {self._config.node_id} did not stop within {END_TIMEOUT_S:g} s")
        self._raise_failure()

    def _wait(self, event: threading.Event, what: str) -> None:
        if not event.wait(START_TIMEOUT_S):
            raise NodeFailed(f"node {self._config.node_id} did not {what} in {START_TIMEOUT_S:g} s")
        self._raise_failure()

    def _raise_failure(self) -> None:
        failure = self._failure
        self._failure = None
        if failure is not None:
            raise failure

    def run(self) -> None:
        """Run the node, and keep its failure for the thread that waits."""
        try:
            with _LOG.wanted(self._log):
                trio.run(self._serve, clock=MachineClock())
        except BaseException as error:  # noqa: BLE001 - raised in the other thread
            self._failure = _for_people(error)
        finally:
            self._listens.set()
            self._serves.set()

    async def _serve(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        if self._is_to_end:
            return
        if self._config.otlp is not None:
            check_exporter()
        budget = current_budget(has_transport=self._config.transport is not None)
        with contextlib.closing(await Boots.open(self._config, budget)) as boots:
            boots.faults = self._faults
            node = await boots.run(self._attend)
        if node.unsaved:
            raise NodeFailed(node.unsaved)

    @contextlib.asynccontextmanager
    async def _attend(self, node: Node) -> AsyncIterator[trio.Nursery]:
        """During the block, tell other threads how far the node is, and stop it on request."""
        preload_node()

        async def stop_at(event: trio.Event) -> None:
            await event.wait()
            await shut_down(node)

        async def announce() -> None:
            await node.bound.wait()
            self._addresses = {"bind": node.address, "http": node.http_address}
            self._addresses.update(node.resp_addresses.items())
            self._listens.set()
            await node.serving.wait()
            self._serves.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(stop_at, self._told_to_end)
            nursery.start_soon(stop_at, node.drained)
            nursery.start_soon(announce)
            yield nursery


def _for_people(error: BaseException) -> BaseException:
    """Return one plain error for what a person can mend; any other stays as it is."""
    first, *others = leaves_of(error)
    if others or not isinstance(first, OSError | ClusterError):
        return error
    return NodeFailed(first.strerror or str(first)) if isinstance(first, OSError) else first


class _Log:
    """Switches off the lines of this package while nodes run and none of them wants a log.

    Loguru has one logger for a process, which by default prints everything.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._wishes: list[bool] = []
        self._is_off = False

    @contextlib.contextmanager
    def wanted(self, wish: bool) -> Iterator[None]:
        """Count a running node during the block; `wish` says whether it wants the log."""
        with self._lock:
            self._wishes.append(wish)
            self._switch()
        try:
            yield
        finally:
            with self._lock:
                self._wishes.remove(wish)
                self._switch()

    def forked(self) -> None:
        """Forget the nodes: a forked process has none of their threads."""
        self._lock = threading.Lock()
        self._wishes = []
        self._switch()

    def _switch(self) -> None:
        """Turn the log off while there are nodes and none of them wants it."""
        was_off = self._is_off
        self._is_off = bool(self._wishes) and not any(self._wishes)
        if self._is_off and not was_off:
            logger.disable("cluster")
        elif was_off and not self._is_off:
            logger.enable("cluster")


_LOG: Final = _Log()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_LOG.forked)
