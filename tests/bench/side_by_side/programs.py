"""The measured servers: three processes each on loopback, in memory, ended by their pids.

Each has its usual settings, except that none keeps data on a disk, since HyperCache does not: Redis
writes neither snapshots nor a log of commands, and etcd has its folder in memory, if there is a
file system for that.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

import redis

from cluster.launch import GUARD_SCRIPT

ROOT = Path(__file__).resolve().parents[3]
IN_MEMORY = Path("/dev/shm")
READY_S = 90.0
POLL_S = 0.05
GRACE_S = 5.0
MEMBERS = 3


class NotInstalled(Exception):
    """Raised if a program is missing; the message says how to install it."""


class Processes:
    """The processes that were started. A guard ends them if this process is killed."""

    def __init__(self, folder):
        self.folder = folder
        self.started = []
        self._guard = subprocess.Popen(
            [sys.executable, "-I", GUARD_SCRIPT],
            stdin=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def start(self, name, command):
        """Start a process; its output goes to a file."""
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                list(map(str, command)),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd=self.folder,
                env=os.environ | {"PYTHONPATH": str(ROOT)},
                start_new_session=True,
            )
        self._guard.stdin.write(f"+{process.pid}\n")
        self._guard.stdin.flush()
        self.started.append(process)
        return process.pid

    def log(self, name):
        """Return its output so far."""
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def end(self):
        for process in self.started:
            process.terminate()
        deadline = time.monotonic() + GRACE_S
        for process in self.started:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(max(0.0, deadline - time.monotonic()))
            process.kill()
            process.wait()
        self._guard.stdin.close()
        self._guard.wait()


def free_ports(count):
    """Return unused ports of the loopback interface."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [each.getsockname()[1] for each in sockets]


def find(program, folder):
    """Return the path of a program in this folder or on PATH."""
    found = shutil.which(program, path=folder and os.fspath(folder)) or shutil.which(program)
    if found is None:
        raise NotInstalled(
            f"{program} is not there: install it (Debian: redis-server, etcd-server; conda-forge: "
            f"redis-server, etcd), name its folder with --programs, or leave it out with --only"
        )
    return found


def wait_until(holds, what):
    """Wait for a server to be ready."""
    deadline = time.monotonic() + READY_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"{what} was not ready within {READY_S:g} s")
        time.sleep(POLL_S)


def start_hypercache(processes, _programs):
    """Start three nodes with three replicas of each record; return their addresses and pids."""
    ports = free_ports(MEMBERS)
    return start_nodes(processes, "h", ports, ports)


def start_nodes(processes, prefix, ports, advertised_ports):
    """Start a cluster whose nodes may be reached at other ports than their own."""
    addresses = [f"127.0.0.1:{port}" for port in advertised_ports]
    names = [f"{prefix}{number}" for number in range(1, len(ports) + 1)]
    pids = []
    for name, port, address in zip(names, ports, addresses, strict=True):
        command = [sys.executable, "-m", "cluster.node", "--node-id", name, "--http", "off"]
        command += ["--bind", f"127.0.0.1:{port}", "--advertise", address]
        command += ["--bootstrap-expect", len(ports)]
        command += ["--seed", addresses[0]] if pids else []
        pids.append(processes.start(name, command))
    for name in names:
        wait_until(lambda name=name: f"ready node={name}" in processes.log(name), name)
    return addresses, pids


def start_redis(processes, programs):
    """Start a primary and two replicas; return their ports and pids."""
    program = find("redis-server", programs)
    ports = free_ports(MEMBERS)
    pids = []
    for port in ports:
        command = [program, "--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly"]
        command += ["no", "--repl-diskless-sync-delay", 0, "--dir", processes.folder]
        command += ["--replicaof", "127.0.0.1", ports[0]] if port != ports[0] else []
        pids.append(processes.start(f"redis-{port}", command))

    def is_ready():
        try:
            with redis.Redis(port=ports[0]) as primary:
                told = primary.info("replication")
        except redis.RedisError:
            return False
        states = [told.get(f"slave{number}", {}).get("state") for number in range(MEMBERS - 1)]
        return states == ["online"] * (MEMBERS - 1)

    wait_until(is_ready, "Redis")
    return ports, pids


def start_etcd(processes, programs):
    """Start three members; return their client addresses and pids."""
    program = find("etcd", programs)
    ports = free_ports(2 * MEMBERS)
    clients = [f"127.0.0.1:{port}" for port in ports[:MEMBERS]]
    peers = [f"http://127.0.0.1:{port}" for port in ports[MEMBERS:]]
    everyone = ",".join(f"e{number}={url}" for number, url in enumerate(peers, 1))
    pids = []
    for number, (client, peer) in enumerate(zip(clients, peers, strict=True), 1):
        url = f"http://{client}"
        command = [program, "--name", f"e{number}", "--data-dir", processes.folder / f"e{number}"]
        command += ["--listen-client-urls", url, "--advertise-client-urls", url]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        command += ["--initial-cluster", everyone, "--log-level", "error"]
        pids.append(processes.start(f"e{number}", command))
    return clients, pids


def start_pysyncobj(processes, _programs):
    """Start three members; return their addresses and pids."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(MEMBERS)]
    script = Path(__file__).with_name("raft_member.py")
    pids = []
    for number, address in enumerate(addresses, 1):
        others = [each for each in addresses if each != address]
        command = [sys.executable, script, address, *others]
        pids.append(processes.start(f"raft-{number}", command))
    return addresses, pids
