"""The state of a Redis client's connection: protocol, database, name and identity."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from cluster.config.redis_ports import PortKind
from cluster.core.identity.identity import Identity, Scope
from cluster.errors import Overloaded, Unauthorized, Unavailable
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.redis.core.commands.answers import RESP2
from cluster.redis.core.commands.cell import CommandError
from cluster.wire.credentials import unchecked_token

REFUSED: Final = "WRONGPASS invalid username-password pair or user is disabled."
DEFAULT_USER: Final = b"default"
_NAME_BYTES_SHOWN: Final = 100


class RespClient:
    """The state of one connection.

    Args:
        access_control: authenticates clients.
        number: of the connection.
        remote: address of the client.
        certificate_names: the names in the certificate that it has shown.
        take_place: called with the principal once the client has authenticated; returns why there
            is no room for its connection, or None.
        port: at which it has connected.
        subscriptions: returns to how many channels, patterns and shard channels it listens.
        is_connected: returns whether it has not closed its connection.
        kill: closes its connection.

    Attributes:
        principal: who the client is; None while it has not authenticated.
        protocol: the version that it has chosen.
        database: that it has chosen, by its number in the cluster.
        reads_own: whether the own copy of this node may answer its reads.
        name: which it has given to this connection.
        library: name and version of its library, if it has sent them.
        login_refusal: why its last password was refused. Redis's own error does not say that.
        is_leaving: whether the connection ends with the answers so far.
        connected_at: when it connected.
        entered_at: the same, or when it gave up its identity by RESET.
    """

    def __init__(
        self,
        access_control: AccessControl,
        number: int,
        remote: str,
        certificate_names: tuple[str, ...] = (),
        take_place: Callable[[Principal], str | None] = lambda _: None,
        port: PortKind = PortKind.ALL,
        *,
        subscriptions: Callable[[], tuple[int, int, int]] = lambda: (0, 0, 0),
        is_connected: Callable[[], bool] = lambda: True,
        kill: Callable[[], None] = lambda: None,
    ) -> None:
        self.port: Final = port
        self.number: Final = number
        self.remote: Final = remote
        self._access_control: Final = access_control
        self._certificate_names: Final = certificate_names
        self._take_place: Final = take_place
        self.principal: Principal | None = None
        self.protocol = RESP2
        self.database = port.databases[0]
        self.reads_own = False
        self.name = b""
        self.library: dict[bytes, bytes] = {}
        self.login_refusal = ""
        self.is_leaving = False
        self.entered_at = self.connected_at = trio.current_time()
        self.subscriptions: Final = subscriptions
        self.is_connected: Final = is_connected
        self.kill: Final = kill
        self._credentials: tuple[bytes, bytes] | None = None
        """User and password that it has authenticated with."""
        self._asking: Final = trio.Lock()
        """Held while the password is checked again: commands and messages may both need that."""

    @property
    def identity(self) -> Identity:
        """Its identity by the current rules; raises `Unauthorized` if it is no longer valid."""
        assert self.principal is not None, "commands on keys need an identity"
        return self.principal.identity

    @property
    def selected(self) -> int:
        """The number that its database has at its port."""
        return self.port.databases.index(self.database)

    def tenant(self) -> str:
        """The identity or address for which its bytes count in `KeptBytes`."""
        return self.remote if self.principal is None else self.principal.tenant

    @property
    def may_read_all(self) -> bool:
        """Whether it may read every key."""
        return self.principal is not None and self.principal.may((Scope.READ,), (b"",))

    async def enter(self, *, reads_own: bool = False) -> None:
        """Begin as new: known by its certificate, or anonymous, if that is enough."""
        if self.principal is not None:  # a stranger gets no more time by RESET
            self.entered_at = trio.current_time()
        self.protocol = RESP2
        self.database = self.port.databases[0]
        self.name = b""
        self.principal = None
        self.reads_own, self._credentials = reads_own, None
        names, access_control = self._certificate_names, self._access_control
        if names or access_control.authority.accepts_anonymous():
            with suppress(Unauthorized, Overloaded, Unavailable):
                self._admit(await access_control.principal_of("", names, self.remote))

    async def authenticate(self, user: bytes, password: bytes) -> None:
        """Identify the client by a token as its password.

        Args:
            user: `default`, or the name of the identity.
            password: the token.

        Raises:
            CommandError: the token is unknown or another identity's, or the node checks none.
            Overloaded: too many attempts have failed, or the identity has no connections left.
            Unavailable: the token verifier does not answer.
        """
        access_control = self._access_control
        is_open, token = access_control.authority.is_open, password.decode(errors="replace")
        if token and is_open:
            self.login_refusal = unchecked_token("this node")
            raise CommandError(f"WRONGPASS {self.login_refusal}")
        self.login_refusal = "the password is empty, or the user name is not that of its token"
        if not token and not is_open:
            raise CommandError(REFUSED)
        try:
            principal = await access_control.principal_of(
                token, self._certificate_names, self.remote
            )
        except Unauthorized as error:
            self.login_refusal = str(error)
            raise CommandError(REFUSED) from None
        if not is_open and user not in (DEFAULT_USER, principal.identity.name.encode()):
            raise CommandError(REFUSED)
        self._admit(principal)
        self._credentials = user, password

    @property
    def has_password(self) -> bool:
        """Whether it has authenticated by a password, see `reauthenticate`."""
        return self._credentials is not None

    async def reauthenticate(self) -> None:
        """Check the password again if the token verifier's answer about it has expired.

        Clients of Redis authenticate only when they connect.
        """
        if not self._has_expired():
            return
        async with self._asking:
            try:
                if self._credentials is not None and self._has_expired():
                    await self.authenticate(*self._credentials)
            except Unavailable:
                pass  # the next command asks again
            except CommandError, Overloaded:
                self._credentials = None  # commands are refused from now on

    def _has_expired(self) -> bool:
        """Whether the identity of its password is no longer valid, even without any scope."""
        return self.has_password and self.principal is not None and not self.principal.may(())

    def _admit(self, principal: Principal) -> None:
        if refusal := self._take_place(principal):
            raise Overloaded(refusal)
        self.principal = principal

    @property
    def user(self) -> str:
        """The name of its identity; empty while it has none."""
        return "" if self.principal is None else self.principal.name

    @property
    def shown_as(self) -> str:
        """The name of its identity, or else its host and any name that it has given itself."""
        assert self.principal is not None, "only clients that have authenticated are counted"
        return f"{self.principal.shown_as} {'' if self.user else self.short_name}".rstrip()

    @property
    def traced_as(self) -> str:
        """Its address, after its identity and any name that it has given itself."""
        who = self.principal.traced_as if self.principal else self.remote
        return f"'{self.short_name}' at {who}" if self.name else who

    @property
    def short_name(self) -> str:
        """The name from CLIENT SETNAME, cut to a length that suits reports."""
        return self.name[:_NAME_BYTES_SHOWN].decode()

    def described(self) -> bytes:
        """This connection in one line, as CLIENT INFO shows it."""
        channels, patterns, shards = self.subscriptions()
        fields = {
            "id": self.number,
            "addr": self.remote,
            "name": self.name.decode("latin-1"),
            "age": int(trio.current_time() - self.connected_at),
            "flags": "P" * bool(channels or patterns or shards) + "r" * self.reads_own or "N",
            "db": self.selected,
            "sub": channels,
            "psub": patterns,
            "ssub": shards,
            "user": self.user or DEFAULT_USER.decode(),
            "lib-name": self.library.get(b"lib-name", b"").decode("latin-1"),
            "lib-ver": self.library.get(b"lib-ver", b"").decode("latin-1"),
            "resp": self.protocol,
        }
        return " ".join(f"{key}={value}" for key, value in fields.items()).encode("latin-1")
