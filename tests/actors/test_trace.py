"""The ring of trace records, and writing and reading trace files.

An actor made by `child` calls each callable message with its behaviour and its context. The message
`boom` raises a `ValueError`.
"""

import bz2
import contextlib
import gc
import gzip
import lzma
import math
import os
import sys
from collections import Counter

import msgpack
import pytest
import trio

from actors import TraceFormatError, TraceLog
from actors._trace_files import writer as trace_writer
from actors._trace_files.reader import READ_BYTES
from actors._trace_files.writer import GATHER_S
from actors.testing import run_virtual, running, virtual
from actors.tracing import (
    FIELDS,
    Kind,
    TraceReader,
    TraceWriter,
    sampled,
    write_ring,
)
from tests.actors.kit.small_actors import boom, child, system
from tests.actors.kit.trace_files import limit_disk
from tests.actors.kit.world import live

PATIENCE_S = 30.0


def log(capacity=100, prefix=0):
    return TraceLog("n1", prefix=prefix, capacity=capacity, clock=lambda: 1.5)


def record(trace, kind="note", actor="/n1/a", chain=0, type_name="T"):
    """Return the next record of a trace as a tuple, in the order of `FIELDS`."""
    return (
        trace.next_seq(), trace.clock(), kind, actor, 1, trace.new_id(), 0, chain, type_name, 0,
        0.0, 0.0, "", 0,
    )  # fmt: skip


def test_the_fields_are_those_of_the_format():
    assert FIELDS == (
        "seq", "at", "kind", "actor", "incarnation", "message_id", "cause_id", "chain_id", "type",
        "queue_len", "waited", "took", "outcome", "bytes",
    )  # fmt: skip


def test_the_ring_is_bounded_and_can_be_asked():
    trace = log(capacity=3)
    for chain in (1, 2, 1, 2):
        trace.append(record(trace, chain=chain, actor=f"/n1/{chain}"))
    assert [r.seq for r in trace.records()] == [1, 2, 3]
    assert [r.seq for r in trace.chain(2)] == [1, 3]
    assert [r.seq for r in trace.actor("/n1/1")] == [2]
    assert [r.seq for r in trace.where(kind="note", type="T", chain=1)] == [2]
    assert [r.seq for r in trace.last_of("/n1/2", 1)] == [3]
    assert len(trace) == 3


@pytest.mark.slow
def test_a_full_ring_holds_nothing_that_the_garbage_collector_has_to_visit():
    trace = log(capacity=5_000)
    gc.collect(0)
    for _ in range(10_000):
        trace.append(record(trace))
    assert len(gc.get_objects(0)) < 100


def test_ids_of_several_logs_never_meet():
    """An id has the log's prefix in its upper 24 bits, and a counter in its lower 40."""
    one, two = log(prefix=1), log(prefix=2)
    assert [one.new_id(), one.new_id(), two.new_id()] == [
        (1 << 40) + 1,
        (1 << 40) + 2,
        (2 << 40) + 1,
    ]
    assert log(prefix=(1 << 24) - 1).new_id() < 1 << 64
    with pytest.raises(ValueError, match="prefix"):
        log(prefix=1 << 24)
    with pytest.raises(ValueError, match="at least one record"):
        log(capacity=0)


@virtual()
async def test_all_kinds_are_of_the_closed_set_and_the_flow_is_complete():
    s = system(child("a"))
    async with running(s):
        s.ref("a").tell("x", chain=7, cause=3)
        s.ref("a").tell(boom)
        await trio.sleep(1)
    assert {r.kind for r in s.trace.records()} <= {kind.value for kind in Kind}
    flow = s.trace.chain(7)
    assert [r.kind for r in flow] == ["send", "deliver", "handle"]
    assert len({r.message_id for r in flow}) == 1
    assert {r.cause_id for r in flow} == {3}
    assert [r.seq for r in s.trace.records()] == list(range(len(s.trace)))


