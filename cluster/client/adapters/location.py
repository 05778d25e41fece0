"""Where the cache of a framework is: at addresses, or at a node of `cluster.local.shared`."""

import os
import re
import threading
from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Any, Final, Protocol, runtime_checkable

from cluster.client import blocking
from cluster.client.adapters.framework_store import FrameworkStore
from cluster.client.drivers import host
from cluster.client.methods.arguments import TIMEOUT_S_DEFAULT
from cluster.errors import ClusterError, ConfigError, Timeout

CHECK_EVERY_S: Final = 1.0
"""Seconds for which a shared node counts as running, or as failed, without a new look."""

_STARTING: Final = "the shared node is still starting; its start() waits for that"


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
        self._checks: Final[dict[int, threading.Event]] = {}
        """The end of the look at the node that is under way, by process: a fork has no thread."""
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
        """Return the store. The wait for a shared node counts for the timeout of the call.

        Without the option `timeout`, the first start may take its time: else a script would fail
        whenever it is the only user, and end before the node has loaded its records.

        Raises:
            ConfigError: its directory or an option cannot be used.
        """
        self._store.begin_call()
        if self._shared is not None and host.now() >= self._checked_until:
            done = self._checks.setdefault(os.getpid(), new := threading.Event())
            if done is new:
                try:  # in a thread, so that a start continues when the call has given up
                    threading.Thread(target=self._check, args=[self._shared], daemon=True).start()
                except RuntimeError:  # no thread starts while the program exits
                    self._check(self._shared)
            if self._checked_until == -inf and "timeout" not in self._options:
                done.wait()  # `start` has a deadline
                self._store.begin_call()
            done.wait(self._store.left_s)
        if self._config_error:
            raise ConfigError(self._config_error)
        return self._store

    def _check(self, shared: Startable) -> None:
        """Start the shared node unless it runs, and connect anew if its address or token is new."""
        try:
            node = shared.start()
            reached_by = node.address, node.token
            if reached_by != self._reached_by:
                # Values are unpickled: whoever else gets this port must not pass for the node.
                self._client = self._connect([node.address], token=node.token, mutual_auth=True)
            self._reached_by, self._config_error = reached_by, ""
            self._store.use(self._client)
        except (ConfigError, TypeError) as error:  # the second: `connect` has no such option
            self._config_error = str(error)
        except ClusterError as error:
            self._config_error = ""
            self._store.use(error)
        finally:
            self._checked_until = host.now() + CHECK_EVERY_S
            self._checks.pop(os.getpid()).set()

    def _connect(self, nodes: Sequence[Any], **access: Any) -> blocking.Cache:
        return blocking.connect(*nodes, required=False, **{**self._options, **access})
