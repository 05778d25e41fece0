"""Runs the handshake: the dialler sends `Hello` and receives `Welcome` or `Reject`.

In between, the acceptor may ask the dialler to prove its identity.

The dialler chooses the codec, and the acceptor detects it and answers in the same format.
`wire.handshake` and the given `judge` decide whether to accept. The caller decides how the
connection is used afterwards.
"""

from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Final, TypeAlias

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
"""The largest frame that a dialler may send before it is accepted."""
_NO_HEADER: Final = FrameHeader(0, 0, 0)


async def dial_handshake(
    connection: Connection,
    hello: Hello,
    codec: Codec,
    timeout_s: float = HANDSHAKE_TIMEOUT_S,
    credential: Credential | None = None,
    on_token_sent: Callable[[], None] = lambda: None,
) -> Welcome:
    """Run the dialler's side of the handshake, authenticating with `credential` if challenged.

    `on_token_sent` is called when the dialler starts waiting for a token verifier.

    Raises:
        HandshakeRefused: one side refused the other; the message says which and why.
            `DialledSelfError` if the other end is this node, `DuplicateNodeIdError` if another node
            has the same id, `OutdatedBootError` if the other end knows a later boot of this node,
            `Unauthorized` if it does not know or check the dialler's identity.
        ProtocolError: the other side sent an invalid answer.
        ConnectionLost: the connection closed, or the handshake timed out.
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
    """Answer a dialler's `Hello`. Return it, the `Welcome` and the connection's codec.

    Args:
        connection: the newly accepted connection.
        judge: decides whether to accept the `Hello`.
        limits: the frame limits.
        timeout_s: the timeout for the whole handshake.
        admit: authenticates the dialler first. If None, no authentication is required.
        doubt: optional further checks, which may be slow, and run only if `judge` accepts.

    Raises:
        HandshakeRefused: the dialler was refused, and has been sent the reason.
        ProtocolError: the dialler sent an invalid message, and has been sent the error.
        ConnectionLost: the connection closed, or the handshake timed out.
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
            answer = await doubt(hello) or judge(hello)  # state may have changed meanwhile
        if isinstance(answer, Welcome) and callable(seal):
            answer = seal(answer)
        await connection.send(codec.encode(_NO_HEADER, [answer], trio.current_time()))
        if isinstance(answer, Reject):
            # Omit the dialler's source port, which differs on every attempt.
            who = hello.id or "a client"
            where = hello.address or connection.remote.rpartition(":")[0] or connection.remote
            raise HandshakeRefused(f"refused {who:.80} at {where:.80}: {answer.reason}")
        connection.limit_frames(None)
        return hello, answer, codec
    raise ConnectionLost(f"{connection.remote} did not send Hello within {timeout_s:g} s")


async def _expected[T](connection: Connection, codec: Codec, frame: bytes, kind: type[T]) -> T:
    """Decode the single message of a frame.

    Raises:
        ProtocolError: the message is not of type `kind`. The other side is sent the same error.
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
    """Return a codec shared by all connections, since its buffer grows to the largest message."""
    return Codec(name, limits)
