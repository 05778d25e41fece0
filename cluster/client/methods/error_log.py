"""Warnings in the program's log about errors that the cache handles without raising them.

Readers of the log may not be allowed to read the cache. So no line has a key or a value, and for an
error of the cluster a line has its class instead of its message. While the cluster is unreachable
every call may fail. So equal lines are counted, and logged more and more rarely
(`core.telemetry.log_throttle`).
"""

import logging
from typing import Final

from cluster.client.drivers import host
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.errors import ClusterError

_logger: Final = logging.getLogger("cluster.client")
_lines = LogThrottle()


def warn(what: str, error: BaseException | None = None) -> None:
    """Log a warning, unless the same one was logged shortly before.

    Args:
        what: what happened, without keys, values or anything else that differs from call to call.
        error: the cause. A `ClusterError` is logged by its class, any other with its traceback;
            None: no cause is logged.
    """
    if isinstance(error, ClusterError):
        what = f"{what}: {kind_of(error)}"
    kind = "" if error is None else type(error).__qualname__
    suffix = _lines.suffix(f"{what} {kind}", host.now())
    if suffix is not None:
        trace = None if isinstance(error, ClusterError) else error
        _logger.warning("%s%s", what, suffix, exc_info=trace)


def kind_of(error: ClusterError) -> str:
    """Return the class name of an error with the first line of its docstring."""
    meaning = (type(error).__doc__ or "").strip().split("\n")[0]
    return f"{type(error).__name__}. {meaning}".strip()
