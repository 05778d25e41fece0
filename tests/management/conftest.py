"""Raises the time limits of the HTTP server, which would end slow requests on a busy machine."""

import pytest

from cluster.management.http import app
from cluster.management.http.server import http1, http2, http_connection, http_exchange, server

PATIENCE_S = 60.0
AT_WORK_S = 0.01
"""How long a stopping server waits for further requests; most tests send none."""
LIMITS = {
    http_exchange: ("DISCARD_S", "DISCARD_SILENCE_S"),
    http1: ("HEAD_S",),
    http2: ("OPENING_S",),
    app: ("WAIT_S",),
    http_connection: ("LINGER_S",),
    server: ("GRACE_S", "OPENING_S", "REFUSAL_S"),
}


@pytest.fixture(autouse=True)
def patient_server(monkeypatch):
    """Raise the time limits; a test that waits for one of them sets it again."""
    for module, names in LIMITS.items():
        for name in names:
            monkeypatch.setattr(module, name, PATIENCE_S)
    for module in (http_connection, server):
        monkeypatch.setattr(module, "AT_WORK_S", AT_WORK_S)
