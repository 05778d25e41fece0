"""Files that are read in pieces, beside the same in memory."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.services.journal.paged_file import PagedFile

CONTENT = b"one two three two one"


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    path = tmp_path_factory.mktemp("paged") / "file"
    path.write_bytes(CONTENT)
    return path


PLACES = st.integers(0, len(CONTENT) + 3)
STEPS = st.lists(
    st.one_of(
        st.tuples(PLACES, PLACES),
        st.tuples(st.sampled_from([b"two", b"o", b"one", b"four", CONTENT]), PLACES),
    )
)


@pytest.mark.slow
@given(st.integers(1, 30), STEPS)
def test_it_is_like_the_whole_in_memory(path, piece_bytes, steps):
    """A step is a search, as (text, start), or a slice, as (start, end)."""
    file = PagedFile(path, piece_bytes)
    assert len(file) == len(CONTENT)
    for first, second in steps:
        if isinstance(first, bytes):
            assert file.find(first, second) == CONTENT.find(first, second)
        else:
            assert file[first:second] == CONTENT[first:second]


def test_it_keeps_one_piece(path):
    file = PagedFile(path, 5)
    assert b"".join(file[at : at + 1] for at in range(len(CONTENT))) == CONTENT
    assert len(file._piece) <= 5


def test_a_file_that_has_become_shorter_is_an_error(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(CONTENT)
    file = PagedFile(path)
    path.write_bytes(CONTENT[:5])
    with pytest.raises(OSError, match="was truncated"):
        file[0:10]
