"""Runs the threads of workers."""

from chaos.simulated.workers.patches import Patches


def simulate_threading(patches: Patches) -> None:
    """Redirect threads and their locks."""
