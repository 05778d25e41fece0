"""Requests to the actor that keeps samples of a node's metrics."""

import attrs

from actors import Request
from cluster.core.telemetry.history import Sample


@attrs.frozen
class GetHistory(Request[tuple[Sample, ...]]):
    """Asks `history` for its samples with a number above `after`, oldest first."""

    after: int = 0
