import pytest

from tests.local.kit.watching import end_what_is_left


@pytest.fixture
def directory(tmp_path):
    """The path for a shared node; there is nothing yet."""
    yield tmp_path / "the cache"
    end_what_is_left(tmp_path / "the cache")
