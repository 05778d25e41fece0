"""Further subjects of the explorer, each a `Part` of the world."""

from typing import Final

from chaos.explore.world import Part

PARTS: Final[dict[str, type[Part]]] = {}
"""The parts by their names in `Setup.parts`."""

THEMES: Final[dict[str, tuple[str, str]]] = {}
"""Their searches by name: words to add to each setup, and the troubles to play beside them."""
