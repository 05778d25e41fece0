"""The rows of `chaos._selftest.finite_queue`: one per episode, with a column per role."""

from pathlib import Path
from typing import Final

import attrs

from chaos._selftest.finite_queue.play import EPISODES, queue_scenario
from chaos._selftest.finite_queue.sizes import QueueSizes, draw_sizes
from chaos._selftest.finite_queue.trial import QueueRole
from chaos.checkers.phrases import counted
from chaos.history.result import Run
from chaos.runner.program import program
from chaos.runner.scenario import run_simulated
from cluster.environment import random_stream

QUEUE_ROWS: Final = {f"queue_{name}": episode for name, episode in EPISODES.items()}


@attrs.frozen
class QueueCell:
    """One run of the trial, with the episode of a row."""

    row: str
    role: QueueRole
    seed: int

    @property
    def name(self) -> str:
        """The name for the command line."""
        return f"{self.row}:{self.role}"

    @property
    def sizes(self) -> QueueSizes:
        """The resources, which differ between the cells of a seed."""
        sizes = draw_sizes(random_stream(self.seed, self.name).getrandbits(32))
        needs_peers = QUEUE_ROWS[self.row].needs_peers or self.role is not QueueRole.LEADER
        return attrs.evolve(sizes, nodes=max(sizes.nodes, 3)) if needs_peers else sizes

    @property
    def cluster_text(self) -> str:
        """The cluster, in words."""
        sizes = self.sizes
        return (
            f"{counted(sizes.nodes, 'node')}, tight {'disks' if sizes.is_disk_tight else 'memory'}"
        )


def run_queue_cell(cell: QueueCell, *, trace_dir: Path | None = None, trace: bool = False) -> Run:
    """Play a cell; see `run_cell`."""
    scenario = queue_scenario(cell.name, cell.sizes, [(QUEUE_ROWS[cell.row].name, cell.role)])
    run = run_simulated(scenario, seed=cell.seed, trace_dir=trace_dir, trace=trace, flows=trace)
    return attrs.evolve(run, command=f"{program()} table {cell.name} --seed {cell.seed}")


def queue_cells_named(name: str, seed: int) -> list[QueueCell]:
    """Return the cells of `ROW`, `ROW:ROLE`, `:ROLE` or `all`; none for any other name."""
    row, _, role = ("" if name == "all" else name).partition(":")
    cells = (QueueCell(each, column, seed) for each in QUEUE_ROWS for column in QueueRole)
    return [cell for cell in cells if row in ("", cell.row) and role in ("", cell.role)]
