"""The simulator fails by name if another project lacks something that it relies on."""

import ast
import asyncio
import re
import sysconfig
import time
from pathlib import Path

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
    monkeypatch.setattr(private_names, "PRIVATE_NAMES", (row,))
    with pytest.raises(NotPossible, match=f"relies on {name},"):
        check_support()


def test_a_name_of_another_version_is_not_expected(monkeypatch):
    rows = [Names("trio", "_gone", before=(0, 1)), Names("trio", "run", since=(0, 1))]
    monkeypatch.setattr(private_names, "PRIVATE_NAMES", rows)
    assert (expects("trio", "_gone"), expects("trio", "run")) == (False, True)


@pytest.mark.slow
def test_a_run_fails_by_name(monkeypatch):
    private_names._check.cache_clear()
    private_names._check_imported.cache_clear()
    monkeypatch.delattr(asyncio.futures, "_chain_future")
    assert "relies on asyncio.futures._chain_future" in attempt(sleeping).run.error


@pytest.mark.slow
def test_a_free_threaded_interpreter_is_refused(monkeypatch):
    monkeypatch.setitem(sysconfig.get_config_vars(), "Py_GIL_DISABLED", 1)
    assert "free-threaded" in attempt(sleeping).run.error


def private_names_in(path):
    """Return the private names that a file defines, and those that it uses."""
    defined, used = set(), set()
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case (
                ast.FunctionDef(name=name)
                | ast.AsyncFunctionDef(name=name)
                | ast.ClassDef(name=name)
            ):
                defined.add(name)
            case ast.Name(name, ast.Store()) | ast.Attribute(ast.Name("self"), name, ast.Store()):
                defined.add(name)
            case ast.Attribute(attr=name) | ast.keyword(arg=str(name)) | ast.Constant(str(name)):
                used.update(re.findall(r"^_[A-Za-z]\w*$", name))
    return defined, used


@pytest.mark.slow
def test_the_table_has_every_private_name_that_the_workers_use():
    workers = Path(private_names.__file__).parent
    known = {"_getframe", "_current_frames", "_exit", "_asdict", "_replace", "_pytest"}
    for row in private_names.PRIVATE_NAMES:
        known.update(re.split("[ .:]", f"{row.owner} {row.names}"))
    for folder in ("chaos/simulated", "cluster/client", "cluster/redis/port"):
        for path in (workers.parents[2] / folder).rglob("*.py"):
            known |= private_names_in(path)[0]
    used = {name for path in workers.rglob("*.py") for name in private_names_in(path)[1]}
    assert {name for name in used - known if not name.startswith("_chaos_")} == set()
