"""Logs warnings about errors that the cache handles without raising them.

People who read the log may not be allowed to read the cache, so lines never contain keys or values,
and a cluster error is logged by its class rather than its message. Since every call may fail during
an outage, repeated lines are counted and logged at growing intervals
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
    """Log a warning, unless the same one was logged recently.

    Args:
        what: what happened, without keys, values or anything else that varies between calls.
        error: the cause, if any. A `ClusterError` is logged by its class, and any other exception
            with its traceback.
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
