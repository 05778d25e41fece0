"""Samples the requests that clients send to this node.

The samples identify hot keys (`core.telemetry.hot_keys`) and measure direct path latency.
Coordinated requests are all timed by the replicator.
"""

from typing import Final

from cluster.core.messages.operations import (
    UNANSWERED,
    DirectRead,
    DirectWrite,
    Inquiry,
    Poll,
    Read,
)
from cluster.core.ring.ring import RingView
from cluster.core.telemetry.hot_keys import HotKeys
from cluster.core.values import quorum
from cluster.gateway.bodies import DIRECT_OPERATION_SECONDS
from cluster.services.key_events import verb_of
from cluster.services.messages.replicator import ClientBatch
from cluster.services.node_context import NodeContext

_DIRECT: Final = frozenset((DirectRead, DirectWrite))
_READS: Final = frozenset((DirectRead, Read))


class RequestSamples:
    """The request samples of one node.

    Attributes:
        wait: the number of batches until the next sample. The reader decrements it directly, since
            a method call per batch would cost more than the sampling itself.
        keys: the sampled key uses.
    """

    __slots__ = ("_by_op", "_now", "_seconds", "keys", "wait")

    def __init__(self, node: NodeContext) -> None:
        self.keys: Final = HotKeys()
        self.wait = 1
        self._now: Final = node.environment.now
        self._seconds: Final = node.registry.histogram(
            "hypercache_dist_direct_request_seconds",
            "Direct path request latency, sampled one in 32.",
        ).labels()
        self._by_op: Final = node.registry.histogram(
            DIRECT_OPERATION_SECONDS,
            "Latency of set, get and delete at a replica on the direct path; one request in 32.",
            ("op",),
        )

    def note(self, batch: ClientBatch, began: float, view: RingView | None) -> None:
        """Sample a submitted batch, and choose when to take the next sample.

        Args:
            batch: a client's requests.
            began: when the batch was submitted, in seconds on the node's clock.
            view: this node's ring.
        """
        self.wait = self.keys.next_wait()
        now, replicas = self._now(), 1 if view is None else view.replication_factor
        direct_ops = []
        for request in batch.requests:
            if isinstance(request, (*UNANSWERED, Inquiry, Poll)):
                continue
            kind = type(request)
            owners_asked = 1
            if kind in _DIRECT:
                direct_ops.append(verb_of(request))
                owners_asked = replicas
            if isinstance(request, DirectRead):
                owners_asked = 1 if request.is_at_one else quorum(replicas)
            self.keys.note(request.keys, now, owners_asked, is_write=kind not in _READS)
        if not direct_ops:
            return
        earlier_callback = batch.on_taken

        def on_taken() -> None:
            earlier_callback()
            took_s = self._now() - began
            self._seconds.observe(took_s)
            for op in direct_ops:
                self._by_op.labels(op).observe(took_s)

        batch.on_taken = on_taken
