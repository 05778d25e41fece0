"""Hand-made trace files, for tests of the commands that show them."""

import errno
import io

from actors.__main__ import main
from actors.tracing import TraceLog, write_ring
from cluster.services.vocabulary import VOCABULARY

CHAIN = 0xABC


def add(trace, at, kind, actor, message_id=0, *, cause=0, chain=CHAIN, type_name="Put", **more):
    trace.append((
        trace.next_seq(), at, kind, actor, 1, message_id, cause, chain, type_name,
        more.get("queue", 0), more.get("waited", 0.0), more.get("took", 0.0),
        more.get("outcome", ""), more.get("size", 0),
    ))  # fmt: skip


def log(node="n1", *, prefix=1, anchor_s=1000.0, boot_id=1, vocabulary=VOCABULARY):
    return TraceLog(
        node,
        prefix=prefix,
        clock=lambda: 0.0,
        anchor_s=anchor_s,
        boot_id=boot_id,
        vocabulary=vocabulary,
    )


def handled(trace, at, actor, message_id, *, waited=0.001, took=0.002, **more):
    """Add the records of a message that is sent at `at`, taken out, and handled."""
    add(trace, at, "send", actor, message_id, queue=1, **more)
    add(trace, at + waited, "deliver", actor, message_id, waited=waited, **more)
    add(trace, at + waited + took, "handle", actor, message_id, took=took, **more)


def batched(tmp_path, *, lost=False):
    """Write traces of three nodes: n1 coordinates a write of a batch; if `lost`, n3 receives
    nothing.
    """
    one, two, three = log("n1", prefix=1), log("n2", prefix=2), log("n3", prefix=3)
    batch, work = one.new_id(), CHAIN + 1
    add(one, 0.0, "send", "/n1/replicator", batch, chain=0, type_name="ClientBatch", queue=1)
    add(one, 0.004, "deliver", "/n1/replicator", batch, chain=0, type_name="ClientBatch",
        waited=0.004)  # fmt: skip
    add(one, 0.005, "note", "/n1/replicator", CHAIN, cause=batch, type_name="ClientRequest")
    for node in ("n2", "n3"):
        add(one, 0.006, "note", "/n1/replicator", work, cause=CHAIN, type_name="Write",
            outcome=node)  # fmt: skip
    add(one, 0.007, "handle", "/n1/replicator", batch, chain=0, type_name="ClientBatch", took=0.003)
    for trace in (two,) if lost else (two, three):
        path, peers = f"/{trace.node}/replicator", trace.new_id()
        add(trace, 0.009, "deliver", path, peers, chain=0, type_name="PeerBatch")
        add(trace, 0.010, "note", path, 0, cause=work, type_name="Write", outcome="ok")
        add(trace, 0.011, "handle", path, peers, chain=0, type_name="PeerBatch", took=0.002)
    add(one, 0.012, "note", "/n1/replicator", 0, cause=CHAIN, type_name="set", took=0.007,
        outcome="ok")  # fmt: skip
    return [save(trace, tmp_path) for trace in (one, two, three)]


def save(trace, folder):
    path = folder / f"{trace.node}.trace"
    write_ring(trace, path)
    return str(path)


def run(capsys, *args):
    """Run the command; return exit status, output lines, and errors."""
    status = main([str(arg) for arg in args])
    captured = capsys.readouterr()
    return status, captured.out.splitlines(), captured.err


def limit_disk(monkeypatch, size_bytes):
    """Give each new trace file so much room. A longer write is cut there, as the system does it."""

    class SmallFile(io.FileIO):
        def write(self, data):
            room = size_bytes - self.tell()
            if not room:
                raise OSError(errno.ENOSPC, "No space left on device")
            return super().write(data[:room])

    monkeypatch.setattr("actors._trace_files.writer._open", lambda path: SmallFile(path, "w"))
