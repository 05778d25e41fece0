"""The exceptions of the actor runtime.

`tell` reports expected rejections (a full mailbox, a terminated actor) by returning False. `ask`
raises them as `AskRefused` or `ActorStopped`. Programming errors, such as a duplicate name, have
their own exceptions.
"""


class ActorError(Exception):
    """Base class of the runtime's errors."""


class AskError(ActorError):
    """An ask failed. `path` names the actor that was asked."""

    def __init__(self, path: str, message: str) -> None:
        super().__init__(message)
        self.path = path


class AskFailed(AskError):
    """The receiver called `fail`, or crashed before answering.

    `error` is the cause.
    """

    def __init__(self, path: str, error: BaseException) -> None:
        super().__init__(path, f"{path} failed the request: {type(error).__name__}: {error}")
        self.error = error
        self.__cause__ = error


class AskRefused(AskFailed):
    """The receiver's mailbox rejected or dropped the request."""


class ActorStopped(AskError):
    """The receiver terminated before it answered. Also raised by `offer`."""

    def __init__(self, path: str) -> None:
        super().__init__(path, f"{path} has stopped")


class AskTimeout(AskError):
    """The deadline passed. The request may still be executed."""

    def __init__(self, path: str, waited_s: float) -> None:
        super().__init__(path, f"no answer from {path} within {waited_s:.3f} s")
        self.waited_s = waited_s


class AskCycle(AskError):
    """The receiver is waiting for the sender, directly or indirectly.

    Raised immediately, to avoid a deadlock. Helper tasks block no actor, so their asks are exempt.
    """

    def __init__(self, asker: str, path: str) -> None:
        super().__init__(path, f"{asker} asks {path}, which is waiting for {asker}")
        self.asker = asker


class MailboxFull(ActorError):
    """The cause of `AskRefused`."""


class NoReply(ActorError):
    """A handler neither answered its request nor deferred the answer."""


class NotAnAsk(ActorError):
    """There is no pending request to answer."""


class OfferInHandler(ActorError):
    """A handler called `offer`, which could deadlock two actors with full mailboxes."""


class NoSuchActor(ActorError):
    """No actor has this path."""


class NameTaken(ActorError):
    """Another actor still has this path."""


class StartFailed(ActorError):
    """An actor's start timed out, or raised the exception in `__cause__`."""


class RestartLimit(ActorError):
    """A group exceeded its restart limit. `__cause__` is the triggering crash, if any."""


class InjectedCrash(ActorError):
    """The error that `ActorSystem.crash` injects."""

    @classmethod
    def caused(cls, error: BaseException | None) -> bool:
        """Whether `error` is an injected crash, or a `RestartLimit` caused by one."""
        while isinstance(error, RestartLimit):
            error = error.__cause__
        return isinstance(error, cls)


class InvalidTransition(ActorError):
    """An illegal lifecycle transition, which indicates a runtime bug."""


class TraceFormatError(ActorError):
    """A trace file is invalid, has an unsupported version, or is truncated mid-record."""


def single(error: BaseException) -> BaseException:
    """Unwrap nested exception groups that contain exactly one error.

    Each nursery adds a group, which hides the error from `except`.
    """
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error
