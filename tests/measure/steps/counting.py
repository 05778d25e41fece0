"""Counts the bytecodes and calls of a process, and lets several processes share one clock.

As a program, it is a node that counts between two `TOGGLE` signals: `counting.py FOLDER OPTION...`.
"""

import gc
import mmap
import pickle
import runpy
import select
import signal
import sys
import time
from pathlib import Path

TOGGLE = signal.SIGPROF
CLOCK_FILE = "clock"
TRIPS_FILE = "trips"
"""Each node appends the calls of each trip through its event loop."""

real_now = time.monotonic
_STEPS = ("actors.", "cluster.gateway.", "cluster.net.", "cluster.services.")
_POLLS = (select.epoll, type(select.poll()))


def share_clock(folder):
    """Return a list of one time that all processes share. Unless it is 0, their clocks show it.

    Modules that were imported before may keep the real clocks.
    """
    with (folder / CLOCK_FILE).open("r+b") as file:
        shared = memoryview(mmap.mmap(file.fileno(), 0)).cast("d")
    offset_s = time.time() - real_now()

    def now(*_):
        return shared[0] or real_now()

    time.monotonic = time.perf_counter = time.clock_gettime = now
    time.time_ns = lambda: int((now() + offset_s) * 1e9)
    return shared


def begin(calls, before_wait):
    """Add `[function, bytecodes]` to a list for each call; a resumed coroutine is one, too."""
    own_folder = str(Path(__file__).parent)
    gc.disable()

    def on_call(frame, *_):
        if frame.f_code.co_filename.startswith(own_folder):
            return None
        call = [f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}", 0]
        calls.append(call)

        def on_step(_frame, event, _):
            if event == "opcode":
                call[1] += 1

        frame.f_trace = on_step  # first, or Python omits the opcodes of a function's first call
        frame.f_trace_opcodes = True
        frame.f_trace_lines = False
        return on_step

    def on_builtin(frame, event, function):
        if event != "c_call" or not isinstance(function.__self__, _POLLS):
            return
        is_look = frame.f_code.co_name == "select"  # the Redis port's, which does not wait
        if function.__name__ == "poll" and not is_look:
            before_wait()

    sys.setprofile(on_builtin)
    sys.settrace(on_call)


def end():
    sys.settrace(None)
    sys.setprofile(None)


def run_node(folder):
    calls = []

    def end_trip():
        # Without a step of the node, it was a timeout of the real clock.
        if any(name.startswith(_STEPS) for name, _ in calls):
            trips.write(pickle.dumps(calls))
        calls.clear()

    def toggle(*_):
        if sys.gettrace() is None:
            begin(calls, end_trip)
        else:
            end()

    share_clock(folder)
    signal.signal(TOGGLE, toggle)
    with (folder / TRIPS_FILE).open("ab", buffering=0) as trips:
        runpy.run_module("cluster.node", run_name="__main__")


if __name__ == "__main__":
    run_node(Path(sys.argv.pop(1)))
