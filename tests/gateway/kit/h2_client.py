"""A client that speaks HTTP/2 without negotiating it, like `curl --http2-prior-knowledge`."""

from contextlib import asynccontextmanager

import trio
from h2.connection import H2Connection
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    InformationalResponseReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
)

PATIENCE_S = 30


class H2Client:
    """A connection, whose requests may run at the same time; `answers` holds each answer by
    stream id.
    """

    def __init__(self, stream):
        self.stream = stream
        self.h2 = H2Connection()
        self.answers = {}
        self.informed = []
        self.over = set()
        self.resets = {}
        self.dismissed = False

    async def begin(self, method, path, headers=(), *, last=True):
        number = self.h2.get_next_available_stream_id()
        head = [(":method", method), (":path", path), (":scheme", "http"), (":authority", "x")]
        self.h2.send_headers(number, [*head, *headers], end_stream=last)
        await self.flush()
        return number

    async def request(self, method, path, headers=(), body=b""):
        """Send the whole request before reading the answer, as many clients do."""
        number = await self.begin(method, path, headers, last=not body)
        while body and number not in self.over:
            room = self.h2.local_flow_control_window(number)
            if room <= 0:
                await self.hear()
                continue
            piece, body = body[: min(room, 16_384)], body[min(room, 16_384) :]
            self.h2.send_data(number, piece, end_stream=not body)
            await self.flush()
        return await self.answer(number)

    async def answer(self, number):
        with trio.fail_after(PATIENCE_S):
            while number not in self.over:
                await self.hear()
        status, body = self.answers[number]
        return status, bytes(body)

    async def flush(self):
        await self.stream.send_all(self.h2.data_to_send())

    async def hear(self):
        data = await self.stream.receive_some()
        if not data:
            raise trio.EndOfChannel
        for event in self.h2.receive_data(data):
            match event:
                case InformationalResponseReceived():
                    self.informed.append(dict(event.headers)[b":status"])
                case ResponseReceived():
                    status = int(dict(event.headers)[b":status"])
                    self.answers[event.stream_id] = (status, bytearray())
                case DataReceived():
                    self.answers[event.stream_id][1].extend(event.data)
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case StreamEnded():
                    self.over.add(event.stream_id)
                case StreamReset():
                    self.resets[event.stream_id] = event.error_code
                    self.over.add(event.stream_id)
                case ConnectionTerminated():
                    self.dismissed = True
        if not self.dismissed:
            await self.flush()


@asynccontextmanager
async def h2_client(address):
    host, _, port = address.rpartition(":")
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        client = H2Client(stream)
        client.h2.initiate_connection()
        await client.flush()
        yield client
