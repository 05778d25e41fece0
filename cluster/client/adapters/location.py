"""Where the cache of a framework is: at addresses, or at a node of `cluster.local.shared`."""

import copy
import os
import re
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Any, Final, Protocol, runtime_checkable

from cluster.client import blocking
from cluster.client.adapters.framework_store import FrameworkStore
from cluster.client.drivers import host
from cluster.client.methods.arguments import TIMEOUT_S_DEFAULT
from cluster.errors import ClusterError, ConfigError

CHECK_EVERY_S: Final = 1.0
"""Seconds for which a shared node counts as running, or as failed, without a new look."""

_POLL_S: Final = 0.02


@runtime_checkable
class Startable(Protocol):
    """A node that runs once it is asked for; the client does not import `cluster.local`."""

    def start(self) -> Any:
        """Return the node when it serves, with its `address` and `token`."""

    def __hash__(self) -> int: ...


def nodes_in(location: str | Startable | Iterable[str | Startable]) -> tuple[str | Startable, ...]:
    """Return the parts of a setting: a list, addresses with commas, a URL, or a shared node."""
    if isinstance(location, str) and "://" not in location:
        location = re.split("[;,]", location) if location else ()
    elif isinstance(location, str | Startable):
        location = [location]
    return tuple(each.strip() if isinstance(each, str) else each for each in location)


class Location:
    """Gives the store at a location. A shared node is started at the first use, or when it is gone.

    Args:
        nodes: addresses, a URL, or one shared node.
        options: further arguments of `blocking.connect`.

    Raises:
        ConfigError: they cannot be used.
    """

    def __init__(self, nodes: Sequence[str | Startable], options: Mapping[str, Any]) -> None:
        self._options: Final = options
        self._checked_until = -inf
        self._checkers: Final[dict[int, int]] = {}
        """The thread that looks at the node, by process. A lock would stay held after a fork."""
        self._reached_by = ("", "")
        self._failure: ClusterError | None = None
        self._shared: Final = next((each for each in nodes if isinstance(each, Startable)), None)
        if self._shared is None:
            self._store = self._connect(nodes)
        elif len(nodes) > 1 or options.get("token") is not None:
            raise ConfigError("a shared node is the whole location, and has a token of its own")

    @property
    def store(self) -> FrameworkStore:
        """The store; raises the error of a shared node that does not start."""
        while self._shared is not None and host.now() >= self._checked_until:
            process, thread = os.getpid(), threading.get_ident()
            try:
                if self._checkers.setdefault(process, thread) == thread:
                    self._check(self._shared)
                    break
            finally:
                if self._checkers.get(process) == thread:
                    del self._checkers[process]
            time.sleep(_POLL_S)
        if (failure := self._failure) is not None:
            raise copy.copy(failure)  # else its traceback would grow with each call
        return self._store

    def _check(self, shared: Startable) -> None:
        try:
            node = shared.start()
            address, token = reached_by = node.address, node.token
            if reached_by != self._reached_by:
                # Values are unpickled: whoever else gets this port must not pass for the node.
                self._store = self._connect([address], token=token, mutual_auth=True)
                self._reached_by = reached_by
            self._failure = None
        except ClusterError as error:
            self._failure = error
        self._checked_until = host.now() + CHECK_EVERY_S

    def _connect(self, nodes: Sequence[Any], **access: Any) -> FrameworkStore:
        client = blocking.connect(*nodes, required=False, **{**self._options, **access})
        return FrameworkStore(client, self._options.get("timeout", TIMEOUT_S_DEFAULT))
