"""Nodes that run in threads of the program, as its main code sees them.

The thread itself is in `node_thread`, which is imported when the first node starts.
"""

import math
import os
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

import attrs

from cluster.config import Config, load
from cluster.errors import ConfigError, WrongContext
from cluster.local.flags import FREE_PORT, flags_of, redis_url, texts_of
from cluster.net.simulation.fault_rules import CLIENTS, FaultRule, FaultTally, names
from cluster.net.simulation.network_faults import Names, NetworkFaults
from cluster.process.starting import kept_port

if TYPE_CHECKING:
    from cluster.assembly.boots import ProgramFaults
    from cluster.local.node_thread import NodeThread


_DEFAULTS: Final = {"node_id": "local", "bind": FREE_PORT, "http": "off"}


class ThreadNode:
    """A node running in a thread, created by `node`. It stops when its `with` block exits.

    Attributes:
        id: node id.
        address: `host:port` for `connect`. All addresses stay the same after `stop` and `start`.
        http_address: the HTTP address; empty if disabled.
        resp_address: the cache port address; empty if disabled.
        resp_ordered_address: the ordered port address; empty if disabled.
    """

    def __init__(self, config: Config, log: bool) -> None:
        self.id: Final = config.node_id
        self.address = self.http_address = self.resp_address = self.resp_ordered_address = ""
        self._config = config
        self._log: Final = log
        self._process: Final = os.getpid()
        self._thread: NodeThread | None = None
        self._faults: ProgramFaults | None = None
        self._kept_ports: list[socket.socket] = []

    def __repr__(self) -> str:
        return f"<node {self.id} at {self.address}, {'running' if self.running else 'stopped'}>"

    @property
    def redis_url(self) -> str:
        """The URL of the cache port; raises `ConfigError` without the option `resp`."""
        return redis_url("resp", self.resp_address, is_encrypted=self._config.tls_cert is not None)

    @property
    def ordered_redis_url(self) -> str:
        """The URL of the ordered port; it needs the option `resp_ordered`."""
        is_encrypted = self._config.tls_cert is not None
        return redis_url("resp_ordered", self.resp_ordered_address, is_encrypted=is_encrypted)

    @property
    def running(self) -> bool:
        """Whether it runs in this process."""
        return self._thread is not None and self._thread.is_alive()

    def start(self) -> None:
        """Restart a stopped node and wait until it is ready. Raises the same errors as `node`."""
        if not self.running:
            self._begin()
            self._wait_serving()

    def stop(self) -> None:
        """Shut the node down; without `data_dir` it loses its records. It keeps its ports.

        Raises:
            NodeFailed: it had failed, could not save its last changes, or did not stop.
            WrongContext: this process was forked off from the one that runs the node.
        """
        self._check_process()
        if self._thread is None:
            return
        try:
            self._end()
        finally:
            addresses = (self.address, self.http_address, *self._config.resp_addresses.values())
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
        """Start the thread, wait until the node listens, and keep its ports for later starts."""
        self._check_process()
        _check_system()
        from cluster.local.node_thread import NodeThread  # noqa: PLC0415 - fails under gevent

        self.close()
        self._thread = thread = NodeThread(self._config, log=self._log, faults=self._faults)
        with ExitStack() as unless_started:
            unless_started.callback(self._end)
            thread.start()
            addresses = thread.wait_listening()
            unless_started.pop_all()
        self.address = addresses["bind"]
        self.http_address = addresses["http"]
        self.resp_address = addresses.get("resp", "")
        self.resp_ordered_address = addresses.get("resp_ordered", "")
        self._config = attrs.evolve(
            self._config,
            bind=self.address,
            http=self.http_address or None,
            resp=self.resp_address or None,
            resp_ordered=self.resp_ordered_address or None,
        )

    def _wait_serving(self) -> None:
        assert self._thread is not None, "it has begun"
        with ExitStack() as unless_started:
            unless_started.callback(self._end)
            self._thread.wait_serving()
            unless_started.pop_all()

    def _end(self) -> None:
        thread = self._thread
        self._thread = None
        if thread is not None:
            thread.end()

    def _add_rule(self, rule: FaultRule) -> Callable[[], None]:
        """Put a rule in force, also for later starts; return the function that ends it."""
        if self._faults is None:
            raise ConfigError(
                "fault injection is disabled on these nodes: start them with chaos=True"
            )
        fault = self._call(partial(self._faults.table.add, rule))
        return partial(self._call, fault.stop)

    def _call[T](self, function: Callable[[], T]) -> T:
        """Call a function in the node's thread, or here if the node is stopped."""
        self._check_process()
        return function() if self._thread is None else self._thread.call(function)

    def _free_ports(self) -> None:
        while self._kept_ports:
            self._kept_ports.pop().close()

    def _check_process(self) -> None:
        if os.getpid() != self._process:
            raise WrongContext("only the process that created a node can start and stop it")


