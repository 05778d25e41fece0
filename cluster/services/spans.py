"""Creates the spans of this node: gives them ids, and emits them when they have ended."""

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
        emit: takes each span that has ended; it must be quick and raise nothing.
        rng: makes ids.
        share: part of the requests without a context that begin a trace of their own, 0 to 1.
    """

    def __init__(self, emit: Callable[[EndedSpan], None], rng: random.Random, share: float) -> None:
        self.emit: Final = emit
        self._rng: Final = rng
        self._chains: Final = share * (1 << SHARE_BITS)

    def new_id(self) -> bytes:
        """Return an id for a span."""
        return self._rng.randbytes(SPAN_ID_BYTES)

    def root(self) -> bytes:
        """Return the context of a span that begins a trace."""
        return self._rng.randbytes(TRACE_ID_BYTES + SPAN_ID_BYTES)

    def is_chosen(self) -> bool:
        """Whether a request without a context begins a trace of its own."""
        return self._rng.getrandbits(SHARE_BITS) < self._chains

    def work(
        self,
        name: str,
        started: float,
        ended: float,
        attributes: Mapping[str, Attribute],
        error: str = "",
    ) -> None:
        """Emit a span for work of the node itself, which no client has requested."""
        span = EndedSpan(
            name=name,
            context=self.root(),
            started=started,
            ended=ended,
            attributes=attributes,
            error=error,
        )
        self.emit(span)
