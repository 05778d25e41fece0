"""The messages about seeds whose addresses change."""

from collections.abc import Sequence

import attrs


@attrs.frozen
class SeedStandsFor:
    """Tells `peers` for which machines the name of a seed stands, or that it is just itself."""

    seed: str
    addresses: Sequence[str]


@attrs.frozen
class SeedsFound:
    """Tells `peers` the last answer of the seed source, without this node's own address."""

    addresses: tuple[str, ...]
