"""Which tasks of a connection may come twice, since their records are expected."""

import pytest

from cluster.redis.core.ordered.leading.expected_records import note_pop, note_record
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.core.ordered.transactions import TaskRecords

WORKER = 7
QUEUE = 9


@pytest.mark.parametrize(
    ("has_returned", "first"), [(False, TaskRecords.LIKELY), (True, TaskRecords.UNKNOWN)]
)
def test_only_the_first_task_of_a_connection_is_likely_to_be_recorded(has_returned, first):
    rows = Rows()
    assert note_pop(rows, WORKER, has_returned=has_returned, is_transient=False) is first
    assert note_pop(rows, WORKER, has_returned=False, is_transient=False) is TaskRecords.UNKNOWN
    note_record(rows, QUEUE, WORKER)
    assert note_pop(rows, WORKER, has_returned=False, is_transient=False) is TaskRecords.REQUIRED
