"""The latest failure of each plug-in of a node, for `status` and `doctor`."""

import enum
from typing import Any, Final

REPORTED_S: Final = 300.0
"""How long a failure stays listed. One later success does not prove that the plug-in works."""


class PluginKind(enum.StrEnum):
    """The plug-ins that run in a node."""

    TRANSPORT = "transport"
    SEED_SOURCE = "seed_source"
    VERIFIER = "verifier"


class PluginFailures:
    """Keeps one error for each kind of plug-in."""

    def __init__(self) -> None:
        self._latest: Final[dict[PluginKind, tuple[str, float]]] = {}

    def record(self, kind: PluginKind, error: str, now: float) -> None:
        """Replace the previous failure of a plug-in."""
        self._latest[kind] = error, now

    def clear(self, kind: PluginKind) -> None:
        """Forget the failure of a plug-in that is known to work again."""
        self._latest.pop(kind, None)

    def recent(self, now: float) -> list[dict[str, Any]]:
        """Return the `plugin_failures` field of `status`."""
        return [
            {"plugin": kind.value, "error": error, "age_s": round(now - failed_at, 3)}
            for kind, (error, failed_at) in self._latest.items()
            if now - failed_at < REPORTED_S
        ]
