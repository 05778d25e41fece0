"""The handshake on a connection: `Hello` one way, `Welcome` or `Reject` the other.

In between, the acceptor may ask the dialler to prove its identity.

The dialler chooses the codec; the acceptor recognises it and answers in the same. `wire.handshake`
and the given `judge` decide whether to accept. The caller decides how the connection is used
afterwards.
"""

from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Final, TypeAlias, TypeVar

import trio

from cluster.errors import ConnectionLost, HandshakeRefused, ProtocolError
from cluster.net.close_codes import CLOSE_PROTOCOL_ERROR, CLOSE_REFUSED
from cluster.net.dialler_handshake import DiallerHandshake, single
from cluster.net.interface import AcceptedConnection, Connection
from cluster.wire.client_messages import FrameHeader, ProtocolFailure
from cluster.wire.codec import Codec, CodecName, codec_of
from cluster.wire.credentials import Credential
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import Challenge, Hello, Proof, Reject, Welcome

T = TypeVar("T")

Judge: TypeAlias = Callable[[Hello], Welcome | Reject]
Doubt: TypeAlias = Callable[[Hello], Awaitable[Reject | None]]
Ask: TypeAlias = Callable[[Challenge], Awaitable[Proof]]
"""Sends a challenge to the dialler and returns its proof of identity."""
Seal: TypeAlias = Callable[[Welcome], Welcome]
"""Adds to the `Welcome` a proof that this node knows the dialler's secret."""
Admit: TypeAlias = Callable[[Hello, Ask], Awaitable[Seal | Reject]]
"""Authenticates the dialler and decides whether it may connect."""

HANDSHAKE_TIMEOUT_S: Final = 5.0
HELLO_BYTES_MAX: Final = 16 * 1024
"""Largest frame of a dialler before it is accepted."""
_NO_HEADER: Final = FrameHeader(0, 0, 0)


async def dial_handshake(
    connection: Connection,
    hello: Hello,
    codec: Codec,
    timeout_s: float = HANDSHAKE_TIMEOUT_S,
    credential: Credential | None = None,
    on_token_sent: Callable[[], None] = lambda: None,
) -> Welcome:
    """Introduces the dialler, which proves its identity by its credential.

    `on_token_sent` is called when the wait for a token verifier begins.

    Raises:
        HandshakeRefused: one side refused the other; the message says which and why.
            `DialledSelfError` if the other end is this node, `DuplicateNodeIdError` if another node
            has the same id, `OutdatedBootError` if the other end knows a later boot of this node,
            `Unauthorized` if it does not know the dialler's identity.
        ProtocolError: the other side answered something else.
        ConnectionLost: the connection ended, or there was no answer in time.
    """
    now = trio.current_time()
    with trio.move_on_after(timeout_s):
        handshake = DiallerHandshake(hello, codec, connection.remote, credential)
        answer: Welcome | bytes = handshake.begin(now)
        try:
            while isinstance(answer, bytes):
                await connection.send(answer)
                if handshake.has_sent_token:
                    on_token_sent()
                answer = handshake.answered(await connection.receive(), now)
        except HandshakeRefused as error:
            await connection.aclose(str(error), CLOSE_REFUSED)
            raise
        return answer
    raise ConnectionLost(f"{connection.remote} did not answer Hello within {timeout_s:g} s")


async def accept_handshake(
    connection: AcceptedConnection,
    judge: Judge,
    limits: FrameLimits,
    timeout_s: float = HANDSHAKE_TIMEOUT_S,
    *,
    admit: Admit | None = None,
    doubt: Doubt | None = None,
) -> tuple[Hello, Welcome, Codec]:
    """Answers the `Hello` of a dialler; returns the codec that the connection uses.

    Args:
        connection: has just been accepted.
        judge: decides whether to accept the `Hello`.
        limits: of frames.
        timeout_s: for the whole handshake.
        admit: authenticates the dialler first; None accepts every dialler.
        doubt: makes further checks, which may take a while, if `judge` accepts; None makes none.

    Raises:
        HandshakeRefused: the dialler was refused; it has got the reason.
        ProtocolError: the dialler sent no `Hello`; it has got an error.
        ConnectionLost: the connection ended, or no `Hello` came in time.
    """
    now = trio.current_time()
    connection.limit_frames(HELLO_BYTES_MAX)
    with trio.move_on_after(timeout_s):
        frame = await connection.receive()
        try:
            codec = _shared_codec(codec_of(frame), limits)
        except ProtocolError as error:
            await connection.aclose(str(error), CLOSE_PROTOCOL_ERROR)
            raise
        hello = await _expected(connection, codec, frame, Hello)

        async def ask(challenge: Challenge) -> Proof:
            await connection.send(codec.encode(_NO_HEADER, [challenge], now))
            return await _expected(connection, codec, await connection.receive(), Proof)

        seal = None if admit is None else await admit(hello, ask)
        answer = seal if isinstance(seal, Reject) else judge(hello)
        if doubt is not None and isinstance(answer, Welcome):
            answer = await doubt(hello) or judge(hello)  # again, since time has passed
        if isinstance(answer, Welcome) and callable(seal):
            answer = seal(answer)
        await connection.send(codec.encode(_NO_HEADER, [answer], trio.current_time()))
        if isinstance(answer, Reject):
            # Leave out the port that the other side dials from: it is different each time.
            who = hello.id or "a client"
            where = hello.address or connection.remote.rpartition(":")[0] or connection.remote
            raise HandshakeRefused(f"refused {who:.80} at {where:.80}: {answer.reason}")
        connection.limit_frames(None)
        return hello, answer, codec
    raise ConnectionLost(f"{connection.remote} did not send Hello within {timeout_s:g} s")


async def _expected(connection: Connection, codec: Codec, frame: bytes, kind: type[T]) -> T:
    """Decode the single message of a frame.

    Raises:
        ProtocolError: it is not a message of this kind; the other side has got the same error.
    """
    try:
        message = single(codec, frame, trio.current_time())
        if not isinstance(message, kind):
            raise ProtocolError(f"{type(message).__name__} before {kind.__name__}")  # noqa: TRY301 - told below
    except ProtocolError as error:
        failure = ProtocolFailure(str(error))
        await connection.send(codec.encode(_NO_HEADER, [failure], trio.current_time()))
        raise
    return message


@lru_cache
def _shared_codec(name: CodecName, limits: FrameLimits) -> Codec:
    """One codec for all connections: its buffer grows to the largest message it has seen."""
    return Codec(name, limits)
