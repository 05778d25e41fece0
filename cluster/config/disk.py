"""Options for keeping records on a disk."""

from typing import Final

import attrs

from cluster.parsing.option_table import option
from cluster.parsing.values import between, duration_s, path

_INTERVAL: Final = between(duration_s, "10ms", "1h")


def _fsync_interval(text: str) -> float:
    return 0.0 if text == "0" or not duration_s(text) else _INTERVAL(text)


@attrs.frozen(kw_only=True, slots=False)
class DiskOptions:
    """The journal."""

    data_dir: str | None = option(
        "data-dir",
        path,
        "DIR",
        None,
        "keep records in this directory, so that a restart of all nodes loses none",
        unset="memory only",
        protects=True,
    )
    """Directory of this node's journal, created if there is none. Each node needs its own. See
    docs/operating/disk.md."""

    fsync_interval_s: float = option(
        "fsync-interval",
        _fsync_interval,
        "DURATION",
        "1s",
        "most seconds of writes that a power cut may lose; 0: write to the disk before each answer",
    )
    """Seconds after which a change is on the disk, as long as that keeps up; 0: replies wait."""
