"""The arguments of every client command: options, output, and two ways to reach a cluster.

The two ways are fields, so that a test can replace the cluster by a dict.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, BinaryIO, Final, Protocol

import attrs

from cluster.cli.terminal.output import Printer
from cluster.core.types import Level
from cluster.errors import ConfigError
from cluster.parsing.option_table import option, resolve, switch
from cluster.parsing.plugin_classes import class_with_options
from cluster.parsing.text_file import read_text
from cluster.parsing.url import PORT_DEFAULT, ClusterUrl, cluster_url
from cluster.parsing.values import choice, completed, duration_s, either, host_fixed_port, path

TARGET_DEFAULT: Final = f"127.0.0.1:{PORT_DEFAULT}"
TIMEOUT_S_MAX: Final = 3600.0
TOKEN_BYTES_MAX: Final = 1 << 16


def seconds(text: str) -> float:
    """Parse a duration above 0 as seconds; a bare number is seconds."""
    try:
        value = float(text)
    except ValueError:
        value = duration_s(text)
    if not 0 < value < float("inf"):
        raise ValueError(f"{text!r} is not a positive duration; write 60, 60s or 5m")
    return value


def _target(text: str) -> str:
    """Check an address to dial; the error for a similar text suggests the probable address."""
    if "@" in text or text.startswith(("hypercache://", "hypercaches://")):  # may have a token
        raise ValueError("takes host:port; give a URL with --url or HYPERCACHE_URL")
    try:
        return completed(host_fixed_port, PORT_DEFAULT)(text)
    except ValueError as refusal:
        scheme, found, rest = text.rpartition("://")
        if not found:
            raise
        host = rest.partition("/")[0]
        meant = host if re.search(r":\d+$", host) else f"{host}:{PORT_DEFAULT}"
        try:
            host_fixed_port(meant)
        except ValueError:
            raise refusal from None
    hint = "; use the --bind port, not the HTTP port" if "http" in scheme else ""
    raise ValueError(f"{text!r} is not an address; write host:port, as in {meant}{hint}")


def _token(text: str) -> str:
    """Check a token; the error message does not show the text."""
    text = text.removeprefix("\ufeff")  # `$(cat FILE)` keeps a byte order mark
    bare = text.removeprefix("Bearer ")
    if not bare.isprintable() or " " in bare or not bare:
        raise ValueError(
            "does not contain a token: expected a string without spaces or line breaks; if it is "
            "from a file, save that as UTF-8"
        )
    return text


def _url(text: str) -> ClusterUrl:
    url = cluster_url(text)
    if url.token is not None:
        _token(url.token)
    return url


def _timeout(text: str) -> float:
    value = seconds(text)
    if value > TIMEOUT_S_MAX:
        raise ValueError(f"{text!r} is too long; the maximum is {TIMEOUT_S_MAX:.0f}s")
    return value


@attrs.frozen(kw_only=True)
class ClientOptions:
    """Options that all client commands share."""

    targets: tuple[str, ...] = option(
        "target",
        _target,
        "HOST:PORT",
        TARGET_DEFAULT,
        "address of any node in the cluster; repeatable",
        repeatable=True,
    )
    """The nodes to ask first; they name the others."""

    url: ClusterUrl | None = option(  # noqa: RUF009 - makes an attrs field, not a value
        "url",
        _url,
        "URL",
        None,
        "cluster URL: hypercache[s]://[TOKEN@]HOST[:PORT],...; prefer HYPERCACHE_URL if it "
        "contains a token",
        unset="none",
    )
    """`client_options` puts its parts into the other fields."""

    timeout_s: float = option(
        "timeout", _timeout, "DURATION", "2s", "timeout for connecting and for each operation"
    )
    """Seconds for connecting, and for each operation."""

    consistency: Level = option(  # noqa: RUF009 - makes an attrs field, not a value
        "consistency",
        choice(Level),
        "LEVEL",
        "QUORUM",
        "consistency level: ONE, QUORUM, ALL or LINEARIZABLE",
    )

    tls_ca: str | None = option(
        "tls-ca",
        either({"system": ""}, path),
        "FILE",
        None,
        "use TLS with the CA certificates in FILE, or with the system CAs if FILE is system",
        unset="no TLS",
        protects=True,
    )

    tls_cert: str | None = option(
        "tls-cert", path, "FILE", None, "client certificate, if the nodes require one"
    )

    tls_key: str | None = option(
        "tls-key",
        path,
        "FILE",
        None,
        "private key for --tls-cert",
        unset="read from --tls-cert",
    )

    token: str | None = option(
        "token",
        _token,
        "TOKEN",
        None,
        "access token, if the cluster requires one; HYPERCACHE_TOKEN is safer",
        unset="none",
        is_secret=True,
    )
    """It is never printed."""

    token_file: str | None = option(
        "token-file", path, "FILE", None, "read the token from FILE, unless one is given"
    )

    transport: str | None = option(
        "transport",
        class_with_options,
        "MODULE:CLASS",
        None,
        "custom transport class, if the nodes use one",
        unset="TCP",
        is_secret=True,
    )

    as_json: bool = switch("json", "print JSON")


def client_options(flags: Mapping[str, Any], environment: Mapping[str, str]) -> ClientOptions:
    """Return the options of a command. Flags come first, then the URL, then other variables.

    `--target` sets all of `HYPERCACHE_URL` aside, whose token is not meant for other nodes.

    Raises:
        ConfigError: one line that names the option and the place.
    """
    if "targets" in flags:
        environment = {name: text for name, text in environment.items() if name != "HYPERCACHE_URL"}
    options = resolve(ClientOptions, flags, environment)
    if options.token_file and "token" not in flags and ("token_file" in flags or not options.token):
        text = read_text("--token-file", options.token_file, TOKEN_BYTES_MAX).strip()
        try:
            flags = {**flags, "token": text} if "token_file" in flags else flags
            options = attrs.evolve(options, token=_token(text))
        except ValueError as error:
            raise ConfigError(f"--token-file: {options.token_file} {error}") from None
    if (url := options.url) is None:
        return options
    if "targets" in flags:
        raise ConfigError("--url and --target both name nodes: give one of them")
    if "url" not in flags and environment.get("HYPERCACHE_TARGET", "").strip():
        raise ConfigError("HYPERCACHE_URL and HYPERCACHE_TARGET both name nodes: unset one of them")
    from_url: dict[str, Any] = {"targets": url.nodes, "token": url.token or options.token}
    if url.is_encrypted:
        from_url["tls_ca"] = url.tls_ca or options.tls_ca or ""
    if url.tls_cert and "tls_cert" not in flags:
        from_url |= {"tls_cert": url.tls_cert, "tls_key": url.tls_key or None}
    return attrs.evolve(options, **{name: from_url[name] for name in from_url if name not in flags})


class AskNode(Protocol):
    """Asks one node one control question."""

    async def __call__(
        self,
        address: str,
        topic: str,
        arguments: Mapping[str, str | int],
        timeout_s: float,
        *,
        node_id: str = "",
    ) -> Any:
        """Return the answer of the node with this id; empty: of any node.

        Raises:
            OtherNode: the address has led to another node.
            ClusterError: the node is unreachable, did not answer in time, or refused.
        """


@attrs.frozen
class Shell:
    """The options, input, output and connections of one command."""

    options: ClientOptions
    output: Printer
    connect: Callable[..., AbstractAsyncContextManager[Any]]
    """`cluster.client.connect`, or its replacement in a test."""
    ask_node: AskNode
    open_input: Callable[[], BinaryIO]
    """Returns standard input."""
    wall_s: Callable[[], float]
    """Returns seconds since the epoch."""

    def cache(self, **more: Any) -> AbstractAsyncContextManager[Any]:
        """Return a connected client with the options of this command; `more` goes to `connect`."""
        return self.connect(
            *self.options.targets,
            consistency=self.options.consistency,
            timeout=self.options.timeout_s,
            **more,
        )

    async def ask(self, address: str, topic: str, **arguments: str | int) -> Any:
        """Ask one node a control question within the time limit of the options."""
        return await self.ask_node(address, topic, arguments, self.options.timeout_s)
