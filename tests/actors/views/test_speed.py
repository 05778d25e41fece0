"""Every view reads a million records in seconds and in little memory."""

import resource
import subprocess
import sys
import time
from pathlib import Path

import msgpack
import pytest

from actors.tracing import TraceLog, TraceReader, write_ring

pytestmark = pytest.mark.soak

ROOT = Path(__file__).resolve().parents[3]
RECORDS = 1_000_000
SECONDS_MAX = 10.0
MEMORY_KB_MAX = 200_000


@pytest.fixture(scope="module")
def million(tmp_path_factory):
    """Write a trace file; every three records belong to a message: sent, taken out, handled."""
    path = tmp_path_factory.mktemp("speed") / "n1.trace"
    write_ring(TraceLog("n1", prefix=1, clock=lambda: 0.0, anchor_s=1.7e9), path)
    pack = msgpack.Packer().pack
    with path.open("ab") as file:
        for seq in range(RECORDS):
            kind, message = ("send", "deliver", "handle")[seq % 3], seq // 3 + 1
            file.write(pack((
                seq, seq * 1e-5, kind, f"/n1/actor-{message % 50}", 1, message, message - 1,
                message // 7, "ReplicaWrite", 1 if kind == "send" else 0,
                seq % 1000 * 1e-6 if kind == "deliver" else 0.0,
                seq % 1000 * 1e-8 if kind == "handle" else 0.0, "", 100,
            )))  # fmt: skip
    return path


def test_the_file_is_as_long_as_it_should_be(million):
    with TraceReader(million) as reader:
        assert sum(1 for _ in reader.raw()) == RECORDS


@pytest.mark.parametrize(
    "view",
    [
        (), ("--json",), ("--stats",), ("--slow",), ("--chain", "5", "--tree"),
        ("--chain", "5", "--sequence"), ("--type", "ReplicaWrite"), ("--perfetto", "out.json"),
    ],
    ids=" ".join,
)  # fmt: skip
def test_a_view(million, view):
    began = time.monotonic()
    subprocess.run(
        [sys.executable, "-m", "actors", million, *view],
        cwd=million.parent, env={"PYTHONPATH": str(ROOT)}, stdout=subprocess.DEVNULL, check=True,
    )  # fmt: skip
    assert time.monotonic() - began < SECONDS_MAX
    assert resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss < MEMORY_KB_MAX
