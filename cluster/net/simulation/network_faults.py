"""The methods that inject network faults, shared by scenarios and in-process clusters."""

import abc
import math
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

Names: TypeAlias = str | Iterable[str]

MS: Final = 0.001


class NetworkFaults[Handle](abc.ABC):
    """Each method starts a fault and returns the handle that stops it."""

    def drop(
        self, sources: Names, targets: Names, rate: float, *, message: str | None = None,
        both: bool = False, times: float = math.inf,
    ) -> Handle:  # fmt: skip
        """Drop a fraction of all frames, or of one message type, at most `times` times."""
        text = f"drop {rate:.4g} of {message or 'frames'}"
        return self._on_wire(
            text, sources, targets, both, kind="drop", rate=rate, message=message, times=times
        )

    def delay(
        self, sources: Names, targets: Names, low_ms: float, high_ms: float, *,
        distribution: str = "uniform", message: str | None = None, both: bool = False,
    ) -> Handle:  # fmt: skip
        """Add latency; `distribution` is uniform, exponential or pareto."""
        text = f"delay {message or 'frames'} by {low_ms:g} to {high_ms:g} ms ({distribution})"
        return self._on_wire(
            text, sources, targets, both, kind="delay", low_s=low_ms * MS, high_s=high_ms * MS,
            distribution=distribution, message=message,
        )  # fmt: skip

    def duplicate(
        self, sources: Names, targets: Names, rate: float, *, message: str | None = None,
        both: bool = False,
    ) -> Handle:  # fmt: skip
        """Deliver a fraction of frames twice."""
        text = f"duplicate {rate:.4g} of {message or 'frames'}"
        return self._on_wire(
            text, sources, targets, both, kind="duplicate", rate=rate, message=message
        )

    def reorder(
        self, sources: Names, targets: Names, rate: float, window_ms: float, *,
        message: str | None = None, both: bool = False,
    ) -> Handle:  # fmt: skip
        """Delay a fraction of frames by up to `window_ms`, so that others overtake them."""
        text = f"reorder {rate:.4g} of {message or 'frames'} within {window_ms:g} ms"
        return self._on_wire(
            text, sources, targets, both, kind="reorder", rate=rate, window_s=window_ms * MS,
            message=message,
        )  # fmt: skip

    def corrupt(self, sources: Names, targets: Names, rate: float, *, both: bool = False) -> Handle:
        """Corrupt a fraction of frames before they are decoded."""
        text = f"corrupt {rate:.4g} of frames"
        return self._on_wire(text, sources, targets, both, kind="corrupt", rate=rate)

    def slow_link(
        self, sources: Names, targets: Names, bytes_per_second: int, *, both: bool = False
    ) -> Handle:
        """Limit the bandwidth, queueing excess frames."""
        text = f"slow link, {bytes_per_second:g} bytes/s"
        return self._on_wire(
            text, sources, targets, both, kind="slow_link", bytes_per_second=bytes_per_second
        )

    def clog(self, sources: Names, targets: Names, *, both: bool = False) -> Handle:
        """Hold back all frames; they arrive, in order, when the fault ends."""
        return self._on_wire("clog", sources, targets, both, kind="clog")

    def cut(self, sources: Names, targets: Names, *, both: bool = False) -> Handle:
        """Drop all frames in one direction."""
        return self._on_wire("cut", sources, targets, both, kind="cut")

    def blackhole(self, sources: Names, targets: Names, *, both: bool = False) -> Handle:
        """Drop all frames on established connections, like a firewall that lost its state.

        Neither end is notified. New connections work.
        """
        return self._on_wire("blackhole", sources, targets, both, kind="blackhole")

    def partition(self, one: Names, other: Names) -> Handle:
        """Partition two sides in both directions."""
        return self._on_wire("partition", one, other, both=True, kind="cut")

    @abc.abstractmethod
    def _on_wire(
        self, text: str, sources: Names, targets: Names, both: bool, **rule: Any
    ) -> Handle:
        """Start a fault. `rule` has fields of `FaultRule`, and optionally `times`."""
