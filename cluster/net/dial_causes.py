"""Why a dial has failed, as a value: `status` reports it, and the doctor decides by it."""

import enum
from typing import Final

from cluster.errors import ConnectionLost, HandshakeRefused


class DialCause(enum.StrEnum):
    """Why there is no connection to an address."""

    NOT_LISTENING = "not_listening"
    """Its machine refuses connections to that port."""
    NO_ANSWER = "no_answer"
    """The connection has not opened in time."""
    SECRET = "secret"  # noqa: S105 - the name of a cause
    """Both nodes have a secret, and the other one does not accept that of the dialler."""
    HANDSHAKE = "handshake"
    """The handshake is refused for another cause, such as the name of the cluster."""
    OTHER = "other"

    @property
    def is_refusal(self) -> bool:
        """Whether a node runs there and the network is well, but the two refuse each other."""
        return self in (DialCause.SECRET, DialCause.HANDSHAKE)


class NotListening(ConnectionLost):
    """The machine at an address has refused the connection."""


class NoAnswer(ConnectionLost):
    """A connection has not opened in time."""

    @classmethod
    def of(cls, address: str, timeout_s: float) -> "NoAnswer":
        """Return the error of a dial with this time limit."""
        return cls(f"cannot connect to {address}: no answer within {timeout_s:g} s")


_CAUSES: Final = {
    NotListening: DialCause.NOT_LISTENING,
    NoAnswer: DialCause.NO_ANSWER,
    HandshakeRefused: DialCause.HANDSHAKE,
}


def cause_of(error: BaseException | None) -> DialCause:
    """Return the cause of an error of a dial or handshake, or of one that was raised from it."""
    errors = () if error is None else (error, error.__cause__)
    for each in errors:
        for kind, cause in _CAUSES.items():
            if isinstance(each, kind):
                return cause
    return DialCause.OTHER
