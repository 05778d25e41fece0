"""All views put a node with a wrong clock on the cluster's time axis, or warn that they cannot."""

import gzip
import json
from pathlib import Path

import pytest
import trio

from actors._trace_files import clocks
from actors._trace_files.entries import Filter
from actors._views.follow import FollowedFile
from actors.calls import ClockCheck
from actors.tracing import TraceReader, TraceWriter
from tests.actors.kit.trace_files import add, log, run

TRUE_S = 1.7e9


async def recorded(folder, node, *checks, behind_s=0, **options):
    """Write a file with one decision before the checks of the clock, and one after them."""
    trace = log(node, anchor_s=TRUE_S - behind_s)
    trace.clock_check = ClockCheck()
    path = folder / f"{node}.trace"
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(path, trace, threads=False, **options).run)
        add(trace, 0.0, "decision", f"/{node}/peers", chain=0, type_name="first")
        for each in checks:
            trace.correct_clock(ClockCheck(*each))
        await trio.sleep(1)
        add(trace, 1.0, "decision", f"/{node}/peers", chain=0, type_name="second")
        nursery.cancel_scope.cancel()
    return path


@pytest.mark.parametrize("sample", [1.0, 0.0])
async def test_the_last_correction_applies_to_the_whole_file(
    tmp_path, capsys, autojump_clock, sample
):
    checks = ("disputed", -5), ("agreed", 600_000)
    await recorded(tmp_path, "n1", *checks, behind_s=600, sample=sample)
    await recorded(tmp_path, "n2", ("agreed", 0))
    _, lines, warnings = run(capsys, tmp_path, "--type", "first", "--json")
    assert [json.loads(each)["wall_s"] for each in lines] == [TRUE_S, TRUE_S]
    assert warnings == "warning: the clock of n1 was 600.0 s behind: its times are corrected\n"
    _, lines, _ = run(capsys, tmp_path, "--story", "--json", "--since", "2023-11-14T22:13:19")
    rows = [(row["what"], row["since_s"], row["nodes"]) for row in map(json.loads, lines)]
    assert rows[:2] == [("first", TRUE_S, ["n1", "n2"]), ("second", TRUE_S + 1, ["n1", "n2"])]


@pytest.mark.parametrize("checks", [[], [("disputed", 0)], [("agreed", 0), ("stepped", 0)]])
async def test_a_doubtful_clock_is_named_if_there_are_other_nodes(
    tmp_path, capsys, autojump_clock, checks
):
    await recorded(tmp_path, "n1", *checks)
    assert run(capsys, tmp_path, "--story")[2] == ""
    await recorded(tmp_path, "n2", ("agreed", 0))
    assert run(capsys, tmp_path, "--story")[2].startswith("warning: the times of n1 may be off")


async def test_the_file_after_a_rotation_has_the_correction_in_its_header(tmp_path, autojump_clock):
    options = {"file_bytes_max": 340, "older_files": 3}
    await recorded(tmp_path, "n1", ("agreed", 600_000), behind_s=600, **options)
    with TraceReader(tmp_path / "n1.trace") as reader:
        assert [each.type for each in reader] == ["second"]
        assert (reader.header.anchor_s, reader.header.clock) == (TRUE_S, ("agreed", 600_000))


async def test_the_note_is_found_across_chunks_and_in_compressed_files(
    tmp_path, autojump_clock, monkeypatch
):
    path = await recorded(tmp_path, "n1", ("agreed", 600_000), behind_s=600)
    packed = tmp_path / "n1.gz"
    packed.write_bytes(gzip.compress(Path.read_bytes(path)))
    for size in range(1, 70):
        monkeypatch.setattr(clocks, "SCAN_BYTES", size)
        for each in (path, packed):
            with TraceReader(each) as reader:
                assert reader.header.anchor_s == TRUE_S


async def test_a_followed_file_is_corrected_from_the_note_on(tmp_path, autojump_clock):
    path = await recorded(tmp_path, "n1", ("agreed", 600_000), behind_s=600)
    followed = FollowedFile(str(path), Filter(type="second"), pytest.fail)
    ((wall_s, _, _),) = followed.read()
    followed.close()
    assert wall_s == TRUE_S + 1
