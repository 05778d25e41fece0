"""A shared node: its life, its crashes, and directories that cannot be used."""

import json
import os
import shutil
import signal
import socket
import stat
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

from cluster.client import blocking, django, flask
from cluster.client.adapters import framework_store, location
from cluster.core.journal.frames import PREFIX
from cluster.core.storage.record import absent
from cluster.errors import ConfigError, NodeFailed, Timeout, Unauthorized
from cluster.local import directory as files
from cluster.local import shared, shared_node
from cluster.net.addresses import parse_address
from cluster.process import starting
from tests.kit.waiting import block_until
from tests.local.kit.watching import has_ended, once_back, pids
from tests.process.kit.raw import PATIENCE_S


def connect(node):
    return blocking.connect(node.url, mutual_auth=True, timeout=PATIENCE_S)


def refusal(kind, node):
    """Start a node, expect an error of this kind in one line, and return its text."""
    with pytest.raises(kind) as raised:
        node.start()
    assert "\n" not in str(raised.value)
    return str(raised.value)


def test_nothing_happens_before_the_first_use(directory):
    node = shared(directory)
    flask.Cache(node)
    node.close()
    assert not directory.exists()


@pytest.mark.parametrize("option", ["data_dir", "auth_file"])
def test_the_directory_decides_on_disk_and_access(directory, option):
    with pytest.raises(ConfigError, match=option):
        shared(directory, **{option: "elsewhere"})


def test_no_directory_is_named_after_a_variable(directory):
    assert "looks like a variable" in refusal(ConfigError, shared(directory / "$HOME" / "cache"))
    assert not directory.exists()


def test_a_directory_that_is_not_for_this_node_is_left_as_it_is(directory, monkeypatch):
    directory.write_text("")
    assert "is a file" in refusal(ConfigError, shared(directory))
    assert "is a file" in refusal(ConfigError, shared(directory / "below"))
    directory.unlink()
    directory.mkdir()
    directory.chmod(0o777)
    assert "chmod go-w" in refusal(ConfigError, shared(directory))
    directory.chmod(0o755)
    (directory / "notes.txt").write_text("")
    assert "such as 'notes.txt'" in refusal(ConfigError, shared(directory))
    monkeypatch.setattr(os, "geteuid", lambda: directory.stat().st_uid + 1)
    assert "belongs to user" in refusal(ConfigError, shared(directory))
    assert [each.name for each in directory.iterdir()] == ["notes.txt"]


def test_the_files_of_a_release_with_other_rules_are_refused(directory):
    directory.mkdir(0o700)
    (directory / files.ADDRESS).write_text(json.dumps({"layout": 2, "release": "9.0"}))
    assert "belongs to release 9.0" in refusal(ConfigError, shared(directory))


def test_a_file_that_cannot_be_written_does_not_stay_open(directory):
    (directory / "taken").mkdir(parents=True)
    with pytest.raises(IsADirectoryError):
        files.write_private(directory / "taken", "text")
    descriptors = [int(each.name) for each in Path("/dev/fd").iterdir()]
    assert not any(files.is_at(each, directory / ".taken.new") for each in descriptors)


def test_only_the_last_block_of_one_object_closes_it(directory, monkeypatch):
    node, closed = shared(directory), []
    monkeypatch.setattr(node, "close", lambda: closed.append(True))
    directory.write_text("")
    with pytest.raises(ConfigError), node:
        pass
    monkeypatch.setattr(node, "start", lambda: node)
    with node:
        with node:
            pass
        assert not closed
    assert closed == [True]


