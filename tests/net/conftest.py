"""Settings for tests of connections: a refused caller can read the reason, however late."""

import pytest

from cluster.net.websocket import listener, tls_accepting
from tests.net.worlds import DIAL_S


@pytest.fixture(autouse=True)
def patient_listener(monkeypatch):
    """Raise the time that a listener waits for clients to close their connections."""
    for module in (tls_accepting, listener):
        monkeypatch.setattr(module, "CLOSE_TIMEOUT_S", DIAL_S)
