"""Messages about clients with a near cache, and the invalidations for their sessions."""

from typing import Final

import attrs

from actors import Ref
from cluster.core.messages.following import Changed


@attrs.frozen
class Followed:
    """Tells the replicator that a client follows these partitions.

    `partitions` is encoded as in `Follow`.
    """

    session: "Ref[SendInvalidations]"
    partitions: bytes


@attrs.frozen
class SendInvalidations:
    """Gives the session of a client with a near cache an invalidation to send."""

    message: Changed


OVER: Final = SendInvalidations(Changed(0, b""))
"""Ends the client's invalidations: it gets no more."""
