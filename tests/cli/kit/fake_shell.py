"""Replaces the cluster in tests of commands: a dict is the cache, and functions are the nodes."""

import io
from contextlib import asynccontextmanager

import attrs
import trio

from cluster.cli.main import parse_line, run_command
from cluster.cli.shell import Shell, client_options
from cluster.cli.terminal.output import Printer
from cluster.client import Entry, Stamp
from cluster.client.control.link import OtherNode
from cluster.client.values import OMITTED
from cluster.core.types import Level
from cluster.errors import ConnectionLost, InvalidValue, Timeout, Unavailable, WrongValue

STAMP = Stamp(bytes(range(16)))
NOW_S = 1000.0
FOREIGN = object()
"""A value that another program has stored with its own serializer."""


@attrs.define
class FakeCache:
    """A cache in a dict: from the bytes of a key to the value and its expiry. All calls raise
    `fails`.
    """

    data: dict = attrs.field(factory=dict)
    fails: Exception | None = None
    opened: list = attrs.field(factory=list)
    serializer: object = None

    @asynccontextmanager
    async def connect(self, *targets, serializer=None, **options):
        self.opened.append((targets, options["consistency"], options["timeout"]))
        self.serializer = serializer
        await trio.lowlevel.checkpoint()
        if self.fails is not None:
            raise self.fails
        yield self

    async def control(self, topic):
        await trio.lowlevel.checkpoint()
        return {"databases": {"databases": []}}[topic]

    async def get_entry(self, key):
        await trio.lowlevel.checkpoint()
        if key not in self.data:
            return None
        value, expires_at = self.data[key]
        if value is FOREIGN and self.serializer is None:
            raise InvalidValue("the value was stored with a serializer")
        return Entry(value, STAMP, expires_at, Level.QUORUM, 3, 2, 7)

    async def exists(self, key):
        await trio.lowlevel.checkpoint()
        return key in self.data

    async def get_many(self, keys):
        await trio.lowlevel.checkpoint()
        return {key: self.data[key][0] for key in keys if key in self.data}

    async def set(self, key, value, ttl=None):
        await self.set_many({key: value}, ttl)
        return STAMP

    async def set_many(self, items, ttl=None):
        await trio.lowlevel.checkpoint()
        expires_at = None if ttl is None else NOW_S + ttl
        self.data |= {key: (value, expires_at) for key, value in items.items()}

    async def delete(self, key, *, expected=None):
        if expected is not None and (key not in self.data or expected != STAMP):
            return None
        await self.delete_many([key])
        return STAMP

    async def delete_many(self, keys):
        await trio.lowlevel.checkpoint()
        for key in keys:
            self.data.pop(key, None)

    async def add(self, key, value, ttl=None):
        return None if key in self.data else await self.set(key, value, ttl)

    async def replace(self, key, value, ttl=OMITTED, *, expected=None, expected_value=None):
        if key not in self.data or expected not in (None, STAMP):
            return None
        if expected_value not in (None, self.data[key][0]):
            return None
        if ttl is OMITTED:
            self.data[key] = value, self.data[key][1]
            return STAMP
        return await self.set(key, value, ttl)

    async def incr(self, key, amount, ttl=None):
        held, _ = self.data.get(key, (0, None))
        if not isinstance(held, int):
            raise WrongValue(f"key {key!r} holds no integer")
        if key in self.data:
            self.data[key] = (held + amount, self.data[key][1])
        else:
            await self.set(key, held + amount, ttl)
        return held + amount

    async def touch(self, key, ttl):
        await trio.lowlevel.checkpoint()
        value, expires_at = self.data.get(key, (None, None))
        if expires_at is not None:
            self.data[key] = (value, max(expires_at, NOW_S + ttl))
        return key in self.data

    async def expire(self, key, ttl):
        await trio.lowlevel.checkpoint()
        if key in self.data:
            self.data[key] = (self.data[key][0], None if ttl is None else NOW_S + ttl)
        return key in self.data


@attrs.define
class Ran:
    code: int
    out: bytes
    err: str


@attrs.define
class World:
    """Runs commands with a fake cache and fake nodes.

    `nodes` maps an address and a topic to the answer, or to a function that returns it.
    """

    cache: FakeCache = attrs.field(factory=FakeCache)
    nodes: dict = attrs.field(factory=dict)
    stdin: bytes = b""
    environment: dict = attrs.field(factory=dict)
    services: dict = attrs.field(factory=dict)
    """Addresses that lead to several nodes in turn, each with an iterator of node ids."""
    delays: dict = attrs.field(factory=dict)
    """Seconds after which an address answers."""

    async def ask(self, address, topic, arguments, timeout_s, *, node_id=""):
        assert timeout_s > 0
        await trio.lowlevel.checkpoint()
        delay_s = self.delays.get(address, 0)
        await trio.sleep(min(delay_s, timeout_s))
        if delay_s > timeout_s:
            raise Timeout(f"{address} did not answer within {timeout_s:g} s")
        if address in self.services:
            found = next(self.services[address])
            if node_id not in ("", found):
                raise OtherNode(f"{address} leads to {found}")
            address = f"{found}:1"
        if address not in self.nodes:
            raise Unavailable(
                f"cannot connect to {address}: connection refused"
            ) from ConnectionLost("refused")
        body = self.nodes[address][topic]
        if isinstance(body, Exception):
            raise body
        return body(**arguments) if callable(body) else body

    async def run(self, *arguments, for_people=False):
        parsed = parse_line(list(arguments))
        options = client_options(vars(parsed), self.environment)
        out, err = io.BytesIO(), io.StringIO()
        shell = Shell(
            options=options,
            output=Printer(out, err, options.as_json, for_people),
            connect=self.cache.connect,
            ask_node=self.ask,
            open_input=lambda: io.BytesIO(self.stdin),
            wall_s=lambda: NOW_S,
        )
        code = await run_command(shell, parsed)
        return Ran(code, out.getvalue(), err.getvalue())