@virtual()
async def test_cause_and_chain_are_inherited_or_given():
    s = system(child("a"), child("b"))

    def forward(_, ctx):
        b = ctx.lookup("b")
        ctx.tell(b, "inherits")
        ctx.tell(b, "own", chain=8)
        b.tell("nothing")
        ctx.note("batched", chain=9, bytes=5, outcome="ok", took=0.5)

    async with running(s):
        s.ref("a").tell(forward, chain=7)
        await trio.sleep(1)
    cause = s.trace.where(kind="send", actor="/n1/a")[0].message_id
    sends = s.trace.where(kind="send", actor="/n1/b")
    assert [(r.cause_id, r.chain_id) for r in sends] == [(cause, 7), (cause, 8), (cause, 0)]
    (note,) = s.trace.where(kind="note")
    assert (note.type, note.chain_id, note.bytes, note.outcome, note.took) == (
        "batched", 9, 5, "ok", 0.5,
    )  # fmt: skip


@virtual()
async def test_notes_of_a_batch_begin_chains_or_belong_to_them():
    s = system(child("a"))

    def note_all(_, ctx):
        ctx.notes("Request", [7, 8], message_id=None, cause=ctx.message_id)
        ctx.notes("Round", [7, 8], message_id=5, outcome="n2", bytes=2)
        ctx.notes("Served", [7], cause=5)

    async with running(s):
        s.ref("a").tell(note_all)
        await trio.sleep(1)
    (sent,) = s.trace.where(kind="send", actor="/n1/a")
    notes = s.trace.where(kind="note")
    assert [(r.type, r.message_id, r.cause_id, r.chain_id) for r in notes] == [
        ("Request", 7, sent.message_id, 7),
        ("Request", 8, sent.message_id, 8),
        ("Round", 5, 7, 7),
        ("Round", 5, 8, 8),
        ("Served", 0, 5, 7),
    ]
    assert [(r.outcome, r.bytes) for r in notes] == [
        ("", 0),
        ("", 0),
        ("n2", 2),
        ("n2", 2),
        ("", 0),
    ]


@virtual()
async def test_a_file_holds_what_happened_while_it_was_written(tmp_path):
    path = tmp_path / "n1.trace"
    trace = TraceLog("n1", prefix=1, boot_id=99, anchor_s=1000.0)
    writer = TraceWriter(path, trace, threads=False)
    trace.append(record(trace))  # before: not in the file
    async with trio.open_nursery() as nursery:
        await nursery.start(writer.run)
        for _ in range(1200):
            trace.append(record(trace))
        await trio.sleep(1)
        trace.append(record(trace))  # the last one is written when the writer is cancelled
        nursery.cancel_scope.cancel()
    trace.append(record(trace))  # after: not in the file
    with TraceReader(path) as reader:
        assert (reader.header.node, reader.header.boot_id, reader.header.anchor_s) == (
            "n1",
            99,
            1000.0,
        )
        assert [r.seq for r in reader] == list(range(1, 1202))
    assert (writer.written, writer.dropped) == (1201, 0)
    assert len(trace) == 1203


async def test_a_real_file_is_written_in_a_thread(tmp_path):
    trace = TraceLog("n1", prefix=1)
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(tmp_path / "f", trace).run)
        trace.append(record(trace))
        with trio.fail_after(60):
            while (tmp_path / "f").stat().st_size < 150:  # until more than the header is there
                await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    with TraceReader(tmp_path / "f") as reader:
        assert len(list(reader)) == 1


@virtual()
async def test_a_full_buffer_and_a_full_file_drop_and_count(tmp_path, caplog):
    trace = log()
    small_buffer = TraceWriter(tmp_path / "a", trace, buffer_max=10, threads=False)
    small_file = TraceWriter(tmp_path / "b", trace, file_bytes_max=100, threads=False)
    for writer in (small_buffer, small_file):
        async with trio.open_nursery() as nursery:
            await nursery.start(writer.run)
            for _ in range(15):
                trace.append(record(trace))
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
    assert (small_buffer.written, small_buffer.dropped) == (
        10 + 1,
        5,
    )  # with the note about the dropped ones
    assert (small_file.written, small_file.dropped) == (0, 15)
    assert caplog.text.count(f"{tmp_path / 'b'} reached its size limit") == 1
    with TraceReader(tmp_path / "a") as reader:
        last = list(reader)[-1]
    assert (last.kind, last.type, last.outcome) == ("note", "records dropped", "5")


