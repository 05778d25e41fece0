"""A seed always gives the same run, byte for byte, whatever the machine does; other seeds
differ.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.swarm

ROOT = Path(__file__).parent.parent.parent
SCENARIO = "tests/chaos/kit/eventful.py"
TIMEOUT_S = 600
OPERATIONS_MIN = 150


def played(*seeds_and_hash_seeds):
    """Play runs in separate processes, all at once, so that they delay each other."""
    processes = [
        subprocess.Popen(
            [sys.executable, "-m", "chaos", "run", SCENARIO, "--seed", str(seed), "--json"],
            cwd=ROOT,
            env=os.environ | {"PYTHONHASHSEED": str(hash_seed)},
            stdout=subprocess.PIPE,
            text=True,
        )
        for seed, hash_seed in seeds_and_hash_seeds
    ]
    return [json.loads(process.communicate(timeout=TIMEOUT_S)[0]) for process in processes]


def test_equal_seeds_give_equal_runs_in_two_processes_and_other_seeds_do_not():
    first, second, other = played((11, 1), (11, 2), (12, 1))
    assert not first["error"], first["error"]
    assert len(first["history"]) > OPERATIONS_MIN
    assert set(first["outcomes"]) == {"ok", "failed", "unknown"}
    assert all(first["counters"][f"faults_{name}"] for name in ("lost", "delayed", "held"))
    again = f"python -m chaos run {SCENARIO} --seed 11 --trace DIR shows what differs"
    assert first["digest"] == second["digest"], again
    for part in ("history", "events", "members", "flows", "counters", "violations"):
        assert first[part] == second[part], f"{part}: {again}"
    assert other["digest"] != first["digest"]
