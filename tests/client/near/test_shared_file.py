"""The file of a shared near cache: who shares it, its locks, and when it is removed."""

import errno
import mmap
import multiprocessing
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest

from cluster.client.near import shared_file
from cluster.client.near.shared_file import SharedFile
from cluster.client.near.shared_table import SIZE_MIN, SharedTable
from tests.client.near.table_kit import at_every_line, fill, interrupted

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="requires Linux"),
    pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning"),
]


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_file, "DIRECTORY", tmp_path)
    return tmp_path / f"hypercache-{os.geteuid()}"


def opened(identity=b"secret", size=SIZE_MIN):
    return SharedFile(identity, size)


def are_shared(one, other):
    one.buffer[:16] = mark = os.urandom(16)
    return other.buffer[:16] == mark


@contextmanager
def forked(function, *arguments):
    child = multiprocessing.get_context("fork").Process(target=function, args=arguments)
    child.start()
    try:
        yield child
    finally:
        child.kill()
        child.join()


@pytest.mark.parametrize("source", ["_BOOT_ID", "_CLOCK_OFFSETS", "_NETWORK"])
def test_sharing_requires_the_same_identity_size_and_host(source, tmp_path, monkeypatch):
    file = opened()
    assert are_shared(file, opened())
    assert not are_shared(file, opened(b"other"))
    assert not are_shared(file, opened(size=2 * SIZE_MIN))
    (tmp_path / "other").write_text("1")
    monkeypatch.setattr(shared_file, source, tmp_path / "other")
    assert not are_shared(file, opened())


def test_the_file_is_private_and_allocated_and_ends_with_its_last_user(root):
    one, other = opened(), opened()
    [path] = root.glob("*/*")
    assert [each.stat().st_mode & 0o077 for each in (path, path.parent, root)] == [0, 0, 0]
    assert path.stat().st_blocks * 512 >= path.stat().st_size == SIZE_MIN
    one.close()
    assert (one.is_current(), other.is_current()) == (False, True)
    assert not one.run_locked(8, lambda: True)
    other.close()
    assert not any(root.iterdir())


@pytest.mark.parametrize("fault", ["mode", "link", "owner"])
def test_a_directory_that_is_not_private_is_refused(fault, root, tmp_path, monkeypatch):
    if fault == "mode":
        root.mkdir()
        root.chmod(0o750)
    elif fault == "link":
        root.symlink_to(tmp_path)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    with pytest.raises(PermissionError):
        opened()