@pytest.mark.process
def test_users_share_one_node_that_ends_with_the_last_and_keeps_its_records(
    directory, monkeypatch, caplog
):
    monkeypatch.setenv("HYPERCACHE_MISSPELT", "of another node")
    users = [shared(directory, resp=True) for _ in range(3)]
    with ThreadPoolExecutor(3) as threads:
        (address,) = set(threads.map(lambda each: each.address, users))
    first, running = users[0], pids(directory)
    with connect(first) as cache, redis.Redis.from_url(first.redis_url) as other:
        assert (cache.incr("n"), other.incr("n")) == (1, 2)
    with pytest.raises(Unauthorized):
        blocking.connect(address, timeout=PATIENCE_S)
    modes = [each.stat().st_mode for each in (directory, *directory.rglob("*"))]
    assert not any(mode & (stat.S_IRWXG | stat.S_IRWXO) for mode in modes)

    assert caplog.text == ""
    monkeypatch.setattr(shared_node, "release", lambda: "9.0")
    shared(directory).start().close()
    assert f"runs with release {files.read_address(directory)[0]['release']}" in caplog.text
    assert "and another resp" in caplog.text

    for each in users:
        assert pids(directory) == running
        each.close()
    assert has_ended(directory)

    # Its files are stale now, its port is taken, and its group was given all rights.
    exposed = (directory / files.TOKEN).read_text().strip()
    for name in (files.USERS_LOCK, files.IDENTITIES):
        (directory / name).unlink()
    for each in (directory, *directory.rglob("*")):
        each.chmod(each.stat().st_mode | stat.S_IRWXG)
    with socket.create_server(parse_address(address)), first, connect(first) as cache:
        assert cache.get("n") == 2
        assert first.token != exposed
    assert not any(each.stat().st_mode & 0o077 for each in (directory, *directory.rglob("*")))
    assert has_ended(directory)


@pytest.mark.process
def test_a_node_comes_back_after_each_kind_of_crash(directory, monkeypatch):
    monkeypatch.setattr(location, "CHECK_EVERY_S", 0.0)
    directory.mkdir(0o700)
    (directory / files.ADDRESS).write_text('{"layout": 1, "addr')
    with shared(directory) as node, connect(node) as cache:
        framework = flask.Cache(node, timeout=PATIENCE_S)
        assert framework.inc("n") == 1
        cache.set("k", "kept")

        os.kill(pids(directory)["node"], signal.SIGKILL)  # its keeper starts another
        assert once_back(cache.get, "k") == "kept"

        running, url = block_until(lambda: pids(directory)), node.url
        cleaned = [each for each in directory.iterdir() if each.is_file() and each.suffix != ".log"]
        for each in cleaned:
            each.unlink()
        block_until(lambda: all(each.exists() for each in cleaned))
        shared(directory).start().close()  # this is not the last user
        assert pids(directory) == running

        os.kill(running["keeper"], signal.SIGKILL)  # the standby of this user starts another
        block_until(lambda: pids(directory) not in ({}, running))
        assert (once_back(cache.get, "k"), node.url) == ("kept", url)
        assert once_back(framework.get, "n") == 1

        before = pids(directory)
        shutil.rmtree(directory)
        assert framework.get("n") is None
        assert pids(directory) != before
        framework._client.close()
    assert has_ended(directory)


@pytest.mark.process
def test_a_call_does_not_wait_for_a_slow_start_and_its_delete_follows(directory):
    with shared(directory) as node, connect(node) as cache:
        cache.set("flask_cache_session", "ada")
        slow, loaded = shared(directory), threading.Event()
        slow.start = lambda: loaded.wait(PATIENCE_S) and node
        framework = flask.Cache(slow, timeout=0.05)
        with pytest.raises(Timeout, match="still starting"):
            framework.delete("session")
        framework._location._store._timeout_s = PATIENCE_S
        loaded.set()
        block_until(lambda: cache.get("flask_cache_session") is None)
        framework._client.close()


def with_client(monkeypatch, directory, start, **methods):
    """Return a shared node that runs no process, and whose client has these methods."""
    node = shared(directory)
    node.start = lambda: start() or SimpleNamespace(address="here", token="")
    monkeypatch.setattr(blocking, "connect", lambda *_, **__: SimpleNamespace(**methods))
    return node


