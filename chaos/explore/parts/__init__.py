"""Further subjects of the explorer, each a `WorldPart` of the world."""

from typing import Final

from chaos.explore.parts.eviction import Evicting
from chaos.explore.parts.ordered import Ordered
from chaos.explore.parts.purging import Purging
from chaos.explore.world import WorldPart

PARTS: Final[dict[str, type[WorldPart]]] = {
    "eviction": Evicting,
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
    "ordered": ("parts=ordered", "quiet reorder suspect restart ring pause refuse"),
}
"""Their searches by name: words to add to each setup, and the troubles to play beside them."""
