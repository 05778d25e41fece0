"""The HAProxy of `docs/deploy/haproxy`, in front of node processes, and their troubles."""

import os
import re
import socket
from contextlib import contextmanager
from pathlib import Path

import trio

from cluster.parsing.values import port_of
from tests.kit.ports import free_port
from tests.redis.applications.application import wait_for
from tests.redis.programs.run import process_group

CONFIGURATION = Path(__file__).parents[3] / "docs/deploy/haproxy/haproxy.cfg"


@contextmanager
def haproxy(nodes, folder, *, spreads=False, text=None):
    """Run it with the addresses of the nodes; yields its port. Its log is the folder's `output`.

    With `spreads`, it has the change that the manual gives for caches. A `text` takes the place of
    the manual's file.
    """
    # A test stays with its own account, and looks up no names
    text = re.sub("(user|group) haproxy|parse-resolv-conf", "", text or CONFIGURATION.read_text())
    if spreads:
        text = re.sub("stick.*", "", text).replace("balance first", "balance leastconn")
    for node in nodes:
        line = f"server {node.id} {node.resp_ordered} port {port_of(node.http)}"
        text, count = re.subn(rf"server {node.id} \S+ port \d+", line, text)
        assert count == 1, f"the configuration has to name {node.id} once"
    Path(folder, "haproxy.cfg").write_text(text)
    port = free_port()
    variables = {**os.environ, "REDIS_BIND": f"127.0.0.1:{port}"}

    def is_listening():
        assert process.poll() is None, Path(folder, "output").read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with process_group(["haproxy", "-db", "-f", "haproxy.cfg"], folder, variables) as process:
        wait_for(is_listening)
        yield port


def wait_for_nodes(folder, count):
    """Wait until the last change in the log of an HAProxy leaves it so many nodes."""

    def has_haproxy_followed():
        counts = re.findall(r"(\d+) active and", Path(folder, "output").read_text())
        return counts[-1:] == [str(count)]

    wait_for(has_haproxy_followed)


@contextmanager
def killed(node):
    trio.from_thread.run(node.kill)
    yield
    trio.from_thread.run(node.restart)


@contextmanager
def frozen(node):
    node.pause()
    yield
    node.resume()