@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_other_platforms_are_refused(platform, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", platform)
        with pytest.raises(OSError, match=f"Errno {errno.ENOTSUP}"):
            opened()


@pytest.mark.parametrize(
    ("total_mib", "free_mib", "fits"),
    [(64, 17, True), (64, 16, False), (4096, 17, True), (8, 3, True), (8, 2, False), (0, 0, True)],
)
def test_a_new_file_leaves_space_for_other_programs(total_mib, free_mib, fits, root, monkeypatch):
    mib = 1 << 20
    existing = opened(size=mib)
    space = SimpleNamespace(f_frsize=mib, f_blocks=total_mib, f_bavail=free_mib)
    monkeypatch.setattr(os, "fstatvfs", lambda _: space)
    assert are_shared(existing, opened(size=mib))
    if fits:
        assert len(opened(b"new", mib).buffer) == mib
    else:
        monkeypatch.delattr(os, "posix_fallocate")
        with pytest.raises(OSError, match=f"Errno {errno.ENOSPC}"):
            opened(b"new", mib)
        assert len(list(root.iterdir())) == 1


@pytest.mark.parametrize(
    "harm", [os.unlink, lambda path: os.truncate(path, 0), lambda path: shutil.rmtree(path.parent)]
)
def test_a_deleted_or_truncated_file_is_noticed_and_can_be_opened_again(harm, root):
    file = opened()
    harm(*root.glob("*/*"))
    assert not file.is_current()
    assert are_shared(opened(), opened())


@pytest.mark.slow
@pytest.mark.parametrize("stopped", ["open", "close", "open during clean-up"])
def test_users_share_one_file_wherever_one_of_them_is_stopped(stopped, root):
    def attempt(line_number):
        users = []

        def join():
            users.append(opened())

        call = opened().close if stopped == "close" else join
        meanwhile = (lambda: opened(b"other").close()) if "clean-up" in stopped else join
        was_stopped = interrupted(call, shared_file, line_number, meanwhile)
        join()
        assert all(each.is_current() and are_shared(each, users[0]) for each in users)
        for each in users:
            each.close()
        assert not any(root.iterdir())
        return was_stopped

    at_every_line(attempt)


@pytest.mark.nightly
def test_whatever_a_killed_process_leaves_is_removed(root):
    def attempt(line_number):
        with forked(
            interrupted,
            opened,
            shared_file,
            line_number,
            lambda: signal.raise_signal(signal.SIGKILL),
        ) as child:
            child.join()
        opened(b"next deployment").close()
        assert not any(root.iterdir())
        return child.exitcode == -signal.SIGKILL

    at_every_line(attempt)


def test_a_lock_excludes_other_callers_in_the_same_process():
    one, other = opened(), opened()

    def while_locked():
        opened().close()
        return [each.run_locked(at, lambda: True) for at in (8, 16) for each in (one, other)]

    assert one.run_locked(8, while_locked) == [False, False, True, True]
    assert other.run_locked(8, lambda: True)


def test_locking_does_not_let_another_thread_take_the_gil():
    file, switches, is_over = opened(), [], threading.Event()

    def compete():
        while not is_over.wait(0.0001):
            switches.append(None)

    assert file.run_locked(8, lambda: True)
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(60)
    with ExitStack() as stack:
        stack.callback(sys.setswitchinterval, interval_s)
        stack.enter_context(ThreadPoolExecutor(1)).submit(compete)
        stack.callback(is_over.set)
        before = len(switches)
        assert all(file.run_locked(8, lambda: True) for _ in range(2000))
        assert len(switches) == before


@pytest.mark.slow
def test_a_stopped_child_with_a_lock_does_not_prevent_an_invalidation():
    file = opened()
    table = SharedTable(file)
    assert fill(table, 7, b"old")
    at = table.bucket_of(7)
    with forked(file.run_locked, at, lambda: signal.raise_signal(signal.SIGSTOP)) as child:
        os.waitpid(child.pid, os.WUNTRACED)
        assert not fill(table, 7, b"new")
        assert table.get(7) is None
    assert fill(table, 7, b"new")


ON_A_SMALL_FILE_SYSTEM = """
import contextlib, pathlib, sys
from cluster.client.near.shared_file import SharedFile
directory = pathlib.Path(sys.argv[1])
try:
    SharedFile(b"", 2 << 20, directory)
except OSError as error:
    print(error.errno, len([*directory.glob("*/*")]))
first = SharedFile(b"", 1 << 19, directory)
with contextlib.suppress(OSError):
    (directory / "filler").write_bytes(bytes(1 << 20))
SharedFile(b"", 1 << 19, directory).buffer[:] = b"x" * (1 << 19)
print(first.buffer[:].count(b"x"))
"""


@pytest.mark.nightly
def test_a_small_or_full_file_system_kills_no_worker(tmp_path):
    mount = 'mount -t tmpfs -o size=1m tmpfs "$0" && exec "$@"'
    isolated = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, tmp_path]
    if not shutil.which("unshare") or subprocess.call([*isolated, "true"]):
        pytest.skip("requires mount namespaces")
    program = [sys.executable, "-c", ON_A_SMALL_FILE_SYSTEM, tmp_path]
    output = subprocess.check_output([*isolated, *program])
    assert [*map(int, output.split())] == [errno.ENOSPC, 0, 1 << 19]


@pytest.mark.nightly
def test_threads_in_stopped_and_killed_processes_never_store_an_outdated_entry():
    table, rng = SharedTable(opened()), random.Random(1)
    newest = memoryview(mmap.mmap(-1, 8)).cast("Q")

    def refill(key):
        while True:
            ticket = table.ticket(key)
            version = newest[0].to_bytes(8)
            fill(table, key, version * 100, ticket)

    def work():
        [*ThreadPoolExecutor(2).map(refill, [7, 7 + SIZE_MIN])]

    hits = 0
    for _ in range(10):
        with ExitStack() as stack:
            children = [stack.enter_context(forked(work)) for _ in range(3)]
            for _ in range(200):
                os.kill(rng.choice(children).pid, rng.choice([signal.SIGSTOP, signal.SIGCONT]))
                newest[0] += 1
                version = newest[0].to_bytes(8)
                fill(table, 7, version * 100)
                time.sleep(0.0001)
                found = {table.get(7) for _ in range(50)} - {None}
                assert found <= {version * 100}
                hits += len(found)
    assert hits
