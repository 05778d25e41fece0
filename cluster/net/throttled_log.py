"""Limits log lines that others cause: one a minute for each subject, with the number of repeats."""

from typing import Final

import trio

from cluster.core.telemetry.log_throttle import LogThrottle


class ThrottledLog:
    """Writes warnings, and errors with their traceback."""

    def __init__(self) -> None:
        self._lines: Final = LogThrottle()

    def say(
        self, subject: str, text: str, error: Exception | None = None, *, peer: str = ""
    ) -> None:
        """Write a line, unless there was one with the same subject within the last minute.

        Args:
            subject: lines with the same subject count as repeats.
            text: the line.
            error: an internal error, logged with its traceback; None logs a warning.
            peer: address of the other side, for programs that read logs.
        """
        more = self._lines.suffix(subject, trio.current_time())
        if more is None:
            return
        from loguru import logger  # noqa: PLC0415 - a client that logs nothing starts without it

        level = "WARNING" if error is None else "ERROR"
        log = logger.bind(peer=peer) if peer else logger
        log.opt(exception=error, depth=1).log(level, "{}{}", text, more)
