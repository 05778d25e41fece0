"""Nodes that run in threads of the program, as its main code sees them.

The thread itself is in `node_thread`, which is imported when the first node starts.
"""

import os
import socket
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final, Self

import attrs

from cluster.config import Config, load
from cluster.errors import ConfigError, WrongContext
from cluster.local.flags import FREE_PORT, flags_of, redis_url, texts_of
from cluster.process.starting import kept_port

if TYPE_CHECKING:
    from cluster.local.node_thread import NodeThread

_DEFAULTS: Final = {"node_id": "local", "bind": FREE_PORT, "http": "off"}


class ThreadNode:
    """A node in a thread of this process; made by `node`. A `with` block stops it at its end.

    Attributes:
        id: node id.
        address: `host:port` for `connect`. All addresses stay the same after `stop` and `start`.
        http_address: of the management port; empty if that is off.
        resp_address: for clients of Redis; empty if they are not served.
    """

    def __init__(self, config: Config, log: bool) -> None:
        self.id: Final = config.node_id
        self.address = self.http_address = self.resp_address = ""
        self._config = config
        self._log: Final = log
        self._process: Final = os.getpid()
        self._thread: NodeThread | None = None
        self._kept_ports: list[socket.socket] = []

    def __repr__(self) -> str:
        return f"<node {self.id} at {self.address}, {'running' if self.running else 'stopped'}>"

    @property
    def redis_url(self) -> str:
        """The URL for clients of Redis; raises `ConfigError` without the option `resp`."""
        return redis_url(self.resp_address, is_encrypted=self._config.tls_cert is not None)

    @property
    def running(self) -> bool:
        """Whether it runs in this process."""
        return self._thread is not None and self._thread.is_alive()

    def start(self) -> None:
        """Start a stopped node again, and wait until it serves. Raises as `node`."""
        if not self.running:
            self._begin()
            self._wait_serving()

    def stop(self) -> None:
        """Shut the node down; without `data_dir` it loses its records. It keeps its ports.

        Raises:
            NodeFailed: it had failed, its disk did not take the last changes, or it does not end.
            WrongContext: this process was forked off from the one that runs the node.
        """
        self._check_process()
        if self._thread is None:
            return
        try:
            self._end()
        finally:
            addresses = (self.address, self.http_address, self.resp_address)
            self._kept_ports = [kept_port(each) for each in addresses if each]

    def close(self) -> None:
        """Stop the node, and free its ports. In a forked process this leaves the node alone."""
        self._free_ports()
        if os.getpid() == self._process:
            self._end()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _begin(self) -> None:
        """Start the thread, and wait until the node listens."""
        self._check_process()
        _refuse_gevent()
        from cluster.local.node_thread import NodeThread  # noqa: PLC0415 - fails under gevent

        self.close()
        self._thread = thread = NodeThread(self._config, log=self._log)
        with ExitStack() as unless_started:
            unless_started.callback(self._end)
            thread.start()
            self.address, self.http_address, self.resp_address = thread.wait_listening()
            unless_started.pop_all()
        self._config = attrs.evolve(
            self._config,
            bind=self.address,
            http=self.http_address or None,
            resp=self.resp_address or None,
        )

    def _wait_serving(self) -> None:
        assert self._thread is not None, "it has begun"
        with ExitStack() as unless_started:
            unless_started.callback(self._end)
            self._thread.wait_serving()
            unless_started.pop_all()

    def _end(self) -> None:
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.end()

    def _free_ports(self) -> None:
        while self._kept_ports:
            self._kept_ports.pop().close()

    def _check_process(self) -> None:
        if os.getpid() != self._process:
            raise WrongContext("only the process that has made a node can start and stop it")


@attrs.frozen
class ThreadCluster:
    """Nodes in threads of this process; made by `nodes`. A `with` block stops them at its end.

    Attributes:
        nodes: `n1`, `n2` and so on.
    """

    nodes: tuple[ThreadNode, ...]

    @property
    def addresses(self) -> list[str]:
        """The addresses of all nodes, for `connect`."""
        return [each.address for each in self.nodes]

    def close(self) -> None:
        """Stop all nodes, and free their ports."""
        with ExitStack() as all_of_them:
            for each in self.nodes:
                all_of_them.push(each)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def node(*, log: bool = False, **options: object) -> ThreadNode:
    """Start a node in a thread, on a free port of the loopback; returns when it serves.

    Args:
        log: whether the node writes its log, to the sinks of loguru: by default standard error.
        options: those of `hypercache node`, as in `memory_max="64MiB"` or `data_dir=path`.
            `resp=True` and `http=True` open these ports. Environment variables are not read.

    Raises:
        ConfigError: an option is unknown or wrong, or a file or directory cannot be used.
        NodeFailed: a port is taken, or the node did not serve in time.
        WrongContext: gevent has patched this process.
    """
    made = ThreadNode(_config_of(options), log)
    made.start()
    return made


def nodes(count: int = 3, *, log: bool = False, **options: object) -> ThreadCluster:
    """Start a cluster of nodes in threads; returns when all serve.

    The arguments and errors are those of `node`. In the text of an option, `{node}` stands for the
    id of each node, as in `data_dir="data/{node}"`.
    """
    if count < 1:
        raise ConfigError(f"a cluster has at least one node, not {count}")
    made: list[ThreadNode] = []
    with ExitStack() as unless_started:
        for number in range(1, count + 1):
            seeds = [each.address for each in made]
            own = {"node_id": f"n{number}", "bootstrap_expect": count, "seed": seeds}
            if taken := sorted(own.keys() & options.keys()):
                raise ConfigError(f"{taken[0]}: is set for each node of the cluster; leave it out")
            made.append(ThreadNode(_config_of(options | own, f"n{number}"), log))
            unless_started.enter_context(made[-1])._begin()  # noqa: SLF001 - of this module
        for each in made:
            each._wait_serving()  # noqa: SLF001 - as above
            # For a restart: any other node leads back to the cluster.
            others = tuple(other.address for other in made if other is not each)
            each._config = attrs.evolve(each._config, seeds=others)  # noqa: SLF001 - as above
        unless_started.pop_all()
    return ThreadCluster(tuple(made))


def _config_of(options: Mapping[str, object], name: str = "{node}") -> Config:
    texts = texts_of(options)
    for each in ("log_level", "log_format"):
        if each in texts:
            raise ConfigError(
                f"{each}: a node in a thread leaves logging to the program: give log=True, and "
                "set up loguru"
            )
    flags = [each.replace("{node}", name) for each in flags_of(texts)]
    return load(flags, {}, defaults=_DEFAULTS)


def _refuse_gevent() -> None:
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_anything_patched():
        raise WrongContext(
            "a node cannot run in a process that gevent has patched: use "
            "cluster.local.shared(directory)"
        )
