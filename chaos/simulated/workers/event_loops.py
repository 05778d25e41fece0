"""Runs asyncio in workers."""

from chaos.simulated.workers.patches import Patches


def simulate_asyncio(patches: Patches) -> None:
    """Redirect asyncio's event loops."""
