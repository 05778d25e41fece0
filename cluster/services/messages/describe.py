"""The request with which `hypercache actors` reads the state of one of the six subsystems."""

import attrs

from actors import Request
from cluster.core.snapshot import Snapshot


@attrs.frozen
class Describe(Request[Snapshot]):
    """Asks an actor for a snapshot of its core."""
