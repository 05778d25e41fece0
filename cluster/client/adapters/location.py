"""Connects a framework backend to node addresses, or to a `cluster.local.shared` node."""

import os
import re
import threading
from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Any, Final, Protocol, Self, runtime_checkable

from cluster.client import blocking
from cluster.client.adapters.framework_store import FrameworkStore
from cluster.client.drivers import host
from cluster.client.methods.arguments import TIMEOUT_S_DEFAULT
from cluster.client.values import encode_prefix
from cluster.core.membership.home import Home
from cluster.errors import ClusterError, ConfigError, Timeout

CHECK_EVERY_S: Final = 1.0
"""Seconds for which a shared node's status is cached."""

_STARTING: Final = "the shared node is still starting; its start() waits for that"


@runtime_checkable
class Startable(Protocol):
    """A node that starts on demand. This protocol avoids importing `cluster.local`."""

    def start(self) -> Any:
        """Wait until the node is serving, and return it with its `address` and `token`."""

    def __hash__(self) -> int: ...


def nodes_in(location: Any) -> tuple[str | Startable, ...]:
    """Split a location setting: a list, comma-separated addresses, a URL or a shared node."""
    if not location:
        return ()
    if isinstance(location, str) and "://" not in location:
        location = re.split("[;,]", location)
    elif isinstance(location, str) or not isinstance(location, Iterable):
        location = [location]
    return tuple(each.strip() if isinstance(each, str) else each for each in location)


class Location:
    """Provides the store for a location, and starts or restarts a shared node when needed.

    Args:
        nodes: addresses, a URL, or one shared node.
        options: further arguments for `blocking.connect`.

    Raises:
        ConfigError: the nodes or options are invalid.
    """

    def __init__(self, nodes: Sequence[str | Startable], options: Mapping[str, Any]) -> None:
        self._options: Final = options
        self._checked_until = -inf
        self._checks: Final[dict[int, threading.Event]] = {}
        """Signals the end of a running node check. Keyed by pid, as threads do not survive
        a fork.
        """
        self._reached_by = ("", "")
        self._shared: Final = next((each for each in nodes if isinstance(each, Startable)), None)
        if self._shared is not None and (len(nodes) > 1 or options.get("token") is not None):
            raise ConfigError("a shared node must be the only location, and uses its own token")
        self._client = self._connect(nodes) if self._shared is None else Timeout(_STARTING)
        self._store: Final = FrameworkStore(self._client, options.get("timeout", TIMEOUT_S_DEFAULT))
        self._config_error = ""

    def copy_at(self, address: str) -> "Location":
        """Return an unused location with the same options, for a simulated process."""
        return Location([address], self._options)

    def begin_call(self) -> FrameworkStore:
        """Begin a call and return the store. Waiting for a shared node counts towards its timeout.

        Without the `timeout` option, the first start is exempt. Otherwise a script that is the
        node's only user would always fail, and exit before the node had loaded its records.

        Raises:
            ConfigError: the shared node's directory or an option is invalid.
        """
        self._store.begin_call()
        if self._shared is not None and host.now() >= self._checked_until:
            done = self._checks.setdefault(os.getpid(), new := threading.Event())
            if done is new:
                try:  # in a thread, so that the start continues if the call times out
                    threading.Thread(target=self._check, args=[self._shared], daemon=True).start()
                except RuntimeError:  # threads cannot start during interpreter shutdown
                    self._check(self._shared)
            if self._checked_until == -inf and "timeout" not in self._options:
                done.wait()  # `start` has a deadline
                self._store.begin_call()
            done.wait(self._store.left_s)
        if self._config_error:
            raise ConfigError(self._config_error)
        return self._store

    def would_clear(self, front: str, other: Self, other_front: str) -> bool:
        """Return whether clearing the keys with `front` would delete those of another cache.

        Different addresses can lead to one cluster, so this asks the nodes.
        """
        if not other._full_prefix(other_front).startswith(self._full_prefix(front)):
            return False
        if other is self:
            return True
        own, others = self._home(front), other._home(other_front)
        if own is None or others is None:
            return True
        return not own.objection(others.name, others.cluster_ids, others.ring)

    def _full_prefix(self, front: str) -> bytes:
        return encode_prefix(self._options.get("prefix", "")) + encode_prefix(front)

    def _home(self, readable_key: str) -> Home | None:
        client = self.begin_call().client
        client.exists(readable_key)  # connects
        return client._driver.core.home  # noqa: SLF001 - of this package

    def _check(self, shared: Startable) -> None:
        """Start the shared node if necessary, and reconnect if its address or token has changed."""
        try:
            node = shared.start()
            reached_by = node.address, node.token
            if reached_by != self._reached_by:
                self._client = self._connect([node.address], token=node.token)
            self._reached_by, self._config_error = reached_by, ""
            self._store.use(self._client)
        except (ConfigError, TypeError) as error:  # TypeError means an unknown option
            self._config_error = str(error)
        except ClusterError as error:
            self._config_error = ""
            self._store.use(error)
        finally:
            self._checked_until = host.now() + CHECK_EVERY_S
            self._checks.pop(os.getpid()).set()

    def _connect(self, nodes: Sequence[Any], **access: Any) -> blocking.Cache:
        return blocking.connect(*nodes, required=False, **{**self._options, **access})
