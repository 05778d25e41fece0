"""Files that are reloaded when they change, and on request; an invalid file changes nothing."""

import re
import signal
import threading
from asyncio import CancelledError

import pytest
import trio
import trio.testing
from loguru import logger

from cluster.errors import ConfigError
from cluster.process.reloaded_files import LOOK_S, READ_MAX_S, ReloadedFiles
from cluster.process.signals import follow_signals


@pytest.fixture
def said():
    lines = []
    handler = logger.add(lambda line: lines.append(str(line)), format="{level} {message}")
    yield lines
    logger.remove(handler)


async def at_once(read):
    """Call a function here instead of in a thread, for which the simulated clock would not wait."""
    return read()


async def test_an_invalid_file_is_logged_and_the_old_value_is_kept(
    tmp_path, said, autojump_clock, nursery
):
    path, values = tmp_path / "file", []
    path.write_text("1")

    def reload():
        try:
            values.append(int(path.read_text()))
        except ValueError:
            raise ConfigError(f"{path}: no number") from None

    files = ReloadedFiles(at_once)
    nursery.start_soon(files.run)
    assert files.reload() is False, "no file is followed yet"
    files.follow(lambda: [str(path)], reload)
    assert files.reload() is True
    await trio.sleep(LOOK_S / 10)
    assert values == [1]
    path.write_text("half a numb")
    files.reload()
    await trio.sleep(LOOK_S / 10)
    assert values == [1]
    assert any(
        f"{path}: no number; the node continues with what it read before" in line for line in said
    )


@pytest.mark.parametrize(
    "error",
    [
        TypeError("s"),
        SystemExit(1),
        KeyboardInterrupt(),
        CancelledError(),
        ExceptionGroup("", [OSError()]),
    ],
)
async def test_an_unexpected_reload_error_is_reported_and_changes_nothing(
    error, tmp_path, said, autojump_clock, nursery
):
    path, values, told = tmp_path / "file", [], []
    path.write_text("1")

    def read():
        if path.read_text() != "1":
            raise error
        return lambda: values.append(1)

    files = ReloadedFiles(at_once)
    files.follow(lambda: [str(path)], read)
    nursery.start_soon(files.run, told.append)
    path.write_text("2")
    await trio.sleep(3 * LOOK_S)
    text = (
        f"{path}: cannot be used: {type(error).__name__} in read (test_reloaded_files.py:LINE); "
        "the node continues with what it read before"
    )
    assert [re.sub(r":\d+\)", ":LINE)", each) for each in told] == [text]
    assert len(said) == 1
    assert values == []
    path.write_text("1")
    await trio.sleep(3 * LOOK_S)
    assert values == [1]


async def test_a_file_on_a_disk_that_hangs_keeps_no_other_one_waiting(
    said, autojump_clock, nursery
):
    read = []

    async def in_thread(function):
        if function is hangs:
            await trio.sleep_forever()
        return function()

    def hangs():
        raise AssertionError

    files = ReloadedFiles(in_thread)
    files.follow(lambda: ["far"], hangs)
    files.follow(lambda: ["near"], lambda: read.append(1))
    nursery.start_soon(files.run)
    files.reload()
    await trio.sleep(READ_MAX_S + LOOK_S)
    assert read == [1]
    assert "far: not read within 60 s; the node continues with what it read before" in said[0]


async def test_a_file_is_read_again_soon_after_it_has_changed(tmp_path, autojump_clock, nursery):
    path, read = tmp_path / "file", []
    path.write_text("one")
    files = ReloadedFiles(at_once)
    files.follow(lambda: [str(path)], lambda: read.append(path.exists() and path.read_text()))
    nursery.start_soon(files.run)

    await trio.sleep(3 * LOOK_S)
    assert read == []
    beside = path.with_name("beside")
    beside.write_text("another")
    beside.replace(path)
    await trio.sleep(1.5 * LOOK_S)
    assert read == ["another"]
    path.unlink()
    await trio.sleep(3 * LOOK_S)
    assert read == ["another", False], "once for each change"


async def test_half_a_file_is_not_read_while_the_rest_is_being_written(
    tmp_path, autojump_clock, nursery
):
    path, read = tmp_path / "file", []
    path.write_text("one")
    files = ReloadedFiles(at_once)
    files.follow(lambda: [str(path)], lambda: read.append(path.read_text()))
    nursery.start_soon(files.run)
    await trio.sleep(LOOK_S / 2)
    for written in ("a", "a b", "a b c"):
        path.write_text(written)
        await trio.sleep(LOOK_S)
        assert read == []
    await trio.sleep(LOOK_S)
    assert read == ["a b c"]


async def test_a_node_goes_on_while_files_are_read(nursery):
    may_end, in_force = threading.Event(), trio.Event()

    def read():
        assert may_end.wait(60), "nobody went on"
        return in_force.set

    files = ReloadedFiles()
    files.follow(list, read)
    files.reload()
    nursery.start_soon(files.run)
    with trio.fail_after(60):
        await trio.testing.wait_all_tasks_blocked()
        assert not in_force.is_set()
        may_end.set()
        await in_force.wait()


async def test_signals_that_ask_for_it_have_files_read_anew():

    read = []

    async def signals():
        yield signal.SIGUSR1

    async def stop():
        raise AssertionError

    def reload():
        read.append(1)
        return True

    await follow_signals(signals(), stop, lambda: None, reload)
    assert read == [1]