@pytest.mark.slow
def test_without_a_timeout_the_first_call_waits_for_the_start(directory, monkeypatch):
    monkeypatch.setattr(location, "TIMEOUT_S_DEFAULT", 0.001)
    node = with_client(monkeypatch, directory, lambda: time.sleep(0.1), get=lambda *_, **__: 7)
    assert flask.Cache(node).get("k") == 7


def test_the_steps_of_get_or_set_share_a_timeout_and_the_default_is_free(directory, monkeypatch):
    """Each request takes 10 s of the 100.

    The third one is made by the function for the default, and the last one is another call: both
    get a whole timeout.
    """
    spent_s, timeouts_s = [], []
    monkeypatch.setattr(framework_store, "host", SimpleNamespace(now=lambda: sum(spent_s)))

    def get(_key, default, timeout, **_):
        timeouts_s.append(timeout)
        spent_s.append(10)
        return default

    async def decide(key, *_, **options):
        return get(key, (b"", absent(bytes(16))), options["timeout"])  # a claim that is lost

    session = SimpleNamespace(
        _decide=decide,
        _driver=framework_store.host,
        _encode_value=str.encode,
        _consistency=2,
        _read_consistency=2,
    )
    node = with_client(
        monkeypatch,
        directory,
        lambda: None,
        get=get,
        get_entry=lambda key, **options: get(key, None, **options),
        _session=session,
    )
    cache = django.Cache(node, {"OPTIONS": {"timeout": 100}})
    assert cache.get_or_set("k", lambda: cache.get("other", "made")) == "made"
    cache.get("k")
    assert timeouts_s == [100, 90, 100, 80, 70, 100]


@pytest.mark.slow
def test_a_backport_beside_the_package_does_not_hide_the_standard_library(tmp_path, monkeypatch):
    (tmp_path / "enum.py").write_text("raise ImportError('for Python 2')")
    monkeypatch.setattr(starting, "__file__", str(tmp_path / "cluster/process/starting.py"))
    subprocess.run(
        [sys.executable, "-c", "import enum"], env=starting.node_environment(), check=True
    )


@pytest.mark.process
def test_a_node_that_cannot_start_is_one_line_and_leaves_no_process(directory):
    assert "is it --memory-max" in refusal(ConfigError, shared(directory, memory_mx="1GiB"))
    with socket.create_server(("127.0.0.1", 0)) as taken:
        node = shared(directory, bind=f"127.0.0.1:{taken.getsockname()[1]}")
        assert "choose another port with --bind" in refusal(NodeFailed, node)
    later = PREFIX + (99).to_bytes(4, "big") + b"\nof a later release"
    segment = directory / files.JOURNAL / "journal-0000000001"
    segment.write_bytes(later)
    assert "use the release that wrote it" in refusal(ConfigError, shared(directory))
    assert segment.read_bytes() == later
    block_until(lambda: has_ended(directory))


@pytest.mark.process
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_processes_that_are_forked_during_the_start_are_users(directory):
    node, children = shared(directory), []
    cache = flask.Cache(node, timeout=PATIENCE_S)
    ours, theirs = socket.socketpair()
    try:
        with ThreadPoolExecutor(1) as thread:
            counted = thread.submit(cache.inc, "n")
            for name in (files.USERS_LOCK, files.NODE_LOCK, files.JOURNAL):
                block_until((directory / name).exists)
                if not (child := os.fork()):
                    try:
                        theirs.send(b"%d" % cache.inc("n"))
                        theirs.close()
                        signal.pause()
                    finally:
                        os._exit(1)
                children.append(child)
        theirs.close()
        with ours.makefile() as answers:
            assert sorted(answers.read() + str(counted.result())) == list("1234")
        running = pids(directory)
        cache._client.close()
        node.close()
        assert pids(directory) == running
    finally:
        ours.close()
        for child in children:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
    block_until(lambda: has_ended(directory))
