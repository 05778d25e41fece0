"""The dialler's part of the handshake, without I/O; see `handshake`."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import attrs

from cluster.errors import HandshakeRefused, ProtocolError, Unauthorized
from cluster.net.dial_causes import NoSlot
from cluster.wire.client_messages import FrameHeader, ProtocolFailure
from cluster.wire.codec import Codec
from cluster.wire.handshake import ROLE_CLIENT, Challenge, Hello, Reject, Welcome, objection

if TYPE_CHECKING:
    from cluster.core.identity.proofs import Transcript
    from cluster.wire.credentials import Credential

TOKEN_UNCHECKED: Final = (
    "the node has asked for the token, but has not checked it in time; "  # noqa: S105 - no secret
    "its log says whether its token verifier hangs"
)
_NO_HEADER: Final = FrameHeader(0, 0, 0)


class DialledSelfError(HandshakeRefused):
    """Raised when a node dials itself, which is normal if a seed list names every node."""


class DuplicateNodeIdError(HandshakeRefused):
    """Raised when another running node has the dialler's id.

    Attributes:
        namesake: the other node's address; empty if it is the node that was dialled.
        taken: whether the node that was dialled has the id and keeps it.
    """

    def __init__(self, message: str, namesake: str = "", *, taken: bool = False) -> None:
        super().__init__(message)
        self.namesake = namesake
        self.taken = taken


class OutdatedBootError(DuplicateNodeIdError):
    """Raised when the other end knows a later boot of the dialling node, or refuses its journal.

    Attributes:
        known_boot: the boot id that it reported; see `Reject.known_boot`.
    """

    def __init__(self, message: str, known_boot: int, namesake: str = "") -> None:
        super().__init__(message, namesake)
        self.known_boot = known_boot


class DiallerHandshake:
    """Creates the dialler's handshake messages, and validates the answers.

    Args:
        hello: introduces the dialler.
        codec: encodes and decodes the handshake frames.
        remote: the other end's address.
        credential: proves the dialler's identity. With None, the dialler cannot authenticate.
    """

    def __init__(
        self, hello: Hello, codec: Codec, remote: str, credential: "Credential | None" = None
    ) -> None:
        nonce = b"" if credential is None else credential.nonce()
        self._hello = attrs.evolve(hello, nonce=nonce)
        self._codec = codec
        self._remote = remote
        self._credential = credential
        self._transcript: Transcript | None = None
        self._keys: Sequence[bytes] = ()
        self.has_sent_token = False
        """Whether the token itself was sent, which happens only for a token verifier."""

    def begin(self, now: float) -> bytes:
        """Return the first frame to send."""
        return self._codec.encode(_NO_HEADER, [self._hello], now)

    def answered(self, frame: bytes, now: float) -> Welcome | bytes:
        """Handle an answer from the other side.

        Returns:
            `Welcome` if the handshake is complete, or else the next frame to send.

        Raises:
            HandshakeRefused: one side refuses the other; the message says which and why.
                `Unauthorized` if the other end does not know or check the dialler's identity,
                `DialledSelfError` if it is this node, `DuplicateNodeIdError` if another node has
                the same id, `OutdatedBootError` if it knows a later boot of this node.
            ProtocolError: the frame is not a valid handshake answer.
        """
        answer, remote = single(self._codec, frame, now), self._remote
        if (
            isinstance(answer, Challenge)
            and self._credential is not None
            and self._transcript is None
        ):
            from cluster.wire.credentials import transcript_of  # noqa: PLC0415 - few nodes ask

            self._transcript = transcript_of(self._hello, answer)
            proof, self._keys = self._credential.prove(self._transcript, answer, remote)
            self.has_sent_token = bool(proof.token)
            return self._codec.encode(_NO_HEADER, [proof], now)
        if isinstance(answer, Reject):
            raise _refusal(answer, f"{remote} refused the connection: {answer.reason}")
        if isinstance(answer, ProtocolFailure):
            raise ProtocolError(f"{remote} could not read the handshake: {answer.reason}")
        if not isinstance(answer, Welcome):
            raise ProtocolError(f"{type(answer).__name__} as answer to Hello")
        if reason := objection(answer, self._hello) or self._doubt(answer):
            raise HandshakeRefused(f"refused the connection to {remote}: {reason}")
        was_challenged = self._transcript is not None
        if self._credential and not was_challenged and (why := self._credential.objection(answer)):
            kind = Unauthorized if self._hello.role == ROLE_CLIENT else HandshakeRefused
            raise kind(f"refused the connection to {remote}: {why}")
        return answer

    def _doubt(self, welcome: Welcome) -> str:
        """Return the reason to distrust a node that sent a challenge, or "" if there is none."""
        if self._transcript is None or not self._keys:
            return ""
        from cluster.wire.credentials import is_sealed  # noqa: PLC0415 - loaded already

        if not is_sealed(welcome, self._transcript, self._keys):
            return (
                "it accepted this node without knowing the secret, so it is not a node of this "
                "cluster"
            )
        return ""


def single(codec: Codec, frame: bytes, now: float) -> object:
    """Decode a handshake frame and return its only message.

    Raises:
        ProtocolError: the frame does not hold exactly one message.
    """
    messages = codec.decode(frame, now).messages
    if len(messages) != 1:
        raise ProtocolError(f"{len(messages)} messages in a frame of the handshake, expected one")
    return messages[0]


def _refusal(answer: Reject, text: str) -> HandshakeRefused:
    if answer.is_unknown:
        return Unauthorized(text)
    if answer.known_boot:
        return OutdatedBootError(text, answer.known_boot, answer.namesake)
    if answer.namesake or answer.taken:
        return DuplicateNodeIdError(text, answer.namesake, taken=answer.taken)
    if answer.is_full:
        return NoSlot(text)
    return DialledSelfError(text) if answer.myself else HandshakeRefused(text)
