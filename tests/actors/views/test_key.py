"""Key records, the view `--key`, and the ways to name trace files."""

import io
import json
import os
import random
import stat
from pathlib import Path

import pytest
import trio

from actors.__main__ import main
from actors.testing import virtual
from actors.tracing import TraceLog, TraceWriter, sampled
from cluster.cli.terminal.quoting import quoted_key
from tests.actors.kit.trace_files import run


async def write(folder, batches, **options):
    """Write a trace with one `set` for each batch of keys. Trace ids count from 1."""
    trace = TraceLog("n1", prefix=1)
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(folder / "n1.trace", trace, threads=False, **options).run)
        for chain, keys in enumerate(batches, 1):
            trace.keys.add("set", keys, chain=chain, outcome="ok")
        nursery.cancel_scope.cancel()


def chains_of(capsys, folder, key):
    _, lines, errors = run(capsys, folder, f"--key={os.fsdecode(key)}", "--json")
    return [int(json.loads(line)["chain"], 16) for line in lines], "warning" in errors


@virtual()
async def test_a_key_matches_only_itself(tmp_path, capsys):
    keys = [b"a", b"a b", b"b", rb"a\x20b", b"\xff", rb"\xff", b"a\n", "ł".encode()]
    keys += [b"\xfe" * 1023 + end for end in (b"1", b"2")]
    chance = random.Random(1)
    batches = [chance.sample(keys, 4) for _ in range(20)] + [keys * 10]
    await write(tmp_path, batches)
    for key in keys:
        expected = [chain for chain, batch in enumerate(batches, 1) if key in batch]
        assert chains_of(capsys, tmp_path, key) == (expected, False)
    assert run(capsys, tmp_path, "--key", "c")[:2] == (1, [])
    assert stat.S_IMODE((tmp_path / "n1.trace").stat().st_mode) == 0o600


@virtual()
async def test_a_key_can_be_named_as_the_commands_print_it(tmp_path, capsys):
    keys = [bytes(range(256)), b"$'a'", b"a", "-ł\\n".encode()]
    await write(tmp_path, [[key] for key in keys])
    for chain, key in enumerate(keys, 1):
        assert chains_of(capsys, tmp_path, quoted_key(key)) == ([chain], False)


@virtual()
async def test_sampling_is_reported_even_if_nothing_is_found(tmp_path, capsys):
    await write(tmp_path, [[b"k"]] * 40, sample=0.25)
    assert chains_of(capsys, tmp_path, b"k") == (
        [x for x in range(1, 41) if sampled(x, 0.25)],
        True,
    )
    assert chains_of(capsys, tmp_path, b"other") == ([], True)


@virtual()
async def test_dropped_records_are_reported(tmp_path, capsys):
    await write(tmp_path, [[b"k"]] * 5, buffer_max=2)
    assert chains_of(capsys, tmp_path, b"k") == ([1, 2], True)


def test_files_of_an_earlier_release_give_their_reported_calls_and_a_warning(capsys):
    folder = Path(__file__).parents[2] / "released" / "traces-0.3.0" / "*"
    _, (line, *_), _ = run(capsys, folder, "--failed", "--json")
    call = json.loads(line)
    chains, has_warned = chains_of(capsys, folder, call["key"].encode())
    assert int(call["chain_id"], 16) in chains
    assert has_warned


@virtual()
async def test_patterns_are_expanded_and_output_is_utf_8(tmp_path, monkeypatch):
    await write(tmp_path, [["Łódź".encode()]])
    output = io.TextIOWrapper(io.BytesIO(), encoding="cp1252")
    monkeypatch.setattr("sys.stdout", output)
    assert main([str(tmp_path / "*.trace")]) == 0
    assert "Łódź".encode() in output.buffer.getvalue()


def test_a_folder_without_traces_is_refused(tmp_path):
    with pytest.raises(SystemExit, match="2"):
        main([str(tmp_path)])
