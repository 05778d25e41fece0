"""Hosts in anonymous network namespaces, connected by the `Router`.

The calling process is the host of all clients, and must itself run in a new namespace (`UNSHARE`).
The namespaces have no route to the machine's network, and disappear with their processes.
"""

import fcntl
import itertools
import multiprocessing
import os
import shutil
import struct
import subprocess
from contextlib import ExitStack, contextmanager

import attrs

from cluster.net.simulation.fault_rules import CLIENTS
from tests.hosts.router import MTU, Router

UNSHARE = ("unshare", "--map-root-user", "--net")
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def why_unavailable():
    """Return why this machine cannot run the test bed; empty if it can."""
    if missing := [name for name in ("unshare", "nsenter", "ip") if not shutil.which(name)]:
        return f"not installed: {', '.join(missing)}"
    command = [*UNSHARE, "ip", "tuntap", "add", "mode", "tun"]
    tried = subprocess.run(command, capture_output=True, text=True, check=False)
    if tried.returncode:
        return f"cannot create a network namespace with a TUN device: {tried.stderr.strip()}"
    return ""


class Network:
    """The IP address of each host, the namespace file of each node, and the router's faults."""

    def __init__(self, addresses, namespaces, control):
        self.addresses = addresses
        self.namespaces = namespaces
        self._control = control
        self._numbers = itertools.count()

    def add(self, rule):
        """Apply a fault rule, and return the function that ends it."""
        number = next(self._numbers)
        fields = attrs.asdict(rule, recurse=False)
        del fields["tally"]
        self._order(number, fields)
        return lambda: self._order(number, None)

    def _order(self, number, fields):
        self._control.send((number, fields))
        assert self._control.recv() == number


@contextmanager
def open_network(nodes, seed):
    """Create a host for each of these names, and one for the clients."""
    if subprocess.check_output(["ip", "link", "show", "up"]):
        raise RuntimeError("the test bed runs only in a new network namespace")
    addresses = {host: f"192.0.2.{n}" for n, host in enumerate([*nodes, CLIENTS], 1)}
    with ExitStack() as stack:
        pids = {node: stack.enter_context(_namespace()) for node in nodes} | {CLIENTS: os.getpid()}
        devices = {
            host: stack.enter_context(_device(host, addresses[host], pid))
            for host, pid in pids.items()
        }
        ours, theirs = multiprocessing.Pipe()

        def route():
            ours.close()
            Router(devices, addresses, seed).run(theirs)

        router = multiprocessing.get_context("fork").Process(target=route)
        router.start()
        theirs.close()
        stack.callback(router.join)
        stack.callback(ours.close)
        yield Network(addresses, {node: f"/proc/{pids[node]}/ns/net" for node in nodes}, ours)


@contextmanager
def _namespace():
    """Yield the id of a process that holds a new namespace until its input closes."""
    command = ["unshare", "--net", "sh", "-c", "echo ready && exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if not holder.stdout.readline():
            raise RuntimeError("cannot create a network namespace")
        yield holder.pid


@contextmanager
def _device(name, address, pid):
    """Yield the descriptor of a TUN device in the namespace of a process."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    try:
        request = struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI)
        fcntl.ioctl(descriptor, TUNSETIFF, request)
        subprocess.run(["ip", "link", "set", "dev", name, "netns", str(pid)], check=True)
        steps = [
            "link set dev lo up",
            f"address add {address}/24 dev {name}",
            f"link set dev {name} mtu {MTU} up",
        ]
        command = ["nsenter", f"--net=/proc/{pid}/ns/net", "ip", "-batch", "-"]
        subprocess.run(command, input="\n".join(steps), text=True, check=True)
        yield descriptor
    finally:
        os.close(descriptor)
