"""Tests of access rules use the HTTP port, too, and need its raised time limits."""

from tests.management.conftest import patient_server

__all__ = ["patient_server"]
