"""The options that should be equal on all nodes, as `status` reports them for `doctor`.

They change what clients get, or which writes survive. None of them can hold a secret. Options whose
difference fails the handshake, and tuning that may suit one machine, are left out.
"""

from typing import Final

from cluster.config import Config
from cluster.parsing.option_table import options_of

_OF_ALL: Final = (
    *("value-max", "frame-max", "read-consistency", "write-consistency", "request-timeout"),
    *("eviction", "resp-evict", "resp-ordered-evict", "tombstone-ttl", "clock-offset-max"),
    *("membership", "remove-dead-after"),
    *("no-hints", "no-read-repair", "no-anti-entropy", "no-rebalance"),
)
_OF_REDIS: Final = (
    *("resp-master", "resp-spread", "resp-redeliver", "resp-request-max"),
    *("ordered-steps-max", "ordered-bytes-max", "script-steps-max"),
)
_UNITS: Final = {"bytes": "B", "s": "s", "ms": "ms"}


def shared_options(config: Config) -> dict[str, str]:
    """Return the exact value of each option that applies to this node, by flag."""
    names = [*_OF_ALL, *(_OF_REDIS if config.resp_addresses else ())]
    if config.data_dir is not None:
        names.append("fsync-interval")
    values = config.as_json()
    return {
        each.flag: _text(values[each.field], _UNITS.get(each.field.rpartition("_")[2], ""))
        for each in options_of(Config)
        if each.name in names
    }


def _text(value: object, unit: str) -> str:
    if value is None or isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, list | tuple):
        return ",".join(map(str, value)) or "none"
    if unit == "B" and isinstance(value, int) and not value % 1024:
        return f"{value // 1024}KiB"
    return f"{value:.15g}{unit}" if isinstance(value, int | float) else str(value)
