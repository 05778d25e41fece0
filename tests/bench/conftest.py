"""Measurements of real nodes prove nothing on a busy machine, but must still complete there."""

import pytest

from cluster.bench.nodes import stage
from tests.process.kit.raw import PATIENCE_S


@pytest.fixture
def patient_load(monkeypatch):
    """Raise the timeout of operations: a failure while all is well would end a measurement."""
    monkeypatch.setattr(stage, "OPERATION_TIMEOUT_S", PATIENCE_S)
