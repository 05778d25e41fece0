"""Trace files that are sampled, and that rotate."""

import os
import shutil
from contextlib import asynccontextmanager, closing

import pytest
import trio

from actors.__main__ import main
from actors._trace_files.entries import Filter
from actors._views.follow import FollowedFile
from actors.testing import virtual
from actors.tracing import TraceReader, TraceWriter, sampled
from tests.actors.kit.requests import PATH, Coordinator
from tests.actors.kit.trace_files import add, handled, log


@asynccontextmanager
async def writing(path, trace, **options):
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(path, trace, threads=False, **options).run)
        yield
        nursery.cancel_scope.cancel()


def read(path):
    with TraceReader(path) as reader:
        return list(reader)


@pytest.mark.slow
@virtual()
async def test_a_sample_has_its_share_and_all_slow_and_failed_requests_once(tmp_path):
    node = Coordinator()
    async with writing(tmp_path / "n1", node.trace, sample=0.1):
        node.serve(1_000, slow=0.3, failed=0.1)
        await trio.sleep(1)
        written = sorted(each.seq for each in read(tmp_path / "n1"))
    chains = [each for each in node.records if each in node.notable or sampled(each, 0.1)]
    assert written == sorted(number for each in chains for number in node.records[each])


@virtual()
async def test_a_sample_has_its_share_of_messages_and_all_that_is_rare(tmp_path):
    trace = log(vocabulary=None)
    rare = [("decision", "suspects"), ("fault", ""), ("note", "Stall"), ("restart", "")]
    async with writing(tmp_path / "n1", trace, sample=0.1):
        for _ in range(1_000):
            handled(trace, 0.0, PATH, trace.new_id(), chain=0)
        for kind, name in rare:
            trace.add(kind, PATH, name, took=0.5)
    records = read(tmp_path / "n1")
    assert [(each.kind, each.type) for each in records if each.type != "Put"] == rare
    assert len(records) == pytest.approx(300, rel=0.1), "a tenth of the messages, 3 records each"


@pytest.mark.slow
@virtual()
async def test_full_files_rotate_and_a_follower_misses_nothing(tmp_path):
    trace = log(vocabulary=None)
    path = tmp_path / "n1.trace"
    path.touch(0o600)
    followed = []
    with closing(FollowedFile(str(path), Filter(), pytest.fail)) as follower:
        async with writing(path, trace, file_bytes_max=2_000, older_files=2):
            for number in range(300):
                trace.add("note", PATH, "Step")
                await trio.sleep(1)
                if number % 10 == 9:
                    followed += follower.read() + follower.read()
    files = [tmp_path / name for name in ("n1.older2.trace", "n1.older1.trace", "n1.trace")]
    assert set(tmp_path.iterdir()) == set(files)
    assert all(it.stat().st_size <= 2_000 and it.stat().st_mode & 0o777 == 0o600 for it in files)
    numbers = [each.seq for file in files for each in read(file)]
    assert numbers == list(range(300 - len(numbers), 300))
    assert len(numbers) > 50
    assert [seq for _at, _node, (seq, *_) in followed] == list(range(300))


@virtual()
async def test_a_sample_has_all_handlers_that_failed(tmp_path):
    trace = log(vocabulary=None)
    async with writing(tmp_path / "n1", trace, sample=0.0):
        handled(trace, 1.0, PATH, trace.new_id())
        add(trace, 2.0, "fail", PATH, trace.new_id())
    assert [each.kind for each in read(tmp_path / "n1")] == ["fail"]


@pytest.mark.parametrize("name", ["n1.older1.trace", "n1.older2.trace", "n1.trace"])
@virtual()
async def test_rotation_leaves_other_files_alone(tmp_path, name):
    """A file of the user takes one of the names that the writer uses, and keeps its content."""
    trace = log(vocabulary=None)
    path = tmp_path / "n1.trace"
    other = tmp_path / name
    async with writing(path, trace, file_bytes_max=500, older_files=2):
        path.rename(tmp_path / "saved")
        other.write_text("my notes")
        for _ in range(50):
            trace.add("note", PATH, "Step")
            await trio.sleep(1)
    assert other.read_bytes() == b"my notes"
    if other == path:
        assert read(tmp_path / "saved")[0].seq == 0
    else:
        assert read(path)[-1].seq == 49
        assert len(list(tmp_path.iterdir())) == 5, "three traces, the saved one, and the notes"


def copy_and_truncate(path, saved):
    shutil.copy(path, saved)
    os.truncate(path, 0)


def rename_and_create(path, saved):
    path.rename(saved)
    path.touch(0o600)


def copy_and_remove(path, saved):
    shutil.copy(path, saved)
    path.unlink()


@pytest.mark.parametrize(
    "rotate", [copy_and_truncate, os.rename, rename_and_create, copy_and_remove]
)
@virtual()
async def test_tracing_goes_on_when_another_program_rotates_the_file(tmp_path, rotate):
    trace = log(vocabulary=None)
    path = tmp_path / "n1.trace"
    path.touch(0o600)
    saved = [tmp_path / f"n1.trace.{number}" for number in range(3)]
    async with writing(path, trace, file_bytes_max=2_000, older_files=2):
        for each in saved:
            for _ in range(10):
                trace.add("note", PATH, "Step")
                await trio.sleep(1)
            rotate(path, each)
        assert [record.seq for each in saved for record in read(each)] == list(range(30))
        for _ in range(100):  # the writer's own rotation still works, too
            trace.add("note", PATH, "Step")
            await trio.sleep(1)
    assert read(path)[-1].seq == 129
    assert all(each.stat().st_mode & 0o777 == 0o600 for each in tmp_path.iterdir())


@virtual()
async def test_an_emptied_file_gets_its_header_even_if_the_sample_takes_nothing(tmp_path):
    trace = log(vocabulary=None)
    path = tmp_path / "n1.trace"
    async with writing(path, trace, sample=0.0):
        os.truncate(path, 0)
        for _ in range(2):
            handled(trace, 0.0, PATH, trace.new_id(), chain=0)
            await trio.sleep(1)
        assert read(path) == []


@virtual()
async def test_failed_calls_are_listed_with_a_warning_about_dropped_records(tmp_path, capsys):
    """Twice, 15 calls meet a buffer of 10 records: 20 are written, and 10 are dropped."""
    trace = log(vocabulary=None)
    async with writing(tmp_path / "n1", trace, buffer_max=10):
        for _ in range(2):
            for _ in range(15):
                trace.add("call", "c1", "get", chain=trace.new_id(), outcome="timeout")
            await trio.sleep(1)
        assert main([str(tmp_path / "n1"), "--failed", "99"]) == 0  # the writer still runs
    out, err = capsys.readouterr()
    assert out.count("timeout") == 20
    assert err == "warning: failed calls may be missing: 10 records could not be written\n"
