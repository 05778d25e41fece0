"""A client for threads that is connected before the process forks, as with `gunicorn --preload`."""

import os
import subprocess
import sys

import pytest

from tests.client.kit.threaded_nodes import nodes_beside

pytestmark = pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")

PRELOAD = """
import os
import sys
import threading
import traceback
from cluster.client.blocking import connect

CHILDREN, TURNS = 3, 100
cache = connect(*sys.argv[1:], timeout=60)
cache.set("before", 1)


def use(who):
    for turn in range(TURNS):
        cache.set(f"{who}:{turn}", [who, turn])
        assert cache.get(f"{who}:{turn}") == [who, turn]
        cache.incr("all")


def fork():
    child = os.fork()
    if child:
        return child
    try:
        use(os.getpid())
        assert cache.get("before") == 1
        with cache.lock("job"):
            pass
        cache.close()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        os._exit(1)


busy = threading.Thread(target=use, args=("thread",))  # it may be anywhere when the others begin
busy.start()
children = [fork() for _ in range(CHILDREN)]
use(os.getpid())
busy.join()
assert [os.waitpid(child, 0)[1] for child in children] == [0] * CHILDREN
writers = [*children, os.getpid(), "thread"]
keys = [f"{who}:{turn}" for who in writers for turn in range(TURNS)]
assert len(cache.get_many(keys)) == len(keys), "acknowledged, and not there"
assert cache.get("all") == len(keys)
assert cache.statistics().resent_writes == 0, "nobody has touched the connections of the parent"
print("fine")
"""

INSIDE = """
import os
import sys
import traceback
from cluster.client.blocking import connect

cache = connect(*sys.argv[1:], timeout=60)
child = None
try:
    with cache.lock("job", ttl=60) as lock:
        child = os.fork()
        if lock.is_held != bool(child):
            os._exit(2)
        if child:
            assert os.waitpid(child, 0)[1] == 0
            assert cache.get("job:lock") is not None, "it was released by another process"
except BaseException:
    traceback.print_exc()
    os._exit(1)
if not child:
    os._exit(0)
assert cache.get("job:lock") is None
print("fine")
"""

GEVENT = """
import os
import sys
import traceback
from cluster.client.blocking import connect

cache = connect(*sys.argv[1:], timeout=60, near=1.0)
cache.set("before", 1)
child = os.fork()
if child:
    assert os.waitpid(child, 0)[1] == 0
    assert cache.get("all") == 200
    print("fine")
    sys.exit()
try:
    from gevent import monkey
    monkey.patch_all()  # as a worker of gunicorn does, which forks first
    import gevent

    def work():
        for _ in range(20):
            cache.incr("all")

    gevent.joinall([gevent.spawn(work) for _ in range(10)], raise_error=True)
    os._exit(0)
except BaseException:
    traceback.print_exc()
    os._exit(1)
"""

DAEMON = """
import os
import sys
import traceback
from cluster.client.blocking import connect

cache = connect(*sys.argv[1:], timeout=60)
cache.set("before", 1)
child = os.fork()
if child:
    assert os.waitpid(child, 0)[1] == 0
    print("fine")
    sys.exit()
try:
    os.closerange(3, 100)  # as daemons do; the next files get the same numbers
    others = [os.open(os.devnull, os.O_RDONLY) for _ in range(2)]
    assert cache.get("before") == 1
    cache.close()
    assert all(os.path.samefile(f"/dev/fd/{other}", os.devnull) for other in others)
    os._exit(0)
except BaseException:
    traceback.print_exc()
    os._exit(1)
"""

UWSGI = """
import ctypes
import os
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

from cluster.client.blocking import connect

def connected():
    return {link.address for link in cache.statistics().links if link.state == "up"}


cache = connect(*sys.argv[1:], timeout=60)
cache.set("before", 1)
before = connected()
idle = ctypes.PyDLL(None).fork()
if not idle:
    sys.exit()  # which ends what is left, and that is nothing of the parent's
assert os.waitpid(idle, 0)[1] == 0
cache.set("before", 1)
assert before and connected() >= before
children = []
for _ in range(3):
    child = ctypes.PyDLL(None).fork()  # without a word to Python
    if not child:
        break
    children.append(child)
try:
    with ThreadPoolExecutor(5) as threads:
        list(threads.map(lambda _: cache.incr("all"), range(50)))
    if child:
        assert [os.waitpid(child, 0)[1] for child in children] == [0] * 3
        assert cache.get("all") == 200
        assert cache.statistics().resent_writes == 0
        print("fine", flush=True)
    os._exit(0)
except BaseException:
    traceback.print_exc()
    os._exit(1)
"""

DURING_IMPORT = """
import os
import signal
import sys
import threading
from cluster.client.blocking import connect

parent, importing, forked = os.getpid(), threading.Event(), threading.Event()


class PauseImport:
    def find_spec(self, name, *_):
        if name == "cluster.client.machine.direct.path":
            sys.addaudithook(pause)


def pause(event, _arguments):
    if event == "exec" and os.getpid() == parent:
        importing.set()
        forked.wait()


def use(who):
    cache = connect(*sys.argv[1:], timeout=60)  # imports the direct path
    for number in range(100):
        cache.set(who, number)


sys.meta_path.insert(0, PauseImport())
busy = threading.Thread(target=use, args=("thread",))
busy.start()
assert importing.wait(60)
threading.Timer(1, forked.set).start()  # the fork itself may have to wait for that thread
child = os.fork()
if not child:
    signal.alarm(60)
    use("child")
    os._exit(0)
forked.set()
busy.join()
assert os.waitpid(child, 0)[1] == 0
print("fine")
"""

UNSEEN_IN_LOCK = """
import ctypes
import os
import sys
from cluster.client.blocking import connect

cache = connect(*sys.argv[1:], timeout=60)
with cache.lock("job", 600):
    if child := ctypes.PyDLL(None).fork():
        assert os.waitpid(child, 0)[1] == 0
        assert cache.exists("job:lock")
if not child:
    os._exit(0)
print("fine")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "script",
    [PRELOAD, INSIDE, GEVENT, DAEMON, UWSGI, UNSEEN_IN_LOCK, DURING_IMPORT],
    ids=["preload", "inside", "then gevent", "daemon", "unseen", "unseen in a lock", "importing"],
)
def test_each_process_has_a_session_of_its_own(script):
    with nodes_beside() as town:
        command = [sys.executable, "-W", "ignore", "-c", script, *town.addresses]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == ("fine\n", 0), done.stderr
