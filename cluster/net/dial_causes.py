"""Classifies dial failures, for `status` to report and `doctor` to diagnose."""

import enum
from typing import Final

from cluster.errors import ConnectionLost, HandshakeRefused


class DialCause(enum.StrEnum):
    """Why there is no connection to an address."""

    NOT_LISTENING = "not_listening"
    """The remote machine refuses connections to that port."""
    NO_ANSWER = "no_answer"
    """The connection attempt timed out."""
    SECRET = "secret"  # noqa: S105 - the name of a cause
    """Both nodes have a secret, but the other node does not accept the dialler's."""
    HANDSHAKE = "handshake"
    """The handshake was refused for another reason, such as a different cluster name."""
    NO_ROOM = "no_room"
    """The node is running, but is at its connection limit or has no open files left."""
    OTHER = "other"

    @property
    def is_refusal(self) -> bool:
        """Whether a node is running and reachable there, but one side refuses the handshake."""
        return self in (DialCause.SECRET, DialCause.HANDSHAKE)


class NotListening(ConnectionLost):
    """The remote machine refused the connection."""


class NoRoom(ConnectionLost):
    """The node replied that it cannot take another connection."""


class NoSlot(HandshakeRefused):
    """The node said in the handshake that it cannot take another client."""


class NoAnswer(ConnectionLost):
    """The connection attempt timed out."""

    @classmethod
    def of(cls, address: str, timeout_s: float) -> "NoAnswer":
        """Return the error for a dial that timed out after `timeout_s`."""
        return cls(f"cannot connect to {address}: no answer within {timeout_s:g} s")


_CAUSES: Final = {
    NotListening: DialCause.NOT_LISTENING,
    NoAnswer: DialCause.NO_ANSWER,
    NoRoom: DialCause.NO_ROOM,
    NoSlot: DialCause.NO_ROOM,
    HandshakeRefused: DialCause.HANDSHAKE,
}


def cause_of(error: BaseException | None) -> DialCause:
    """Classify a dial or handshake error, looking at the error itself and its `__cause__`."""
    errors = () if error is None else (error, error.__cause__)
    for each in errors:
        for kind, cause in _CAUSES.items():
            if isinstance(each, kind):
                return cause
    return DialCause.OTHER
