"""The causes for which two nodes refuse each other, as `status` reports them."""

import enum


class RefusalCause(enum.StrEnum):
    """Why the handshake with another node has failed."""

    SECRET = "secret"  # noqa: S105 - the name of a cause
    """Both nodes have a secret, and the other one does not accept that of the dialler."""
    OTHER = "other"
    """Anything else, such as another cluster name, or a node without `--auth-file`."""
