"""Different calls never share a key, and one call has one key, however its program is started."""

import functools
import itertools
import json
import os
import subprocess
import sys
from collections import defaultdict

import pytest

from cluster.client.caching.keys.call_keys import CallKeys
from tests.client.caching.keys.made_programs import program_of
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT, lay_out

pytestmark = pytest.mark.process

PACKAGES = ("billing", "shipping")
AS_CELL = (
    "import pathlib, sys; cell = pathlib.Path(sys.argv[1]); "
    "exec(compile(cell.read_text(), str(cell), 'exec'))"
)
"""Runs a file as the kernel of a notebook runs a cell: in a `__main__` that has no file."""


def imported(package):
    return ["-c", f"import {package}.jobs; {package}.jobs.main()"]


def ways_to_start(package):
    module, script = ["-m", f"{package}.jobs"], [f"{package}/jobs.py"]
    return [imported(package), module, script, [*module, "spawn"], [*script, "spawn"]]


def write_programs(folder, seed):
    source, calls = program_of(seed)
    for package in PACKAGES:
        (folder / package).mkdir()
        (folder / package / "__init__.py").touch()
        for file in (f"{package}/jobs.py", f"cell_of_{package}.py"):
            (folder / file).write_text(f"PROGRAM = {package!r}\n{source}")
    return calls


def output_of(folder, words, release=ROOT):
    path = os.pathsep.join(map(str, (release, folder)))
    variables = os.environ | {"PYTHONPATH": path, "PYTHONHASHSEED": str(len(str(words)))}
    return subprocess.check_output([sys.executable, *words], cwd=folder, env=variables, text=True)


def observe(folder, words, release=ROOT):
    """Return the key and the result of each call of a program."""
    return json.loads(output_of(folder, words, release))


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 10))]
)
def test_a_key_names_one_call_however_its_program_is_started(tmp_path, seed):
    calls = write_programs(tmp_path, seed)
    first, *others = (observe(tmp_path, words) for words in ways_to_start("billing"))
    assert [key is not None for key, _ in first] == [call.has_key for call in calls]
    assert all(other == first for other in others)

    seen = list(first)
    for words in ways_to_start("shipping")[1:]:
        seen += observe(tmp_path, words)
    for package in PACKAGES:
        in_notebook = observe(tmp_path, ["-c", AS_CELL, f"cell_of_{package}.py"])
        assert sum(key is not None for key, _ in in_notebook) > len(calls) / 2
        seen += in_notebook
    results = defaultdict(set)
    for key, result in seen:
        results[key].add(result)
    assert {key: found for key, found in results.items() if key and len(found) > 1} == {}


def test_all_keys_of_an_imported_module_stay_as_in_the_last_release(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    calls = write_programs(tmp_path, seed=0)
    earlier = observe(tmp_path, imported("billing"), tmp_path / "earlier")
    present = observe(tmp_path, imported("billing"))
    kept = [at for at, (key, _) in enumerate(earlier) if key]
    assert len(kept) > len(calls) / 2
    assert [calls[at] for at in kept if earlier[at] != present[at]] == []


WITH_NEWER_TYPES = """
import functools, json
from cluster.client.caching.keys.call_keys import CallKeys

def holding(held):
    def report(user, options=frozendict(), data=bytearray(b"a"), scale=2 + 0j): ...
    @functools.wraps(report)
    def wrapper(*args, **kwargs):
        return held, report(*map(str, args), **kwargs)
    return CallKeys(wrapper)

def main():
    held = [1, range(3), 1j, frozendict(a=1), bytearray(1), slice(2), ..., [range(3)]]
    calls = [(7, {}, b"a", 2), (7, {"a": 1}, b"b", 2), (7, {"a": 1}, b"b", 3)]
    print(json.dumps([
        (keys.keys_to_load(*call), keys.keys_to_delete(*call))
        for keys in map(holding, held) for call in calls
    ]))
"""


def test_newer_types_in_decorators_and_defaults_change_no_key_of_the_last_release(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    (tmp_path / "reports.py").write_text(WITH_NEWER_TYPES)
    words = ["-c", "import reports; reports.main()"]
    earlier, present = observe(tmp_path, words, tmp_path / "earlier"), observe(tmp_path, words)
    for (loaded, deleted), (now_loaded, now_deleted) in zip(earlier, present, strict=True):
        assert now_loaded == loaded
        assert set(now_deleted) >= set(deleted)


WITH_MANY_NEWER_DEFAULTS = """
import functools, itertools, json
from cluster.client.caching.keys.call_keys import CallKeys

def report(user, a=frozendict(), b=bytearray(b"a"), c=2 + 0j, d=3 + 0j, e=4 + 0j): ...

@functools.wraps(report)
def wrapper(*args, **kwargs):
    return report(*map(str, args), **kwargs)

def main():
    keys = CallKeys(wrapper)
    calls = itertools.product([7], [{}, 0], [b"a", 0], [2, 0], [3, 0], [4, 0])
    print(json.dumps([(keys.keys_to_load(*x)[1], keys.keys_to_delete(*x)) for x in calls]))
"""


def test_both_releases_invalidate_a_function_with_many_defaults_of_newer_types(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    (tmp_path / "reports.py").write_text(WITH_MANY_NEWER_DEFAULTS)
    words = ["-c", "import reports; reports.main()"]
    earlier, present = observe(tmp_path, words, tmp_path / "earlier"), observe(tmp_path, words)
    for (group, deleted), (now_group, now_deleted) in zip(earlier, present, strict=True):
        assert group in now_deleted
        assert now_group in deleted


def test_a_default_of_a_newer_type_is_invalidated_however_it_is_spelled():
    def report(user, options=frozendict(), scale=2 + 0j, low=3 + 0j, high=4 + 0j): ...

    @functools.wraps(report)
    def wrapper(*args, **kwargs):
        return report(*map(str, args), **kwargs)

    keys = CallKeys(wrapper)
    calls = [(7,), (7, {}), (7, frozendict()), (7, {}, 2), (7, {}, 2, 3, 4)]
    for loaded, deleted in itertools.product(calls, repeat=2):
        assert keys.keys_to_load(*loaded)[1] in keys.keys_to_delete(*deleted)


def test_programs_without_a_name_have_keys_of_their_own(tmp_path):
    source = (
        "from cluster.client.caching import cached\n"
        "@cached(None, 60)\n"
        "def total(day): return {!r}\n"
        "print(total.key_of(1))"
    )
    at_prompt = [
        output_of(tmp_path, ["-c", source.format(name)]) for name in (*PACKAGES, "billing")
    ]
    assert at_prompt[0] == at_prompt[2] != at_prompt[1]
    for package in PACKAGES:
        (tmp_path / package).mkdir()
        (tmp_path / package / "__main__.py").write_text(source.format(package))
        assert output_of(tmp_path, [package]) == f"{package}.__main__.total(1)\n"
