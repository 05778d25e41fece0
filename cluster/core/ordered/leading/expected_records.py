"""Whether a task's worker is going to record it, as far as earlier tasks tell.

A missing record looks the same whether the worker has dropped its task or uses `no_ack`. That is a
setting of the worker, so the last tasks of a **worker** (the blocking pops of one connection from
one queue) tell most. For a new worker, those of the list have to do.
"""

from typing import Final

from cluster.core.ordered.packing import packed_numbers, unpacked_numbers
from cluster.core.ordered.rows import Rows
from cluster.core.ordered.transactions import TaskRecords

MISSING_MAX: Final = 10
"""After so many tasks in a row without a record, a worker's earlier records count no more."""

_RECORDED: Final = b"\0r"
_UNRECORDED: Final = b"\0u"
_WORKERS: Final = b"\0w"
_ROWS_MAX: Final = {_RECORDED: 1 << 16, _UNRECORDED: 4096, _WORKERS: 1024}
"""Lists that share a row of the first kind all count as recorded, which is the safe side."""
_WORKERS_IN_ROW: Final = 8
"""A row has the hashes of its latest workers, each with the number of its missing records."""


def note_pop(
    rows: Rows, queue: int, worker: int, *, has_returned: bool, is_transient: bool
) -> TaskRecords:
    """Return what to expect for a task, given the hashes of its list and its worker (0: RPOP).

    A task that was put back is checked only for a worker that has recorded others, or `no_ack`
    would get it again for as long as a node is away. Its record is not required, or a task that
    ends each worker would return for ever.
    """
    missing = _workers(rows, worker).get(worker)
    if missing is not None and missing < MISSING_MAX:
        _set_missing(rows, worker, missing + 1)
        return TaskRecords.LIKELY if missing or has_returned else TaskRecords.REQUIRED
    if _is_unrecorded(rows, queue):
        return TaskRecords.UNLIKELY
    is_first = bool(worker) and missing is None and not is_transient
    if is_first:
        _set_missing(rows, worker, MISSING_MAX)
    is_likely = (is_first or is_recorded(rows, queue)) and not has_returned
    return TaskRecords.LIKELY if is_likely else TaskRecords.UNKNOWN


def note_record(rows: Rows, queue: int, worker: int) -> None:
    """Note that a task was recorded."""
    if worker:
        _set_missing(rows, worker, 0)
    if not is_recorded(rows, queue):
        rows.put(_row_of(_RECORDED, queue), b"")
    if _is_unrecorded(rows, queue):
        rows.delete(_row_of(_UNRECORDED, queue))


def note_no_record(rows: Rows, queue: int, *, has_returned: bool) -> None:
    """Note that the pop of a task was confirmed without a record."""
    if has_returned or not is_recorded(rows, queue):
        rows.put(_row_of(_UNRECORDED, queue), queue.to_bytes(8))


def is_recorded(rows: Rows, queue: int) -> bool:
    """Whether a task of this list has ever been recorded."""
    return rows.get(_row_of(_RECORDED, queue)) is not None


def _is_unrecorded(rows: Rows, queue: int) -> bool:
    return rows.get(_row_of(_UNRECORDED, queue)) == queue.to_bytes(8)


def _workers(rows: Rows, worker: int) -> dict[int, int]:
    numbers = unpacked_numbers(rows.get(_row_of(_WORKERS, worker)) or b"")
    return dict(zip(numbers[::2], numbers[1::2], strict=True))


def _set_missing(rows: Rows, worker: int, missing: int) -> None:
    others = [x for each in _workers(rows, worker).items() if each[0] != worker for x in each]
    numbers = [worker, missing, *others][: 2 * _WORKERS_IN_ROW]
    rows.put(_row_of(_WORKERS, worker), packed_numbers(numbers))


def _row_of(kind: bytes, hashed: int) -> bytes:
    return kind + (hashed % _ROWS_MAX[kind]).to_bytes(2)
