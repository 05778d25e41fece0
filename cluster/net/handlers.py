"""Runs the handler of an accepted connection, and closes the connection with a reason."""

from collections.abc import Callable
from typing import Final

from cluster.errors import ConnectionLost, HandshakeRefused, ProtocolError
from cluster.net.close_codes import (
    CLOSE_GOING_AWAY,
    CLOSE_INTERNAL_ERROR,
    CLOSE_NORMAL,
    CLOSE_PROTOCOL_ERROR,
    CLOSE_REFUSED,
)
from cluster.net.interface import AcceptedConnection, BadFrame, Handler, OnError
from cluster.net.throttled_log import ThrottledLog


async def run_handler(
    connection: AcceptedConnection,
    handler: Handler,
    on_error: OnError,
    on_end: Callable[[], None] = lambda: None,
) -> None:
    """Serve one connection, call `on_end`, and close the connection. Never raises an `Exception`.

    An exception from the handler closes the connection. `ConnectionLost` is not reported, except
    for `BadFrame`, which is passed to `on_error`; the other side has already been notified. Any
    other exception is reported to both `on_error` and the other side, which sees the error message
    only for `ProtocolError` and `HandshakeRefused`.
    """
    code, reason = CLOSE_GOING_AWAY, "going away"
    try:
        await handler(connection)
        code, reason = CLOSE_NORMAL, ""
    except ConnectionLost as lost:
        code = CLOSE_NORMAL
        reason = str(lost)
        if isinstance(lost, BadFrame):
            on_error(connection.remote, lost)
    except Exception as error:  # noqa: BLE001 - whatever it is, it ends this connection only
        code, reason = _close_code_of(error)
        on_error(connection.remote, error)
    finally:
        on_end()
        await connection.aclose(reason, code)


class ErrorLog:
    """Logs each handler error on one line. This is a transport's default `on_error`.

    The same error from the same host is logged at most once a minute. Only internal errors include
    a traceback.
    """

    def __init__(self) -> None:
        self._log: Final = ThrottledLog()

    def __call__(self, remote: str, error: Exception) -> None:
        """Log why a connection has ended."""
        host = remote.rpartition(":")[0]
        subject = f"{host} {type(error).__name__} {error}".replace(remote, host)
        if isinstance(error, ProtocolError | HandshakeRefused):
            self._log.say(subject, f"connection of {remote} ended: {error}", peer=remote)
        else:
            text = f"connection of {remote} ended by an error"
            self._log.say(subject, text, error, peer=remote)


def _close_code_of(error: Exception) -> tuple[int, str]:
    if isinstance(error, ProtocolError):
        return CLOSE_PROTOCOL_ERROR, str(error)
    if isinstance(error, HandshakeRefused):
        return CLOSE_REFUSED, str(error)
    return CLOSE_INTERNAL_ERROR, "internal error"
