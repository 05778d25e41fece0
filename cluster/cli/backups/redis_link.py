"""A connection to the Redis server that `hypercache import` copies from, and its URL.

It speaks RESP2 by itself, so that copying needs no extra, and so that it can drop an answer that is
too large while that arrives.
"""

import os
import re
import ssl
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Final, TypeAlias
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

import attrs
import trio

from cluster.cli.secret_arguments import hide_argument
from cluster.errors import ConfigError, Unauthorized, Unavailable
from cluster.net.tls.files import TlsFiles, dialling_context
from cluster.parsing.values import host_fixed_port, host_of, port_of, with_home

PORT: Final = 6379
SILENCE_S: Final = 30.0
"""How long the server may say nothing while it owes an answer."""
LINE_BYTES_MAX: Final = 64 << 10
PIECE_BYTES: Final = 256 << 10
ANSWER_BYTES_MAX: Final = 1 << 30
"""Limit of any answer, and so of a key for an ordered database."""
DEPTH_MAX: Final = 7
"""Lists within each other, as in the answer to XINFO STREAM FULL."""

_SCHEMES: Final = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
_URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+]*)://")
_FREE_TEXT: Final = re.compile(r"(username|password|client_name|ssl_\w+)=")
"""The parameters of a URL whose values may have an @."""

Command: TypeAlias = Sequence[bytes]
_DIGITS_MAX: Final = 20
"""Digits of the largest number with 64 bits."""


@attrs.frozen
class SourceRefusal:
    """An error that the server has answered."""

    text: str


TOO_LARGE: Final = SourceRefusal("its value is larger than the nodes accept (--value-max)")


@attrs.frozen
class RedisUrl:
    """What a URL says; `database` is None for all."""

    address: str
    database: int | None
    user: str
    password: str = attrs.field(repr=False)
    tls: TlsFiles | None
    query: Mapping[str, str] = attrs.field(repr=False)


def is_url(text: str) -> bool:
    """Whether a text names a server, not a file."""
    return _URL.match(text) is not None


def parse_url(text: str) -> RedisUrl:
    """Read a URL as redis-cli and redis-py do. Messages do not show it: it may have a password.

    Raises:
        ConfigError: it is no URL of Redis.
    """
    hide_argument(text)
    scheme = text.partition(":")[0].lower()
    if scheme not in _SCHEMES:
        raise ConfigError(f"import: reads files, redis:// and rediss://, but not {scheme}://")
    try:
        url = urlsplit(text)
        _check_quoting(url)
        query = dict(parse_qsl(url.query))
        host = url.hostname or ""
        host = f"[{host}]" if ":" in host else host
        port = PORT if url.port is None else url.port
        address = host_fixed_port(f"{host}:{port}")
        number = query.get("db") or url.path.strip("/")
        database = int(number) if number else None
    except ValueError:
        raise ConfigError(
            "import: write the URL as redis://HOST[:PORT][/DATABASE]; USER:PASSWORD and an @ may "
            "precede HOST; in a password, write / ? # [ ] as %2F %3F %23 %5B %5D"
        ) from None
    user, password = unquote(url.username or ""), unquote(url.password or "")
    password = password or query.get("password") or os.environ.get("REDISCLI_AUTH", "")
    if user and not password and url.password is None:  # redis://PASSWORD@host
        user, password = "", user
    names = ("ssl_certfile", "ssl_keyfile", "ssl_ca_certs")
    tls = TlsFiles(*(with_home(query.get(name, "")) for name in names))
    uses_tls = _SCHEMES[scheme]
    if tls.paths and not uses_tls:
        raise ConfigError("import: certificates need TLS: begin the URL with rediss://")
    user = user or query.get("username", "")
    return RedisUrl(address, database, user, password, tls if uses_tls else None, query)


def _check_quoting(url: SplitResult) -> None:
    """Refuse a URL in which / ? or # has cut a password short.

    The first part of the password would else be dialled as host or port, and be shown in errors.
    """
    parameters = url.query.split("&")
    others = [each for each in parameters if not _FREE_TEXT.match(each)]
    is_host_hidden = any("@" in part for part in (url.path, url.fragment, *others))
    ends_in_password = parameters[-1].startswith(("password=", "ssl_password="))
    if is_host_hidden or (url.fragment and ends_in_password):
        raise ConfigError(
            "import: the password in the URL seems to have a # ? or /, which has to be "
            "percent-encoded: write # as %23, ? as %3F and / as %2F"
        )


def tls_context(files: TlsFiles, query: Mapping[str, str]) -> ssl.SSLContext:
    """Return the context that redis-py makes of a URL's parameters; raises `ConfigError`."""
    password = query.get("ssl_password")
    context = dialling_context(TlsFiles(ca=files.ca) if password else files, "ssl_ca_certs")
    needs = query.get("ssl_cert_reqs", "required").upper().removeprefix("CERT_")  # as Celery's
    if needs not in {"NONE", "OPTIONAL", "REQUIRED"}:
        raise ConfigError("import: ssl_cert_reqs must be none, optional or required")
    is_off = query.get("ssl_check_hostname", "").upper() in {"0", "F", "FALSE", "N", "NO"}
    context.check_hostname = needs != "NONE" and not is_off
    context.verify_mode = ssl.VerifyMode[f"CERT_{needs}"]
    try:
        if password and files.cert:
            context.load_cert_chain(files.cert, files.key or None, password)
        if query.keys() & {"ssl_ca_path", "ssl_ca_data"}:
            context.load_verify_locations(None, query.get("ssl_ca_path"), query.get("ssl_ca_data"))
        if "ssl_ciphers" in query:
            context.set_ciphers(query["ssl_ciphers"])
        if "ssl_min_version" in query:
            context.minimum_version = ssl.TLSVersion(int(query["ssl_min_version"]))
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(f"import: an ssl_ parameter of the URL cannot be used: {error}") from None
    return context


