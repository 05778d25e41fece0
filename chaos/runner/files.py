"""Writes a run's output files: the traces, the node log and the history.

Traces end in `.trace` and are read with `python -m actors`; the rest is text and JSON.
"""

import json
import tempfile
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

import attrs

from actors.tracing import Kind, TraceLog, write_ring
from chaos.history.result import Run
from chaos.simulated.cluster import RECORDS_KEPT, Life
from chaos.world import World


def why_no_folder(path: Path) -> str:
    """Return why files cannot be written to a folder that may not exist yet, or "" if they can."""
    if path.exists() and not path.is_dir():
        return f"{path} is a file; specify a folder for the traces of all nodes"
    there = next(each for each in (path, *path.absolute().parents) if each.exists())
    if not there.is_dir():
        return f"{there} is a file, not a directory"
    return _why_not_writable(there, path)


def why_no_file(path: Path) -> str:
    """Return why a file cannot be written, or "" if it can."""
    if path.is_dir():
        return f"{path} is a folder; name a file"
    if not path.parent.is_dir():
        return f"there is no folder {path.parent}"
    if not path.exists():
        return _why_not_writable(path.parent, path)
    try:
        with path.open("ab"):
            return ""
    except OSError as error:
        return f"cannot write {path}: {error.strerror}"


def _why_not_writable(folder: Path, path: Path) -> str:
    """Return why no file can be created in `folder`, or "" if one can.

    The check creates a temporary file, because permissions do not reveal a full or read-only disk.
    """
    try:
        with tempfile.TemporaryFile(dir=folder):
            return ""
    except OSError as error:
        return f"cannot write {path}: {error.strerror}"


def keep(run: Run, folder: Path, world: World | None) -> Run:
    """Write the client and fault traces and `run.json`; return the run with `trace_dir` set."""
    folder.mkdir(parents=True, exist_ok=True)
    for old in folder.glob("*.trace"):
        old.unlink()  # left by an earlier run; the trace reader would merge it with this one
    if world:
        for trace in world.traces.logs(run.events, run.duration_s):
            write_ring(trace, folder / f"{trace.node}.trace")
    run = attrs.evolve(run, trace_dir=str(folder))
    (folder / "run.json").write_text(json.dumps(run.as_json(), indent=1))
    return run


def keep_lives(folder: Path, lives: Iterable[Life], log: Sequence[str], end_s: float) -> None:
    """Write the traces and log of the simulated nodes; `end_s` is when the run ended."""
    numbers: Counter[str] = Counter()
    for life in lives:
        name = life.node.config.node_id
        numbers[name] += 1
        write_ring(_trace_of(life, end_s), folder / f"{name}-life{numbers[name]}.trace")
    (folder / "nodes.log").write_text("".join(f"{line}\n" for line in log), encoding="utf-8")


def _trace_of(life: Life, end_s: float) -> TraceLog:
    """Return the trace of one boot, from its kept records if any, otherwise from its buffer."""
    trace = life.node.system.trace
    log = TraceLog(
        trace.node,
        prefix=0,
        capacity=RECORDS_KEPT,
        clock=trace.clock,
        boot_id=trace.boot_id,
        anchor_s=trace.anchor_s,
        vocabulary=trace.vocabulary,
    )
    for record in life.ring if life.records is None else life.records:
        _, at_s, kind, actor, *_ = record
        # Ending the run closes all links. Keep those disconnects out of the `story` timeline.
        if not (at_s >= end_s and kind == Kind.DECISION and actor.endswith("/peers")):
            log.append(record)
    return log