@virtual()
async def test_a_disk_that_fails_ends_the_tracing_only(tmp_path, caplog, monkeypatch):
    trace = log()
    with monkeypatch.context() as patch:
        limit_disk(patch, 0)
        with pytest.raises(OSError, match="No space"):
            await TraceWriter(tmp_path / "full", trace, threads=False).run()
    good = TraceWriter(tmp_path / "a", trace, threads=False)

    def fail(file, data):
        raise OSError("disk gone")

    async with trio.open_nursery() as nursery:
        await nursery.start(good.run)
        good._write = fail
        trace.append(record(trace))
        await trio.sleep(1)
        assert good.written == 1
        trace.append(record(trace))
        assert good.written == 1
    assert good.failed
    assert caplog.text.count("disk gone") == 1


async def test_the_tracing_alone_ends_where_no_thread_can_be_started(tmp_path, caplog, monkeypatch):
    async def refuse(*_, **__):
        raise RuntimeError("can't start new thread")

    trace = log()
    writer = TraceWriter(tmp_path / "a", trace)
    monkeypatch.setattr(trio.to_thread, "run_sync", refuse)
    async with trio.open_nursery() as nursery:
        await nursery.start(writer.run)
        trace.append(record(trace))
    assert writer.failed
    assert "can't start new thread" in caplog.text


@virtual()
async def test_a_file_that_was_removed_with_its_folder_ends_the_tracing(tmp_path, caplog):
    trace = log()
    (tmp_path / "folder").mkdir()
    writer = TraceWriter(tmp_path / "folder" / "a", trace, threads=False)
    async with trio.open_nursery() as nursery:
        await nursery.start(writer.run)
        (tmp_path / "folder").rename(tmp_path / "moved")  # the open file can still be written
        trace.append(record(trace))
        await trio.sleep(1)
        assert not writer.failed
        (tmp_path / "moved" / "a").unlink()
        trace.append(record(trace))
    assert writer.failed
    assert caplog.text.count("stopped: the file has been removed") == 1


@virtual()
async def test_two_traces_never_share_a_file(tmp_path):
    trace = log()
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(tmp_path / "a", trace, threads=False).run)
        trace.append(record(trace))
        with pytest.raises(OSError, match="another process is writing"):
            await TraceWriter(tmp_path / "a", log(), threads=False).run()
        nursery.cancel_scope.cancel()
    with TraceReader(tmp_path / "a") as reader:
        assert len(list(reader)) == 1


@virtual()
async def test_a_disk_that_runs_full_keeps_what_it_has_taken(tmp_path, monkeypatch, caplog):
    limit_disk(monkeypatch, 2000)
    trace = log()
    writer = TraceWriter(tmp_path / "a", trace, threads=False)
    async with trio.open_nursery() as nursery:
        await nursery.start(writer.run)
        for _ in range(100):
            trace.append(record(trace))
    assert writer.failed
    assert caplog.text.count("No space") == 1
    assert (tmp_path / "a").stat().st_size == 2000
    with TraceReader(tmp_path / "a") as reader:
        assert next(iter(reader)).kind == "note"


