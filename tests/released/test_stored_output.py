"""The comparison with stored output notices what would break a program, and nothing else."""

import pytest

from tests.released.stored_output import differences, fields_of

ROW = {"key": "a", "count": 1, "why": "slow"}


@pytest.mark.parametrize(
    "printed",
    [
        [],
        [ROW, ROW],
        [{"key": "a", "why": "slow"}],
        [ROW | {"count": 2}],
        [ROW | {"count": True}],
        [ROW | {"why": None}],
        {"rows": [ROW]},
    ],
)
def test_other_rows_fields_types_and_values_differ(printed):
    assert list(differences([ROW], printed, varying={"why"}))


def test_new_fields_and_other_words_do_not_differ():
    assert not list(differences([ROW], [ROW | {"why": "late", "new": 1}], varying={"why"}))


def test_fields_have_their_paths_and_types():
    assert set(fields_of([{"a": 1}, {"a": "1"}])) == {
        "$ array",
        "$[] object",
        "$[].a number",
        "$[].a string",
    }
