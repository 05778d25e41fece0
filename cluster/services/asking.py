"""Sends requests to local actors and translates failures into public error types."""

from typing import Final

from actors import Askable, AskError, AskFailed, AskRefused, AskTimeout, Ref
from cluster.core.types import CoreError
from cluster.errors import ClusterError, InternalError, InvalidValue, Overloaded, Timeout

RETRY_AFTER_S: Final = 1.0


async def ask[M, R](actor: Ref[M], request: Askable[M, R], timeout_s: float) -> R:
    """Send a request to a local actor and return its answer.

    Raises:
        Timeout: the actor did not answer in time.
        Overloaded: the actor's mailbox is full.
        InvalidValue: the actor rejected the request as invalid.
        InternalError: the actor failed or has stopped.
        ClusterError: the actor raised this error, which is passed on unchanged.
    """
    try:
        answer = await actor.ask(request, timeout_s=timeout_s)
    except AskTimeout as error:
        raise Timeout(str(error)) from error
    except AskRefused as error:
        raise Overloaded(str(error), RETRY_AFTER_S) from error
    except AskFailed as error:
        if isinstance(error.error, CoreError):
            raise InvalidValue(str(error.error)) from error
        if isinstance(error.error, ClusterError):
            raise error.error from error.error.__cause__  # `from error` would create a cycle
        raise InternalError(str(error)) from error
    except AskError as error:
        raise InternalError(str(error)) from error
    return answer