class RedisSource:
    """Sends commands and reads their answers. All methods may raise `Unavailable`."""

    def __init__(self, stream: trio.abc.Stream, address: str) -> None:
        self._stream: Final = stream
        self._address: Final = address
        self._data, self._at = b"", 0
        self._room = 0
        """Bytes that the current answer may still have."""

    async def ask(self, commands: Sequence[Command]) -> list[Any]:
        """Return the answers to some commands."""
        await self.send(commands)
        return [await self.answer() for _ in commands]

    async def send(self, commands: Iterable[Command]) -> None:
        """Send commands; the caller reads an answer for each."""
        data = bytearray()
        for words in commands:
            data += b"*%d\r\n" % len(words)
            for word in words:
                data += b"$%d\r\n%b\r\n" % (len(word), word)
        if data:
            with _failures(self._address):
                await self._stream.send_all(data)

    async def answer(self, bytes_max: int = ANSWER_BYTES_MAX) -> Any:
        """Return the next answer: bytes, an int, None, a list, `SourceRefusal` or `TOO_LARGE`."""
        self._room = bytes_max
        found = await self._item(0)
        return found if self._room >= 0 else TOO_LARGE

    async def _item(self, depth: int) -> Any:
        """Read one value of RESP, which lies within `depth` arrays."""
        while (end := self._data.find(b"\r\n", self._at)) < 0:
            if len(self._data) - self._at > LINE_BYTES_MAX:
                raise self._no_redis()
            self._data = self._data[self._at :] + await self._receive()
            self._at = 0
        kind, text = self._data[self._at : self._at + 1], self._data[self._at + 1 : end]
        self._at = end + 2
        if kind == b"+":
            return text
        if kind == b"-":
            return SourceRefusal(f"Redis answers {text.decode(errors='replace'):.200}")
        is_number = text.removeprefix(b"-")[:_DIGITS_MAX].isdigit()
        if kind not in b":$*" or not is_number or depth > DEPTH_MAX:
            raise self._no_redis()
        number = int(text[: len(b"-") + _DIGITS_MAX])
        if kind == b":":
            return number
        if number < 0:
            return None
        return await (self._text(number) if kind == b"$" else self._list(number, depth))

    async def _list(self, count: int, depth: int) -> list[Any]:
        items = []
        for _ in range(count):
            self._room -= 1
            item = await self._item(depth + 1)
            if self._room >= 0:
                items.append(item)
        return items

    async def _text(self, size: int) -> bytes:
        """Read a bulk string; its bytes are discarded if the answer has become too large."""
        self._room -= size
        pieces = []
        left = size + len(b"\r\n")
        while True:
            piece = self._data[self._at : self._at + left]
            self._at += len(piece)
            left -= len(piece)
            if self._room >= 0:
                pieces.append(piece)
            if not left:
                return b"".join(pieces)[:size]
            self._data = await self._receive()
            self._at = 0

    async def _receive(self) -> bytes:
        with _failures(self._address):
            data = await self._stream.receive_some(PIECE_BYTES)
            if not data:
                raise trio.BrokenResourceError("it has closed the connection")
        return bytes(data)

    def _no_redis(self) -> Unavailable:
        return Unavailable(f"the server at {self._address} does not look like a Redis server")


@contextmanager
def _failures(address: str) -> Iterator[None]:
    """Limit the time of a step, and raise its failure as `Unavailable`."""
    try:
        with trio.fail_after(SILENCE_S):
            yield
    except trio.TooSlowError:
        raise Unavailable(f"Redis at {address} has not responded for {SILENCE_S:.0f} s") from None
    except (OSError, trio.BrokenResourceError) as error:
        cause: BaseException = error.__cause__ or error
        while isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        hint = ""
        if isinstance(cause, ssl.SSLCertVerificationError):
            hint = "; specify its CA with ?ssl_ca_certs=FILE in the URL"
            if "mismatch" in str(cause):
                hint = "; use the name in its certificate, or ssl_check_hostname=false in the URL"
        elif isinstance(cause, ConnectionResetError):
            hint = "; if it speaks TLS, use rediss://"
        raise Unavailable(f"Redis at {address}: {cause}{hint}") from error


@asynccontextmanager
async def linked(url: RedisUrl) -> AsyncIterator[RedisSource]:
    """Connect to a server and authenticate.

    Raises:
        Unavailable: it cannot be reached.
        Unauthorized: it wants another password.
    """
    context = None if url.tls is None else tls_context(url.tls, url.query)
    host = host_of(url.address)
    with _failures(url.address):
        stream: trio.abc.Stream = await trio.open_tcp_stream(host, port_of(url.address))
    if context is not None:
        stream = trio.SSLStream(stream, context, server_hostname=host, https_compatible=True)
    try:
        link = RedisSource(stream, url.address)
        if url.password or url.user:
            words = ["AUTH", url.user, url.password] if url.user else ["AUTH", url.password]
            (answer,) = await link.ask([[os.fsencode(word) for word in words]])
            if isinstance(answer, SourceRefusal):
                why = answer.text.replace(url.password, "***") if url.password else answer.text
                raise Unauthorized(f"{url.address} rejected the user name and password: {why}")
        yield link
    finally:
        await trio.aclose_forcefully(stream)