class ClusterFault:
    """A `ThreadCluster` fault, active until `stop` or the end of its `with` block."""

    def __init__(self, tally: FaultTally, ends: ExitStack) -> None:
        self._tally: Final = tally
        self._ends: Final = ends

    @property
    def frames(self) -> int:
        """The number of frames affected."""
        return self._tally.frames

    def stop(self) -> None:
        """End the fault. This is idempotent."""
        self._ends.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


@attrs.frozen
class ThreadCluster(NetworkFaults[ClusterFault]):
    """Nodes running in threads, created by `nodes`. They stop when the `with` block exits.

    Faults require the `chaos` option and work as in scenarios. Select nodes with `n1` or `n*`, all
    clients with `c*`, and both with `*`. Invalid arguments raise `ConfigError`.

    Attributes:
        nodes: `n1`, `n2` and so on.
    """

    nodes: tuple[ThreadNode, ...]
    _faults: ExitStack = attrs.field(factory=ExitStack, init=False, eq=False, repr=False)

    @property
    def addresses(self) -> list[str]:
        """The addresses of all nodes, for `connect`."""
        return [each.address for each in self.nodes]

    def bridge(self, node: str, left: Names, right: Names) -> ClusterFault:
        """Partition two sides, except for one node that both can reach."""
        middle = self._hosts(self._node(node).id)
        sides = self._hosts(left) - middle, self._hosts(right) - middle
        return self._begin(f"bridge {left} <-> {node} <-> {right}", *sides, both=True, kind="cut")

    def isolate(self, node: str) -> ClusterFault:
        """Isolate a node from all other nodes and clients."""
        alone = self._hosts(self._node(node).id)
        rest = self._hosts("*") - alone
        return self._begin(f"isolate {node}", alone, rest, both=True, kind="cut")

    def stop_node(self, node: str) -> None:
        """Shut a node down cleanly; see `ThreadNode.stop`."""
        self._node(node).stop()

    def restart(self, node: str) -> None:
        """Start a stopped node; see `ThreadNode.start`."""
        self._node(node).start()

    def heal(self) -> None:
        """End all faults; lost frames stay lost."""
        self._faults.close()

    def _node(self, name: str) -> ThreadNode:
        by_id = {each.id: each for each in self.nodes}
        if name not in by_id:
            raise ConfigError(f"unknown node {name!r:.80}; choose from {', '.join(by_id)}")
        return by_id[name]

    def _on_wire(
        self, text: str, sources: Names, targets: Names, both: bool, **rule: Any
    ) -> ClusterFault:
        text = f"{text} {sources} {'<->' if both else '->'} {targets}"
        return self._begin(text, self._hosts(sources), self._hosts(targets), both, **rule)

    def _begin(
        self, text: str, sources: frozenset[str], targets: frozenset[str], both: bool, **fields: Any
    ) -> ClusterFault:
        """Give all nodes a fault rule for one direction, or for both."""
        directions = [(sources, targets)]
        if both:
            directions.append((targets, sources))
        with ExitStack() as undo:
            try:
                tally = FaultTally(text, fields.pop("times", math.inf))
                for senders, receivers in directions:
                    rule = FaultRule(sources=senders, targets=receivers, tally=tally, **fields)
                    for each in self.nodes:
                        undo.callback(each._add_rule(rule))  # noqa: SLF001 - of this module
            except ValueError as error:
                raise ConfigError(str(error)) from None
            return self._faults.enter_context(ClusterFault(tally, undo.pop_all()))

    def _hosts(self, patterns: Names) -> frozenset[str]:
        """Return ids and addresses: a node that has just started knows only the latter."""
        known = {each.id: each.address for each in self.nodes} | {CLIENTS: CLIENTS}
        found: list[str] = []
        for pattern in map(str, names(patterns)):
            matches = [name for name in known if fnmatchcase(name, pattern)]
            if not matches:
                ids = ", ".join(each.id for each in self.nodes)
                raise ConfigError(
                    f"unknown node or client {pattern!r:.80}; choose from {ids}, and c*"
                )
            found += [*matches, *(known[name] for name in matches)]
        return frozenset(found)

    def close(self) -> None:
        """Stop all nodes, and free their ports."""
        with ExitStack() as all_of_them:
            for each in self.nodes:
                all_of_them.push(each)
            if any(each.running for each in self.nodes):
                self.heal()  # or each step of the shutdown would wait for its timeout

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def node(*, log: bool = False, **options: object) -> ThreadNode:
    """Start a node in a thread on a free loopback port, and return when it is ready.

    Args:
        log: whether to log to loguru's sinks (standard error by default).
        options: those of `hypercache node`, as in `memory_max="64MiB"` or `data_dir=path`.
            `resp=True`, `resp_ordered=True` and `http=True` open these ports. Environment
            variables are not read.

    Raises:
        ConfigError: an option is unknown or wrong, or a file or directory cannot be used.
        NodeFailed: a port is in use, or the node was not ready in time.
        WrongContext: gevent has patched this process.
    """
    made = ThreadNode(_config_of(options), log)
    made.start()
    return made


