"""Errors that callers see."""

import pytest

from cluster.core.messages.operations import FailureCode
from cluster.errors import ClusterError, error_for


@pytest.mark.parametrize("code", FailureCode)
def test_every_failure_code_becomes_a_cluster_error_with_its_message(code):
    error = error_for(code, "its words", 1.5)
    assert isinstance(error, ClusterError)
    assert str(error) == "its words"
