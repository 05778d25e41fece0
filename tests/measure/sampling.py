"""Measures which share of a node's work is sampling for hot keys and slow requests.

Run it by hand from the root of the project: `python tests/measure/sampling.py`. A node
counts the bytecode instructions that it executes while a client in another thread stores values one
by one, and then reads them. Unlike times, these counts do not depend on what else the machine does.
"""

import os
import runpy
import signal
import socket
import sys
import threading
from pathlib import Path

from cluster.client.blocking import connect
from cluster.gateway.websocket import readers, request_samples
from cluster.services.replicator import metrics

REQUESTS = 2000
SAMPLERS = [f"core.telemetry.{name}" for name in ("history", "hot_keys", "slow_requests")]
SAMPLING = (request_samples.__file__, *SAMPLERS, *(name.replace(".", "/") for name in SAMPLERS))
"""Parts of the names of files whose code does nothing else; attrs generates some of it."""
LINES = {readers.__file__: "samples.", metrics.__file__: "slow"}
"""Files in which the lines with such a text belong to it, too."""


class Counter:
    """Counts the instructions of one thread, while it is on."""

    def __init__(self):
        self.is_on = False
        self.sampling = self.other = 0
        self._marked = {
            name: {
                number
                for number, line in enumerate(Path(name).read_text().splitlines(), 1)
                if text in line
            }
            for name, text in LINES.items()
        }

    def entered(self, frame, *_):
        """Choose how the instructions of a function are counted that is called, or goes on."""
        if not self.is_on:
            return None
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        name, caller = frame.f_code.co_filename, frame.f_back
        is_sampling = any(part in name for part in SAMPLING) or (
            caller is not None and (caller.f_trace == self._in_sampling or self._is_marked(caller))
        )
        if is_sampling:
            return self._in_sampling
        return self._in_both if name in self._marked else self._elsewhere

    def _is_marked(self, frame):
        return frame.f_lineno in self._marked.get(frame.f_code.co_filename, ())

    def _in_sampling(self, _, event, __):
        self.sampling += event == "opcode"
        return self._in_sampling

    def _elsewhere(self, _, event, __):
        self.other += event == "opcode"
        return self._elsewhere

    def _in_both(self, frame, event, _):
        if event == "opcode" and self._is_marked(frame):
            self.sampling += 1
        else:
            self.other += event == "opcode"
        return self._in_both


def use(address, counter):
    """Use the node as a client, print what it has counted, and end it."""
    try:
        with connect(address, timeout=60) as cache:
            cache.set("first", 1)
            for name, call in (
                ("set", lambda key: cache.set(key, "value")),
                ("get", cache.get),
            ):
                counter.sampling = counter.other = 0
                counter.is_on = True
                for number in range(REQUESTS):
                    call(f"key:{number}")
                counter.is_on = False
                each, share = counter.other / REQUESTS, counter.sampling / counter.other
                text = f"{name}: {each:.0f} instructions of the node; sampling adds {share:.2%}"
                sys.stdout.write(f"{text}\n")
    finally:
        os.kill(os.getpid(), signal.SIGTERM)


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


if __name__ == "__main__":
    counter, address = Counter(), free_address()
    threading.Thread(target=use, args=(address, counter)).start()
    sys.argv[1:] = ["--bind", address, "--http", "off", "--bootstrap-expect", "1"]
    sys.settrace(counter.entered)
    runpy.run_module("cluster.node", run_name="__main__", alter_sys=True)
