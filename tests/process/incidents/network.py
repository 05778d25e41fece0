"""TCP relays in front of the nodes' websocket ports, which can delay, throttle and reset them."""

import math
from contextlib import contextmanager, suppress
from functools import partial

import trio
import wsproto
from wsproto.events import AcceptConnection, BytesMessage, Request

from cluster.net.addresses import parse_address
from tests.process.kit.raw import CODEC

CLIENT = "client"
"""The name of every dialler that is not a node, or has not introduced itself yet."""
_CLOSED = (trio.BrokenResourceError, trio.ClosedResourceError)


class Network:
    """Relays all connections to the nodes. The order of bytes is kept, as by TCP."""

    def __init__(self, nursery):
        self._nursery = nursery
        self._delay_s = _no_delay
        self._healed = trio.Event()
        self.bytes_per_s = {}
        """By node: the bandwidth of each connection towards it."""
        self._connections = {}

    def reset(self, node):
        """Close all connections to a node, as a proxy does when it restarts."""
        for connection in self._connections.pop(node, ()):
            connection.cancel()

    async def relay(self, node, address):
        """Relay to a node's bound address, and return the address that it must advertise."""
        serve = partial(self._serve, node, address)
        (listener,) = await self._nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        return f"127.0.0.1:{listener.socket.getsockname()[1]}"

    @contextmanager
    def delaying(self, delay_s):
        """Delay each segment by `delay_s(source, target)`. Infinity holds it until the end."""
        self._delay_s = delay_s
        try:
            yield
        finally:
            self._delay_s = _no_delay
            self._healed.set()
            self._healed = trio.Event()

    async def _serve(self, node, address, outer):
        try:
            inner = await trio.open_tcp_stream(*parse_address(address))
        except OSError:  # the node is down, so the dialler's connection closes
            return
        dialler = _Dialler()

        def towards_node(data):
            dialler.overhear(data)
            now = trio.current_time()
            dialler.sent_at = max(now, dialler.sent_at) + len(data) / self.bytes_per_s.get(
                node, math.inf
            )
            return dialler.sent_at - now + self._delay_s(dialler.name, node)

        def towards_dialler(_):
            return self._delay_s(node, dialler.name)

        async with inner, trio.open_nursery() as nursery:
            self._connections.setdefault(node, []).append(nursery.cancel_scope)
            for source, target, delay_of in (
                (outer, inner, towards_node),
                (inner, outer, towards_dialler),
            ):
                into, out_of = trio.open_memory_channel(math.inf)
                nursery.start_soon(self._read, source, into, delay_of)
                nursery.start_soon(self._write, out_of, target, nursery.cancel_scope)

    async def _read(self, source, into, delay_of):
        def enqueue(data):
            into.send_nowait((trio.current_time() + delay_of(data), self._healed, data))

        with into:
            with suppress(*_CLOSED):
                async for data in source:
                    enqueue(data)
            enqueue(b"")  # the end of the stream is delayed, too

    async def _write(self, out_of, target, connection):
        with suppress(*_CLOSED):
            async for due, healed, data in out_of:
                await (healed.wait() if due == math.inf else trio.sleep_until(due))
                await target.send_all(data)
        connection.cancel()


def _no_delay(_source, _target):
    return 0.0


class _Dialler:
    """Learns who dialled from the `Hello` at the start of a connection."""

    def __init__(self):
        self.name = CLIENT
        self.sent_at = 0.0
        self._parser = wsproto.WSConnection(wsproto.ConnectionType.SERVER)

    def overhear(self, data):
        if self._parser is None or not data:
            return
        self._parser.receive_data(data)
        for event in self._parser.events():
            if isinstance(event, Request):
                self._parser.send(AcceptConnection())
            elif isinstance(event, BytesMessage):
                self.name = CODEC.decode(bytes(event.data), 0.0).messages[0].id or CLIENT
                self._parser = None
                return
