"""The simulator fails by name if another project lacks something that it relies on."""

import asyncio
import sysconfig
import time

import pytest

from chaos.errors import NotPossible
from chaos.simulated.workers import private_names
from chaos.simulated.workers.private_names import Names, check_support, expects
from tests.chaos.kit.applications import attempt


async def sleeping(world):
    await world.run_worker(time.sleep, 1)


@pytest.mark.parametrize(
    ("row", "name"),
    [
        (Names("threading", "_counter _gone"), "threading._gone"),
        (Names("threading:Semaphore", "_value _gone"), "threading.Semaphore._gone"),
        (Names("threading:Gone", "_value"), "threading.Gone._value"),
        (Names("trio._gone", "run", since=(0, 1)), "trio._gone.run"),
    ],
)
def test_a_missing_name_is_reported(monkeypatch, row, name):
    monkeypatch.setattr(private_names, "PRIVATE_NAMES", [row])
    with pytest.raises(NotPossible, match=f"relies on {name},"):
        check_support()


def test_a_name_of_another_version_is_not_expected(monkeypatch):
    rows = [Names("trio", "_gone", before=(0, 1)), Names("trio", "run", since=(0, 1))]
    monkeypatch.setattr(private_names, "PRIVATE_NAMES", rows)
    assert (expects("trio", "_gone"), expects("trio", "run")) == (False, True)


@pytest.mark.slow
def test_a_run_fails_by_name(monkeypatch):
    private_names._check.cache_clear()
    monkeypatch.delattr(asyncio.futures, "_chain_future")
    assert "relies on asyncio.futures._chain_future" in attempt(sleeping).run.error


@pytest.mark.slow
def test_a_free_threaded_interpreter_is_refused(monkeypatch):
    monkeypatch.setitem(sysconfig.get_config_vars(), "Py_GIL_DISABLED", 1)
    assert "free-threaded" in attempt(sleeping).run.error