def nodes(count: int = 3, *, log: bool = False, **options: object) -> ThreadCluster:
    """Start a cluster of nodes in threads, and return when all are ready.

    Arguments and errors are the same as for `node`. In option values, `{node}` expands to the node
    id, as in `data_dir="data/{node}"`.
    """
    if count < 1:
        raise ConfigError(f"a cluster needs at least one node, not {count}")
    _check_system()
    from cluster.assembly.boots import ProgramFaults  # noqa: PLC0415 - fails under gevent

    members: list[ThreadNode] = []
    dialled: set[Any] = set()
    with ExitStack() as unless_started:
        for number in range(1, count + 1):
            seeds = [each.address for each in members]
            own_options = {"node_id": f"n{number}", "bootstrap_expect": count, "seed": seeds}
            if taken := sorted(own_options.keys() & options.keys()):
                raise ConfigError(f"{taken[0]}: is set for each node of the cluster; leave it out")
            member = ThreadNode(_config_of(options | own_options, f"n{number}"), log)
            members.append(member)
            member._faults = ProgramFaults(dialled) if options.get("chaos") else None  # noqa: SLF001
            unless_started.enter_context(member)._begin()  # noqa: SLF001 - of this module
        for each in members:
            each._wait_serving()  # noqa: SLF001 - as above
            # For a restart: any other node leads back to the cluster.
            others = tuple(other.address for other in members if other is not each)
            each._config = attrs.evolve(each._config, seeds=others)  # noqa: SLF001 - as above
        unless_started.pop_all()
    return ThreadCluster(tuple(members))


def _config_of(options: Mapping[str, object], name: str = "{node}") -> Config:
    """Check and convert options. `name` replaces `{node}` in them; by default that stays."""
    texts = texts_of(options)
    for each in ("log_level", "log_format"):
        if each in texts:
            raise ConfigError(
                f"{each}: a node in a thread leaves logging to the program: give log=True, and "
                "set up loguru"
            )
    flags = [each.replace("{node}", name) for each in flags_of(texts)]
    return load(flags, {}, defaults=_DEFAULTS)


def _check_system() -> None:
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_anything_patched():
        raise WrongContext(
            "a node cannot run in a process that gevent has patched: use "
            "cluster.local.shared(directory)"
        )