@pytest.mark.slow
async def test_a_pipe_that_nobody_reads_holds_nobody_up(tmp_path, monkeypatch, caplog):
    """A pipe without a reader is refused. If its reader takes nothing, the writer gives up."""
    path = tmp_path / "pipe"
    os.mkfifo(path)
    trace = log()
    with pytest.raises(OSError, match="No such device"):
        await TraceWriter(path, trace).run()
    monkeypatch.setattr(trace_writer, "FLUSH_TIMEOUT_S", 0.01)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        writer = TraceWriter(path, trace)
        with trio.fail_after(PATIENCE_S):
            async with trio.open_nursery() as nursery:
                await nursery.start(writer.run)
                for _ in range(5000):
                    trace.append(record(trace, type_name="T" * 100))
                await trio.sleep(2 * GATHER_S)
                nursery.cancel_scope.cancel()
        assert writer.failed
        assert "nobody takes" in caplog.text
    finally:
        os.close(reader)
    with writer._writing:  # wait until the writing thread has noticed the closed pipe
        pass


def test_a_sample_is_a_share_of_the_chains_and_the_same_everywhere():
    chains = range(1, 10_001)
    assert 0.23 < sum(sampled(chain, 0.25) for chain in chains) / 10_000 < 0.27
    assert all(sampled(chain, 1.0) for chain in chains)
    assert not any(sampled(chain, 0.0) for chain in chains)
    assert sampled(0, 0.0), "0 stands for no chain, and passes any sample"
    with pytest.raises(ValueError, match="sample rate"):
        TraceWriter("x", log(), sample=1.1)


@virtual()
async def test_the_writer_samples(tmp_path):
    trace = log(capacity=2000)
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(tmp_path / "a", trace, sample=0.5, threads=False).run)
        for chain in range(1000):
            trace.append(record(trace, chain=chain))
        nursery.cancel_scope.cancel()
    with TraceReader(tmp_path / "a") as reader:
        written = {r.chain_id for r in reader}
    assert written == {chain for chain in range(1000) if sampled(chain, 0.5)}


def test_bad_files_are_named(tmp_path):
    def assert_refused(data, match):
        path = tmp_path / "bad"
        path.write_bytes(data)
        with pytest.raises(TraceFormatError, match=match), TraceReader(path) as reader:
            list(reader)

    trace = log()
    trace.append(record(trace))
    write_ring(trace, tmp_path / "good")
    good = (tmp_path / "good").read_bytes()
    assert_refused(b"", "not a trace file")
    assert_refused(b"hello, world", "not a trace file")
    assert_refused(good[:20], "truncated in the middle of the record at byte 0")
    assert_refused(good[:-3], "truncated in the middle")
    assert_refused(good + b"\xc1", "bad data at byte")  # msgpack never uses this byte
    for wrong in ([1, 2], list(range(14)), "x", None, {"a": 1}):
        assert_refused(good + msgpack.packb(wrong), f"no trace record at byte {len(good)}")
    for name, value in (
        ("seq", True),
        ("at", math.inf),
        ("at", math.nan),
        ("waited", 1e300),
        ("took", "1"),
        ("actor", b""),
    ):
        fields = list(record(trace))
        fields[FIELDS.index(name)] = value
        assert_refused(good + msgpack.packb(fields), f"no trace record at byte {len(good)}")
    assert_refused(good + msgpack.packb([[[0] * 60] * 60] * 60), "too long|no trace record")
    assert_refused(good + b"\xd9\x02\xff\xff", "bad data at byte")  # a string that is no UTF-8
    assert_refused(good + msgpack.packb("x" * 70_000), "bad data at byte|truncated")
    header = {"format": "actors-trace", "version": 2}
    assert_refused(msgpack.packb(header), "format version 2")
    header |= {"version": 1, "node": "n1", "boot_id": 1, "anchor_s": 1e300}
    assert_refused(msgpack.packb(header), "the anchor 1e\\+300 is not a time")
    assert_refused(msgpack.packb(header | {"node": 3}), "lacks node")
    start_of_huge_map = b"\xdf\x00\x10\x00\x00"
    assert_refused(start_of_huge_map + b"\x01" * 200_000, "not a trace file")


def written(path, count):
    """Write a trace of so many records, and return them as they are read."""
    trace = log(capacity=count)
    for _ in range(count):
        trace.append(record(trace))
    write_ring(trace, path)
    with TraceReader(path) as reader:
        return list(reader)


