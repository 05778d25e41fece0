"""Optional features of the explorer's world, such as eviction or expiry. Each is a `WorldPart`."""

from typing import Final

from chaos._selftest.explore.parts.absence import Absence
from chaos._selftest.explore.parts.ballots import Balloting
from chaos._selftest.explore.parts.eviction import Evicting
from chaos._selftest.explore.parts.expiry import Expiring, Rebooting
from chaos._selftest.explore.parts.keepers import Keepers
from chaos._selftest.explore.parts.ordered import Ordered
from chaos._selftest.explore.parts.purging import Purging
from chaos._selftest.explore.world import WorldPart

PARTS: Final[dict[str, type[WorldPart]]] = {
    "absence": Absence,
    "ballots": Balloting,
    "eviction": Evicting,
    "expiry": Expiring,
    "keepers": Keepers,
    "reboots": Rebooting,
    "purging": Purging,
    "ordered": Ordered,
}
"""The parts by their names in `Setup.parts`."""

THEMES: Final[dict[str, tuple[str, str]]] = {
    "eviction": (
        "parts=eviction memory_max=100000",
        "reorder repair restart registers ring direct touch",
    ),
    "watermarks": ("parts=eviction memory_max=100000", "quiet"),
    "purging": (
        "parts=purging tombstone_ttl_ms=60000 ttl_ms=0",
        "reorder repair registers restart ring",
    ),
    "tombstones": (
        "parts=eviction memory_max=100000 deletes=1 ttl_ms=0",
        "quiet reorder repair restart registers ring direct",
    ),
    "early-purging": (
        "parts=purging memory_max=100000 evicts=0 ttl_ms=0",
        "reorder repair registers restart ring",
    ),
    "mixed-purging": (
        "parts=purging,eviction memory_max=100000 deletes=1 purges_late=3 ttl_ms=0",
        "quiet reorder repair registers restart ring",
    ),
    "absence": (
        "parts=purging,absence memory_max=100000 evicts=0 ttl_ms=0",
        "quiet reorder repair restart ring direct suspect",
    ),
    "racing-absence": (
        "parts=purging,absence tombstone_ttl_ms=60000 ttl_ms=0",
        "reorder registers restart ring direct five repair one",
    ),
    "expiry": ("parts=expiry ttl_ms=600", "quiet reorder repair direct suspect restart ring pause"),
    "expiring-races": (
        "parts=expiry ttl_ms=600",
        "reorder touch repair registers direct one batch",
    ),
    "purged-expiry": (
        "parts=expiry,purging ttl_ms=600 tombstone_ttl_ms=60000",
        "quiet reorder repair restart loads",
    ),
    "vanishing-loads": (
        "parts=expiry,eviction ttl_ms=600 memory_max=100000",
        "loads quiet reorder repair restart",
    ),
    "ballots": ("parts=ballots nodes=4 ring=123", "quiet registers reorder restart suspect repair"),
    "five-ballots": ("parts=ballots", "quiet registers five reorder restart ring"),
    "leaders": ("parts=ordered", "quiet"),
    "ordered": ("parts=ordered", "quiet reorder suspect restart ring pause refuse"),
    "logs": ("parts=ordered logs=1", "quiet reorder suspect restart pause ring five"),
    "owners": ("parts=ordered logs=1", "quiet few reorder ring restart"),
    "keepers": ("parts=keepers nodes=2 ring=1", "quiet reorder"),
    "reboots": ("parts=expiry,reboots disks=1 nodes=3 ring=123", "quiet reorder repair"),
}
"""The searches of these parts by name: setup options, and the faults and features to enable."""
