"""Creates the ids of this node's OpenTelemetry spans, and emits finished spans."""

import random
from collections.abc import Callable, Mapping
from typing import Final

from cluster.core.telemetry.spans import (
    SPAN_ID_BYTES,
    TRACE_ID_BYTES,
    Attribute,
    EndedSpan,
)

SHARE_BITS: Final = 32


class Spans:
    """Creates and emits spans.

    Args:
        emit: receives each finished span. It must be fast and must not raise.
        rng: the source of ids and sampling decisions.
        share: the fraction (0 to 1) of requests without a trace context that start a new trace.
    """

    def __init__(self, emit: Callable[[EndedSpan], None], rng: random.Random, share: float) -> None:
        self.emit: Final = emit
        self._rng: Final = rng
        self._threshold: Final = share * (1 << SHARE_BITS)

    def new_id(self) -> bytes:
        """Return a new span id."""
        return self._rng.randbytes(SPAN_ID_BYTES)

    def root(self) -> bytes:
        """Return the context for the root span of a new trace."""
        return self._rng.randbytes(TRACE_ID_BYTES + SPAN_ID_BYTES)

    def is_chosen(self) -> bool:
        """Decide at random whether a request without a trace context starts a new trace."""
        return self._rng.getrandbits(SHARE_BITS) < self._threshold

    def work(
        self,
        name: str,
        started: float,
        ended: float,
        attributes: Mapping[str, Attribute],
        error: str = "",
    ) -> None:
        """Emit a root span for background work that no client requested."""
        span = EndedSpan(
            name=name,
            context=self.root(),
            started=started,
            ended=ended,
            attributes=attributes,
            error=error,
        )
        self.emit(span)
