"""A user-space IP router between TUN devices, with latency, bandwidth limits, loss and blackholes.

It applies the rules of a `FaultTable` to packets instead of frames, so the kernel's TCP reacts as
on a real network: it retransmits, backs off and controls congestion. It needs no `netem` module.
"""

import heapq
import itertools
import math
import os
import random
import select
import socket
import time
from collections import defaultdict

from cluster.net.simulation.fault_rules import FaultRule, FaultTable
from cluster.net.simulation.frame_faults import delay_of

KINDS = ("cut", "blackhole", "drop", "delay", "slow_link")
MTU = 9000
"""Jumbo frames keep the router's CPU time low at 100 Mbit/s."""
QUEUE_S = 0.1
"""A slow link drops packets that would wait longer than this."""
SYN, ACK = 0x02, 0x10


class Router:
    """Forwards packets. `devices` has a descriptor for each host name, `addresses` its IP."""

    def __init__(self, devices, addresses, seed):
        self._devices = devices
        self._hosts = {socket.inet_aton(address): host for host, address in addresses.items()}
        self._rng = random.Random(seed)
        self._table = FaultTable()
        self._faults = {}
        self._generations = {}
        """For each TCP connection, the generation of the fault table at its SYN."""
        self._free_at = defaultdict(float)
        self._last_arrival = defaultdict(float)
        self._in_transit = []
        self._numbers = itertools.count()

    def run(self, control):
        """Forward until the control pipe closes. It carries (id, rule fields), or (id, None)."""
        while True:
            ready, _, _ = select.select([control, *self._devices.values()], [], [], self._deliver())
            for source in ready:
                if source is not control:
                    self._route(os.read(source, MTU))
                    continue
                try:
                    number, fields = control.recv()
                except EOFError:
                    return
                if fields is None:
                    self._faults.pop(number).stop()
                else:
                    self._faults[number] = self._table.add(FaultRule(**fields))
                control.send(number)

    def _deliver(self):
        """Deliver the packets that are due; return the seconds until the next one, or None."""
        while self._in_transit:
            if (wait_s := self._in_transit[0][0] - time.monotonic()) > 0:
                return wait_s
            _, _, target, packet = heapq.heappop(self._in_transit)
            os.write(self._devices[target], packet)
        return None

    def _route(self, packet):
        version, header_words = divmod(packet[0], 16)
        link = source, target = self._hosts.get(packet[12:16]), self._hosts.get(packet[16:20])
        if version != 4 or packet[9] != socket.IPPROTO_TCP or None in link:
            return
        tcp = packet[4 * header_words :][:20]
        connection = frozenset(((source, tcp[0:2]), (target, tcp[2:4])))
        if tcp[13] & (SYN | ACK) == SYN:
            self._generations[connection] = self._table.generation
        path = self._table.path(source, target, self._generations.get(connection, 0))
        drops = (rule for rule in path.rules if rule.kind == "drop")
        if path.is_cut or any(self._rng.random() < rule.rate for rule in drops):
            return
        leaves_at = now = time.monotonic()
        if path.bytes_per_second < math.inf:
            if self._free_at[link] > now + QUEUE_S:
                return
            leaves_at = max(now, self._free_at[link]) + len(packet) / path.bytes_per_second
            self._free_at[link] = leaves_at
        arrival = leaves_at + sum(delay_of(rule, self._rng) for rule in path.delays)
        self._last_arrival[link] = arrival = max(arrival, self._last_arrival[link])
        heapq.heappush(self._in_transit, (arrival, next(self._numbers), target, packet))
