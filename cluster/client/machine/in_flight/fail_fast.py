"""Decides which calls fail without being sent, because the nodes that they need are silent.

A web page that reads several keys one after the other should wait for an unresponsive cluster only
at first, and not for each key. So a key is *hopeless* if its owners have been silent for about as
long as the caller would wait. Before it fails, the late nodes get a chance to give a sign of life.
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
"""Calls always wait if the nodes have been silent for fewer seconds than this, however short the
timeout of the call is.
"""
WAITED_RATIO: Final = 0.9
"""Calls fail at once if all nodes have been silent for this share of the call's timeout."""
SIGNS_EVERY_S: Final = 1.0
"""Seconds between two checks whether silent nodes answer again, while there are calls."""
SIGN_S: Final = 0.005
"""Least seconds after which such a call fails, so that a program that calls again does not spin."""


class FailFast:
    """The evidence that calls would wait in vain. Times are seconds on the client's clock."""

    def __init__(self, router: Router, links: Links, times: ResponseTimes) -> None:
        self.silent_since = inf
        """Since when no node has answered, although each was asked; inf: a node has answered."""
        self.has_late = False
        """Whether a node takes long to answer."""
        self.awaits_signs = False
        """Whether late nodes should be asked for a sign of life, as calls are about to fail."""
        self._router: Final = router
        self._links: Final = links
        self._times: Final = times
        self._next_signs_at = -inf
        """When late nodes may be asked for a sign of life again."""
        self._signs_due_at = -inf
        """By when they should have given the last one."""

    @property
    def is_alert(self) -> bool:
        """Whether keys can be hopeless at present, so that new operations have to be checked."""
        return self.silent_since < inf or (self.has_late and self._failed_at() > -inf)

    def hopeless_keys(
        self, operation: BatchOperation, indices: Sequence[int], now: float
    ) -> list[int]:
        """Return the keys whose owners have been silent about as long as the caller would wait."""
        least_s = max(SILENT_MIN_S, WAITED_RATIO * (operation.deadline - now))
        return [at for at in indices if now - self._owners_silent_since(operation, at) >= least_s]

    def begin_last_chance(self, now: float) -> float:
        """Request signs of life, unless that was just done; returns when hopeless keys fail."""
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
        """Return the owners of a request's keys that are late or away; may omit its coordinator."""
        missing = self.missing_nodes()
        if type(part.operation) is ControlOperation or missing <= {part.link.node_id}:
            return set()
        keys = part.operation.keys
        owners = {node for at in part.all_indices() for node in self._router.owners(keys[at])}
        return missing & owners

    def missing_nodes(self) -> set[str]:
        """Return the nodes that are late or away."""
        late = {node for node, link in self._links.up.items() if link.is_late}
        return late.union(self._links.unreached())

    def _failed_at(self) -> float:
        """Return the latest time since which one node was both heard and has failed a request."""
        links = self._links.up.values()
        return max((min(link.heard_at, link.failed_at) for link in links), default=-inf)

    def _owners_silent_since(self, operation: BatchOperation, index: int) -> float:
        """Return since when too few owners of a key have answered; inf: enough have.

        If other nodes answer, this counts only if a request has failed at one of them since then:
        they may reach owners that this client cannot.
        """
        if type(operation) is ControlOperation:
            return self.silent_since
        owners = self._router.owners(operation.keys[index])
        since = self._links.lacking_since(owners, operation.level)
        return min(self.silent_since, since if since < self._failed_at() else inf)