@pytest.mark.slow
@pytest.mark.parametrize("module", [gzip, bz2, lzma])
def test_a_compressed_file_is_read_whatever_its_name(tmp_path, module):
    path = tmp_path / "n1.trace.1"
    records = written(path, 2000)
    assert path.stat().st_size > READ_BYTES
    path.write_bytes(module.compress(path.read_bytes()))
    with TraceReader(path) as reader:
        assert list(reader) == records


@pytest.mark.parametrize("module", [gzip, bz2, lzma])
def test_damage_to_a_compressed_file_is_named(tmp_path, module):
    path = tmp_path / "n1.trace.1"
    records = written(path, 20)
    packed = module.compress(path.read_bytes())
    path.write_bytes(packed[:-2])
    found = []
    with pytest.raises(TraceFormatError, match="damaged or truncated"), TraceReader(path) as reader:
        found.extend(reader)
    assert found == records
    path.write_bytes(packed[:10] + b"\xff" * 100)
    with pytest.raises(TraceFormatError, match="damaged or truncated"):
        TraceReader(path)


@pytest.mark.parametrize(
    ("begin", "program"), [(b"\x28\xb5\x2f\xfd", "zstd"), (b"\x04\x22\x4d\x18", "lz4")]
)
def test_a_compression_that_python_cannot_unpack_is_named(tmp_path, monkeypatch, begin, program):
    monkeypatch.setitem(sys.modules, "compression.zstd", None)
    (tmp_path / "f").write_bytes(begin + bytes(20))
    with pytest.raises(TraceFormatError, match=f"f: compressed with {program}; unpack it first"):
        TraceReader(tmp_path / "f")


@pytest.mark.slow
def test_a_cut_anywhere_gives_the_records_before_it(tmp_path):
    trace = log()
    for _ in range(3):
        trace.append(record(trace))
    write_ring(trace, tmp_path / "good")
    good = (tmp_path / "good").read_bytes()
    with TraceReader(tmp_path / "good") as reader:
        whole = list(reader)
        assert list(reader) == []
    header_bytes = good.index(b"bytes") + len(b"bytes")  # it ends with the last field name
    record_ends = [header_bytes + (len(good) - header_bytes) * n // 3 for n in (1, 2, 3)]
    for length in range(header_bytes, len(good)):
        (tmp_path / "cut").write_bytes(good[:length])
        found = []
        with TraceReader(tmp_path / "cut") as reader, contextlib.suppress(TraceFormatError):
            found.extend(reader)
        assert found == whole[: len(found)]
        assert len(found) == sum(end <= length for end in record_ends)


@pytest.mark.slow
def test_records_across_chunks_come_out_whole(tmp_path):
    trace = log(capacity=5000)
    for number in range(5000):
        trace.append(record(trace, type_name="T" * (number % 300)))
    assert write_ring(trace, tmp_path / "f") == 5000
    assert (tmp_path / "f").stat().st_size > 10 * READ_BYTES
    with TraceReader(tmp_path / "f") as reader:
        assert list(reader) == list(trace.records())


@pytest.mark.slow
def test_the_trace_of_a_rough_world_obeys_the_rules():
    """Each ask ends exactly once, and actors handle messages only between start and stop."""
    system = run_virtual(live, 3, seed=3)
    ends, asked, living = Counter(), set(), {}
    for r in system.trace.records():
        if r.kind == "send" and r.type == "Get":
            asked.add(r.message_id)
        elif r.kind in {"reply", "expire"}:
            ends[r.message_id] += 1
        elif r.kind == "start":
            living[r.actor] = r.incarnation
        elif r.kind == "stop":
            living.pop(r.actor, None)
        elif r.kind in {"deliver", "handle"}:
            assert living[r.actor] == r.incarnation
    assert len(asked) > 100
    assert asked <= set(ends)
    assert set(ends.values()) == {1}
    assert living == {}
