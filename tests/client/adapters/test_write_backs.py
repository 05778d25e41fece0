"""What Django and Flask write by themselves never depends on a stale near cache hit."""

import json
import sys
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.kit.raw import UNHURRIED

pytestmark = pytest.mark.process

PROGRAM = Path(__file__).with_name("write_backs.py")


async def test_frameworks_write_back_only_fresh_values():
    outcomes = {}
    async with launch_cluster(3, options=UNHURRIED) as cluster:
        for kind in ("private", "shared"):
            command = [sys.executable, PROGRAM, kind, *cluster.addresses]
            with trio.fail_after(120):
                ran = await trio.run_process(command, capture_stdout=True)
            outcomes |= {(kind, case): value for case, value in json.loads(ran.stdout).items()}
    assert len(outcomes) == 26
    assert outcomes == dict.fromkeys(outcomes, "new")
