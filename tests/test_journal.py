"""`python -m cluster.journal` can read format 1 of journal segments and of export files."""

import gzip
import random
from pathlib import Path

import pytest

from actors.testing import virtual
from cluster.core.journal.frames import START, framed
from cluster.core.journal.replay import Moment, SegmentHead
from cluster.core.storage.unsaved import Portion
from cluster.journal import described_log, main
from cluster.services.journal.contents import packed, packed_head
from tests.services.log_files.segments import two_segments, with_nonsense

FORMAT_1 = Path(__file__).parent / "services" / "journal" / "format-1"
EXPORT_1 = Path(__file__).parent / "cli" / "backups" / "export-1"
FIRST, SECOND, *_ = sorted(map(str, FORMAT_1.iterdir()))


def test_it_tells_what_segments_hold(capsys):
    assert main([FIRST, SECOND]) == 0
    first, counted, second, _ = capsys.readouterr().out.splitlines()
    head = "of node n1, cluster default, boot 018bcfe568000001, 256 partitions"
    assert (first, second) == (f"segment 1 {head}", f"segment 2 {head}")
    assert counted == "4 frames, 6 states of keys, 0 unreadable bytes at the end"


def test_it_lists_keys_without_their_values(capsys):
    assert main([FIRST, "--keys"]) == 0
    lines = [line.split(" ", 1)[1] for line in capsys.readouterr().out.splitlines()[1:-1]]
    assert lines == [
        "partition 0 is reset",
        "'a' 0000000000000005018bcfe568000001 5 bytes",
        "'b' 0000000000000005018bcfe568000001 5 bytes, expires 1000",
        "'a' 0000000000000006018bcfe568000001 5 bytes",
        "'c' 0000000000000007018bcfe568000001 deleted",
        "'d' 8000000000000008018bcfe568000001 1 bytes",
        "'d' nothing",
    ]


def test_all_states_of_a_flush_have_the_time_of_its_end(capsys, tmp_path):
    head = SegmentHead(number=1, cluster="c", node_id="n", boot=1, partitions=4, before_bytes=0)
    states = [Portion([], [key], [b""]) for key in ("ключ".encode(), b"\xff", b"late")]
    moments = [Moment(goes_on=True), Moment(wall_ms=5), Moment(goes_on=True)]
    contents = [packed_head(head), *map(packed, moments, states)]
    (tmp_path / "segment").write_bytes(START + b"".join(framed(each, 0) for each in contents))
    assert main([str(tmp_path / "segment"), "--keys"]) == 0
    assert capsys.readouterr().out.splitlines()[1:-1] == [
        "5 'ключ' nothing",
        "5 b'\\xff' nothing",
        "not used 'late' nothing",
    ]


def test_it_reads_what_is_left_of_a_damaged_file(capsys, tmp_path):
    data = bytearray(Path(FIRST).read_bytes())
    data[250] ^= 0xFF
    (tmp_path / "damaged").write_bytes(data)
    assert main([str(tmp_path / "damaged")]) == 0
    assert "damaged from byte" in capsys.readouterr().out


def test_other_files_are_named_in_one_line(capsys, tmp_path):
    (tmp_path / "text").write_text("some other text")
    assert main([str(tmp_path / "text"), str(tmp_path / "none")]) == 1
    other, missing = capsys.readouterr().err.splitlines()
    assert other.endswith("text: it does not start with a journal header")
    assert missing.endswith("none: No such file or directory")


def test_it_tells_what_an_export_holds(capsys, tmp_path):
    assert main([str(EXPORT_1), "--keys"]) == 0
    first, text, *_, early, counted = capsys.readouterr().out.splitlines()
    assert first == "1700000000000 export of all keys"
    assert text == "'text' 0190000000000005018bcfe568000001 3 bytes"
    assert early.endswith("1 bytes, expires 1000")
    assert counted == "7 of 7 keys, 0 unreadable bytes at the end"
    (tmp_path / "torn").write_bytes(EXPORT_1.read_bytes()[:-1])
    assert main([str(tmp_path / "torn")]) == 0
    assert "7 of an unknown number of keys" in capsys.readouterr().out


def test_it_reads_a_compressed_export_in_the_home_directory(capsys, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "backup.gz").write_bytes(gzip.compress(EXPORT_1.read_bytes()))
    assert main(["~/backup.gz"]) == 0
    assert "7 of 7 keys" in capsys.readouterr().out


@virtual()
async def test_a_segment_of_a_log_is_described():
    segments, (_, last, _) = await two_segments()
    first, *entries, summary = described_log(segments[2], keys=True)
    assert first.startswith("segment 2 of node n1, cluster c, ordered database 16, origin 1,")
    assert entries[-1].startswith(f"term {last.term}, commit {last.index}: ")
    assert summary.endswith("an incomplete image, 0 unreadable bytes at the end")


@pytest.mark.parametrize("cases", [60, pytest.param(5000, marks=pytest.mark.nightly)])
@virtual()
async def test_a_segment_of_a_log_with_nonsense_is_described(cases):
    segments, _ = await two_segments()
    for rng in map(random.Random, range(cases)):
        assert [*described_log(with_nonsense(rng, segments[rng.choice((1, 2))]), keys=True)]
