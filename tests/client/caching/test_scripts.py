"""Scripts have their own results, and invalidation reaches every way to start a file."""

import json
import os
import subprocess
import sys
from itertools import product

import pytest

from tests.client.caching.keys.test_call_keys import is_deleted
from tests.process.cluster.test_rolling_upgrade import ROOT

pytestmark = pytest.mark.process

SOURCE = """
import dataclasses, json, multiprocessing, sys
from cluster.client.caching.keys.call_keys import CallKeys

@dataclasses.dataclass
class Year:
    number: int

def load(year): ...

def keys():
    calls = [(CallKeys(load, name), year) for name in (None, "load") for year in (7, Year(7))]
    return [[keys.keys_to_load(year), keys.keys_to_delete(year)] for keys, year in calls]

if __name__ == "__main__" and sys.argv[1:]:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        print(json.dumps(pool.apply(keys)))
elif __name__ != "__mp_main__":
    print(json.dumps(keys()))
"""


def keys_in(folder, *words):
    variables = os.environ | {"PYTHONPATH": str(ROOT)}
    return json.loads(subprocess.check_output([sys.executable, *words], cwd=folder, env=variables))


@pytest.mark.parametrize("is_package", [False, True])
def test_results_and_invalidation_of_scripts(tmp_path, is_package):
    for folder in (tmp_path / "sales", tmp_path / "costs"):
        folder.mkdir()
        (folder / "page.py").write_text(SOURCE)
        if is_package:
            (folder / "__init__.py").touch()
    script, other = keys_in(tmp_path, "sales/page.py"), keys_in(tmp_path, "costs/page.py")
    assert script == keys_in(tmp_path / "sales", "page.py", "spawn")
    assert [script[at][0][0] == other[at][0][0] for at in range(3)] == [False, False, True]

    starts = [
        keys_in(tmp_path, "-c", "import sales.page"),
        keys_in(tmp_path / "sales", "-c", "import page"),
        keys_in(tmp_path, "-c", "import runpy; runpy.run_path('sales/page.py')"),
    ]
    for start, at in product(starts, range(len(script))):
        assert is_deleted(start[at][0], script[at][1])
        assert is_deleted(script[at][0], start[at][1])
