"""The request with which `hypercache actors` reads the state of one of the six subsystems."""

import attrs

from actors import Request
from cluster.core.snapshot import StateSnapshot


@attrs.frozen
class Describe(Request[StateSnapshot]):
    """Asks an actor for a snapshot of its core."""
