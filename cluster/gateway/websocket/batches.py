"""Joins the messages of several frames, so that the replicator handles them as one batch.

A batch costs far more than one more message in it. The busier a node is, the more frames arrive
between two turns of a connection, and the less each of their messages costs.
"""

from typing import Any

import attrs

from cluster.wire.client_messages import FrameHeader


@attrs.define
class ArrivedBatch:
    """Consecutive messages from one connection that were sent under the same ring.

    Attributes:
        header: that ring, and the highest clock value of their frames.
        messages: the messages in arrival order.
        size_bytes: their encoded size.
    """

    header: FrameHeader
    messages: list[Any]
    size_bytes: int

    def accepts(self, header: FrameHeader) -> bool:
        """Whether a frame can join the batch. All frames of a batch must name the same ring."""
        return header.digest == self.header.digest and header.epoch == self.header.epoch

    def add(self, header: FrameHeader, messages: list[Any], size_bytes: int) -> None:
        """Append messages of a later frame."""
        assert self.accepts(header), "a batch has one ring"
        if header.clock > self.header.clock:
            self.header = header
        self.messages += messages
        self.size_bytes += size_bytes
