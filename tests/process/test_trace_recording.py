"""A trace file is written around a run of actors; a crash shows the last of the trace."""

import random

import pytest
import trio

from actors import ActorSystem, Behaviour, ChildSpec, Restart, SupervisorSpec
from actors.testing import virtual
from actors.tracing import TraceLog, TraceReader
from cluster.core.telemetry.metrics import Registry
from cluster.errors import NodeFailed
from cluster.process.trace_recording import LAST_LINES_MAX, TRACE_FAILURES, last_lines, recording
from tests.actors.kit.trace_files import limit_disk


class Fragile(Behaviour):
    def receive(self, _ctx, message):
        if message == "crash":
            raise ValueError(message)


def system(on_crash=None):
    child = ChildSpec("a", Fragile, restart=Restart.TEMPORARY)
    return ActorSystem("n1", SupervisorSpec("", (child,)), rng=random.Random(1), on_crash=on_crash)


@virtual()
async def test_the_file_ends_with_the_ordered_stop_even_after_a_cancel(tmp_path):
    path = tmp_path / "n1.trace"
    actors = system()
    with trio.move_on_after(5) as limit:
        async with recording(str(path), actors.trace, 1.0, Registry(), threads=False):
            await actors.run()
    assert limit.cancelled_caught
    with TraceReader(path) as reader:
        kinds = [record.kind for record in reader]
    assert (kinds[0], kinds[-1]) == ("start", "stop")


@virtual()
async def test_without_a_file_nothing_is_written_and_failures_pass_unwrapped(tmp_path):
    actors = system()
    for path in (None, str(tmp_path / "n1.trace")):
        with pytest.raises(KeyError, match="the run failed"):
            async with recording(path, actors.trace, 1.0, Registry(), threads=False):
                raise KeyError("the run failed")


@virtual()
async def test_a_file_that_cannot_be_made_names_option_and_reason(tmp_path):
    path = str(tmp_path / "missing" / "n1.trace")
    with pytest.raises(NodeFailed, match=r"--trace: .*n1\.trace: No such file"):
        async with recording(path, system().trace, 1.0, Registry(), threads=False):
            pytest.fail("there is nothing to run without the file")


@virtual()
async def test_a_full_disk_is_counted_and_keeps_nobody_from_running(tmp_path, monkeypatch):
    limit_disk(monkeypatch, 0)
    registry, actors = Registry(), system()
    with trio.move_on_after(5) as limit:
        async with recording(
            str(tmp_path / "n1.trace"), actors.trace, 1.0, registry, threads=False
        ):
            await actors.run()
    assert limit.cancelled_caught
    assert registry.snapshot()[TRACE_FAILURES]["series"][0]["value"] == 1


@virtual()
async def test_a_crash_shows_at_most_so_many_lines_of_that_actor():
    reports = []
    actors = system(reports.append)
    async with trio.open_nursery() as nursery:
        await nursery.start(actors.run)
        for number in range(LAST_LINES_MAX):
            actors.ref("a").tell(number)
        await trio.sleep(1)
        actors.trace.add("note", "/n1/a", "Key", outcome="session:secret")
        actors.ref("a").tell("crash")
        await trio.sleep(1)
        actors.stop()
    [report] = reports
    lines = last_lines(report, actors.trace).splitlines()
    assert "secret" in str(report.records)
    assert "secret" not in str(lines)
    assert len(lines) == LAST_LINES_MAX
    assert all(" n1 " in line and " /n1/a.1 " in line for line in lines)
    assert " fail " in lines[-1]
    assert "ValueError" in lines[-1]


async def boot(path, boot_id, chain):
    """Write the trace of one boot. With chain 0 it has no request, like a start that failed."""
    trace = TraceLog("n1", prefix=1, boot_id=boot_id)
    async with recording(str(path), trace, 1.0, Registry(), threads=False):
        trace.add("note", "/n1/a", "Step", chain=chain)


def boots_in(folder):
    found = {}
    for path in folder.iterdir():
        with TraceReader(path) as reader:
            found[path.name] = reader.header.boot_id
    return found


@virtual()
async def test_two_earlier_traces_are_kept_and_failed_starts_do_not_push_out_a_crash(tmp_path):
    path = tmp_path / "n1.trace"
    path.touch(0o600)
    for number in range(1, 5):
        await boot(path, number, chain=7)
    assert boots_in(tmp_path) == {"n1.trace": 4, "n1.previous.trace": 3, "n1.earlier.trace": 2}
    for number in range(5, 10):
        await boot(path, number, chain=0)
    assert boots_in(tmp_path) == {"n1.trace": 9, "n1.previous.trace": 8, "n1.earlier.trace": 4}
    assert {each.stat().st_mode & 0o777 for each in tmp_path.iterdir()} == {0o600}


@virtual()
async def test_the_file_of_a_running_node_is_not_taken_away(tmp_path):
    path = tmp_path / "n1.trace"
    async with recording(str(path), TraceLog("n1", prefix=1), 1.0, Registry(), threads=False):
        with pytest.raises(NodeFailed, match="another process is writing"):
            await boot(path, 2, chain=7)
    assert boots_in(tmp_path) == {"n1.trace": 0}


@pytest.mark.parametrize(("has_keys", "mode"), [(False, 0o600), (True, 0o640)])
@virtual()
async def test_only_a_trace_with_keys_passes_on_its_mode(tmp_path, has_keys, mode):
    path = tmp_path / "n1.trace"
    await boot(path, 1, chain=7)
    if not has_keys:
        path.write_bytes(path.read_bytes().replace(b"keys", b"none"))
    path.chmod(0o640)
    await boot(path, 2, chain=7)
    assert path.stat().st_mode & 0o777 == mode
