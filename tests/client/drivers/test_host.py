"""The clock of clients without trio."""

import time
from types import SimpleNamespace

import pytest

from cluster.client.drivers import host


@pytest.mark.parametrize(
    ("platform", "name"), [("linux", "CLOCK_BOOTTIME"), ("darwin", "CLOCK_MONOTONIC")]
)
def test_the_clock_goes_on_while_the_machine_sleeps(monkeypatch, platform, name):
    monkeypatch.setattr(host, "sys", SimpleNamespace(platform=platform))
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    asleep_s = 3600.0
    clocks = {7: asleep_s + 5.0}
    monkeypatch.setattr(time, name, 7, raising=False)
    monkeypatch.setattr(time, "clock_gettime", clocks.__getitem__, raising=False)
    assert host.new_clock()() == asleep_s + 5.0


def test_a_system_without_such_a_clock_has_another_one(monkeypatch):
    monkeypatch.setattr(host, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    assert host.new_clock() is time.monotonic
