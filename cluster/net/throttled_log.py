"""Throttles remotely triggered log lines by subject, and counts repeats; see `LogThrottle`."""

from typing import Final

import trio

from cluster.core.telemetry.log_throttle import LogThrottle


class ThrottledLog:
    """A rate-limited log for warnings, and for errors with their tracebacks."""

    def __init__(self) -> None:
        self._lines: Final = LogThrottle()

    def say(
        self, subject: str, text: str, error: Exception | None = None, *, peer: str = ""
    ) -> None:
        """Log a line, unless one with the same subject was logged recently.

        Args:
            subject: lines with the same subject count as repeats.
            text: the line.
            error: an internal error to log with its traceback. If None, the line is a warning.
            peer: the other side's address, added as a structured log field.
        """
        more = self._lines.suffix(subject, trio.current_time())
        if more is None:
            return
        from loguru import logger  # noqa: PLC0415 - a client that logs nothing starts without it

        level = "WARNING" if error is None else "ERROR"
        log = logger.bind(peer=peer) if peer else logger
        log.opt(exception=error, depth=1).log(level, "{}{}", text, more)
