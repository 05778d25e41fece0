"""Decides which calls fail without being sent, because the nodes that they need are silent.

A web page that reads several keys in sequence should wait for an unresponsive cluster only once,
not once per key. A key is therefore *hopeless* if its owners have been silent for about as long as
the caller would wait. Before it fails, the late nodes are probed and get a chance to answer.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

from cluster.client.machine.health import ResponseTimes
from cluster.client.machine.in_flight.explain import too_silent
from cluster.client.machine.links import Links
from cluster.client.machine.operation import BatchOperation, ControlOperation, NodePart
from cluster.client.machine.routing import Router
from cluster.errors import ClusterError

SILENT_MIN_S: Final = 0.5
"""Calls never fail fast during a shorter silence, however short their timeout is."""
WAITED_RATIO: Final = 0.9
"""A call fails fast once the silence has lasted for this share of its remaining time."""
SIGNS_EVERY_S: Final = 1.0
"""Minimum interval between the probes that hopeless calls trigger."""
SIGN_S: Final = 0.005
"""Minimum delay before a hopeless call fails, so that a caller's retry loop does not spin."""


class FailFast:
    """Tracks the evidence that calls would time out. Times are seconds on the client's clock."""

    def __init__(self, router: Router, links: Links, times: ResponseTimes) -> None:
        self.silent_since = inf
        """When the current silence of all nodes began, or inf if any node is answering."""
        self.has_late = False
        """Whether any connected node is late."""
        self.awaits_signs = False
        """Whether the late nodes should be probed, because calls are about to fail."""
        self._router: Final = router
        self._links: Final = links
        self._times: Final = times
        self._next_signs_at = -inf
        """The earliest time at which the late nodes may be probed again."""
        self._signs_due_at = -inf
        """When the answers to the last probes are due."""

    @property
    def is_alert(self) -> bool:
        """Whether any key could be hopeless, so that new operations must be checked."""
        return self.silent_since < inf or (self.has_late and self._failed_at() > -inf)

    def hopeless_keys(
        self, operation: BatchOperation, indices: Sequence[int], now: float
    ) -> list[int]:
        """Return the keys whose owners have been silent about as long as the caller would wait."""
        least_s = max(SILENT_MIN_S, WAITED_RATIO * (operation.deadline - now))
        return [at for at in indices if now - self._owners_silent_since(operation, at) >= least_s]

    def begin_last_chance(self, now: float) -> float:
        """Request probes unless some were just sent, and return when hopeless keys should fail."""
        if now >= self._next_signs_at:
            self.awaits_signs = True
            self._next_signs_at = now + SIGNS_EVERY_S
            self._signs_due_at = now + self._times.late_after_s
        return max(now + SIGN_S, self._signs_due_at)

    def error(self, operation: BatchOperation, hopeless: Sequence[int], now: float) -> ClusterError:
        """Return the error for hopeless keys, which names the nodes that do not answer."""
        silent_s = now - self._owners_silent_since(operation, hopeless[0])
        assert silent_s >= SILENT_MIN_S, "calls wait during a shorter silence"
        return too_silent(operation, hopeless, silent_s, sorted(self.missing_nodes()))

    def missing_owners(self, part: NodePart) -> set[str]:
        """Return the late or unreachable owners of a request's keys. May omit its coordinator."""
        missing = self.missing_nodes()
        if type(part.operation) is ControlOperation or missing <= {part.link.node_id}:
            return set()
        keys = part.operation.keys
        owners = {node for at in part.all_indices() for node in self._router.owners(keys[at])}
        return missing & owners

    def missing_nodes(self) -> set[str]:
        """Return the nodes that are late or unreachable."""
        late = {node for node, link in self._links.up.items() if link.is_late}
        return late.union(self._links.unreached())

    def _failed_at(self) -> float:
        """Return the latest time since which some node has both sent a frame and failed a call."""
        links = self._links.up.values()
        return max((min(link.heard_at, link.failed_at) for link in links), default=-inf)

    def _owners_silent_since(self, operation: BatchOperation, index: int) -> float:
        """Return since when too few of a key's owners have answered, or inf if enough have.

        If other nodes are answering, the silence counts only once a request has also failed at one
        of them, because they may reach owners that this client cannot.
        """
        if type(operation) is ControlOperation:
            return self.silent_since
        owners = self._router.owners(operation.keys[index])
        since = self._links.lacking_since(owners, operation.level)
        return min(self.silent_since, since if since < self._failed_at() else inf)
