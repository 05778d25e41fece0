"""Options for keeping records on a disk."""

from typing import ClassVar, Final

import attrs

from cluster.parsing.option_table import option, switch
from cluster.parsing.values import between, duration_s, path

NEEDS_DISK: Final = (
    "ordered databases would lose their queues when the nodes restart; start every node with "
    "--data-dir DIR, or accept that with --memory-only"
)

_INTERVAL: Final = between(duration_s, "10ms", "1h")


def _fsync_interval(text: str) -> float:
    return 0.0 if text == "0" or not duration_s(text) else _INTERVAL(text)


@attrs.frozen(kw_only=True, slots=False)
class DiskOptions:
    """The journal."""

    TITLE: ClassVar[str] = "Disk"

    data_dir: str | None = option(
        "data-dir",
        path,
        "DIR",
        None,
        "persist records in this directory so that they survive a full cluster restart",
        unset="memory only",
        protects=True,
    )
    """Created if missing; each node needs its own. Acknowledged writes survive even a power
    cut of all nodes. See docs/operating/disk.md."""

    memory_only: bool = switch(
        "memory-only", "serve ordered databases without --data-dir; a full restart empties them"
    )

    default_data_dir: str | None = option(
        "default-data-dir", path, "DIR", None, "used without --data-dir and --memory-only"
    )
    """For images and templates, whose users can then choose either in any way."""

    refuses_ordered: bool = False
    """Whether the node refuses ordered databases for lack of a disk. It is no option."""

    fsync_interval_s: float = option(
        "fsync-interval",
        _fsync_interval,
        "DURATION",
        "0",
        "reply before syncing, so that a crash can lose this window of writes; 0: sync first",
    )
    """The window is longer if the disk does not keep up."""

    accept_old_journals: bool = switch(
        "accept-old-journals",
        "restore all nodes from snapshots of different ages; deleted keys may come back",
    )
    """Pass it to all nodes, for one start only. See docs/operating/backups.md."""

    backup_max_age_s: float | None = option(
        "backup-max-age",
        between(duration_s, "1m", "336h"),
        "DURATION",
        None,
        "raise an alert if no export --keep has finished for this long",
        unset="no backups are expected",
    )
