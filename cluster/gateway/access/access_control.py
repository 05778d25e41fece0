"""Authenticates principals, checks their permissions, and writes the audit log.

All ports share one `AccessControl`. The websocket port calls it for each handshake, the HTTP port
for each request, and the Redis port when a client connects or authenticates. Each gets a
`Principal`, whose identity always reflects the current rules, and checks every request against it.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any, Final

import attrs
import trio
from loguru import logger

from cluster.client.machine.trace_context import ASKED_IN
from cluster.core.identity.attempts import FailedAttempts, place_of
from cluster.core.identity.identity import (
    UNRESTRICTED,
    DeniedError,
    ExpiredError,
    ForbiddenError,
    Identity,
    Scope,
)
from cluster.core.identity.identity_resolver import (
    ANONYMOUS,
    NOT_KNOWN,
    Claim,
    IdentityResolver,
    Shown,
)
from cluster.core.identity.proofs import SESSION_SECRET_BYTES, Transcript, seal_of, session_covered
from cluster.core.messages.operations import FailureDetail
from cluster.core.scheduling.usage import Usages
from cluster.core.telemetry.busiest_clients import BusiestClients
from cluster.core.telemetry.large_writes import LargeWrites
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.core.telemetry.metrics import Registry
from cluster.core.telemetry.plugin_failures import PluginFailures, PluginKind
from cluster.core.telemetry.spans import TRACE_ID_BYTES
from cluster.errors import ConfigError, Forbidden, Overloaded, Unauthorized, Unavailable
from cluster.gateway.access.identity_file import Identities
from cluster.gateway.access.permissions import TOPICS, Keys, Permission
from cluster.gateway.access.token_verifier import (
    VERIFIED_AT_ONCE_MAX,
    VERIFIED_MS,
    Questions,
    VerifierFailed,
    whose_token,
)
from cluster.gateway.arguments import Arguments
from cluster.gateway.scheduling.buffer_limit import KeptBytes
from cluster.gateway.scheduling.turns import ClientTurns
from cluster.net.handshake import Ask, Seal
from cluster.services.node_clock import NodeClock
from cluster.wire.credentials import NodeCredential, check_token, transcript_of
from cluster.wire.handshake import NONCE_BYTES, ROLE_PEER, Challenge, Hello, Proof, Reject, Welcome

REFUSALS_TOTAL: Final = "hypercache_dist_identity_refusals_total"

_TOLD_APART_CHARS: Final = 20
"""Refusals are throttled separately if this many leading characters of their reasons differ, so
that failed token attempts are not hidden among requests without a token.
"""

AUDIT_MODULE: Final = "cluster.gateway.access_control"
"""The `module` field of audit lines. Operators filter by it, as documented in docs/security.md."""

UNKNOWN_TOPIC: Final = "an unknown topic"
"""Replaces unknown topic names in the audit log, which must never contain client-supplied text."""

OLD_CLIENT: Final = (
    "authentication required, but this client's release does not support it: upgrade the client, "
    "and give it a token"
)

_UNTOLD: Final = (
    "; if the token is from an identity provider, use TLS, or within one machine write 'Bearer "
    "TOKEN'"
)


class Principal:
    """The principal behind one connection or HTTP request.

    Attributes:
        claim: the credentials that it presented.
        remote: its address, `host:port`.
        session_secret: proves that it may resume its session; empty if it has none.
    """

    def __init__(
        self,
        authority: IdentityResolver,
        claim: Claim,
        remote: str,
        wall_ms: Callable[[], int],
    ) -> None:
        self.claim: Final = claim
        self.remote: Final = remote
        self.session_secret = b""
        self._authority: Final = authority
        self._wall_ms: Final = wall_ms
        self._identity: Identity = UNRESTRICTED
        self._version = -1
        """The version of the rules that `_identity` was resolved with, or -1 to force a lookup."""
        self._until_ms = 0
        """The wall clock time at which `_identity` expires, or 0 if only rule changes affect it."""

    @property
    def identity(self) -> Identity:
        """The principal's identity under the current rules.

        Raises:
            Unauthorized: its credentials are no longer valid.
        """
        if self._version != self._authority.version or (
            self._until_ms and self._wall_ms() >= self._until_ms
        ):
            self._version = -1
            try:
                found = self._authority.identify(self.claim, self._wall_ms())
            except DeniedError as error:
                raise Unauthorized(str(error)) from error
            self._identity, self._until_ms = found
            self._version = self._authority.version
        return self._identity

    @property
    def name(self) -> str:
        """The identity's name, or "" if the principal is anonymous or no longer authenticated."""
        try:
            return "" if self.claim == ANONYMOUS else self.identity.name
        except Unauthorized:
            return ""

    @property
    def shown_as(self) -> str:
        """The identity's name, or else the remote address without the port."""
        return self.name or place_of(self.remote)

    @property
    def traced_as(self) -> str:
        """The remote address, prefixed with the identity's name if there is one."""
        return f"{name}@{self.remote}" if (name := self.name) else self.remote

    @property
    def tenant(self) -> str:
        """The name that this principal's buffered bytes are charged to; see `buffer_limit`.

        On a node with identities, all anonymous clients are one tenant. A principal whose
        credentials are no longer valid is charged to its last identity.
        """
        if self.claim == ANONYMOUS:
            return self.counts_as if self._authority.is_open else "anonymous"
        return f"identity {self.name or self._identity.name}"

    @property
    def counts_as(self) -> str:
        """The name that quotas are charged to: the identity, or the address if anonymous."""
        identity = self.identity
        return place_of(self.remote) if self.claim == ANONYMOUS else f"identity {identity.name}"

    def check(self, scopes: Collection[Scope], keys: Iterable[bytes] = ()) -> None:
        """Check that an operation is allowed.

        Raises:
            Unauthorized: its credentials are no longer valid.
            Forbidden: it lacks the permission.
        """
        try:
            self.identity.check(scopes, keys)
        except ForbiddenError as error:
            raise Forbidden(str(error)) from None

    def may(self, scopes: Collection[Scope], keys: Iterable[bytes] = ()) -> bool:
        """Whether an operation is allowed now."""
        try:
            self.check(scopes, keys)
        except Unauthorized, Forbidden:
            return False
        return True


class AccessControl:
    """Access control for one node, and the client accounting that all its ports share.

    Attributes:
        authority: resolves identities.
        usages: the connections and requests of each identity, across all ports.
        large_writes: the recent large values that clients wrote.
        kept: the memory budget for client buffers.
        busiest_clients: the recent requests of each client, across all ports.
        turns: schedules the requests of all connections.

    Args:
        node_id: the node's name in the audit log.
        identities: the identities that the node knows.
        environment: provides clocks and random numbers.
        registry: receives the refusal metrics.
        threads: whether verifiers may run in threads. This must be false under virtual time.
        kept: the client buffer budget. The default suits a node with plenty of memory.
        plugin_failures: records the token verifier's errors.
    """

    def __init__(
        self,
        node_id: str,
        identities: Identities,
        environment: NodeClock,
        registry: Registry,
        *,
        threads: bool,
        kept: KeptBytes | None = None,
        plugin_failures: PluginFailures | None = None,
    ) -> None:
        self.authority: Final = identities.authority
        self.usages: Final = Usages()
        self.kept: Final = kept or KeptBytes(0)
        self.busiest_clients: Final = BusiestClients()
        self.large_writes: Final = LargeWrites()
        registry.gauge(
            "hypercache_dist_large_write_bytes_per_second",
            "Rate at which clients wrote values of 64 KiB or more in the last 10 s.",
        ).labels().follow(lambda: self.large_writes.bytes_per_s(environment.now()))
        self.turns: Final = ClientTurns(node_id, environment, registry, self.busiest_clients)
        self._identities: Final = identities
        self._environment: Final = environment
        self._limiter: Final = trio.CapacityLimiter(VERIFIED_AT_ONCE_MAX) if threads else None
        self._plugin_failures: Final = plugin_failures or PluginFailures()
        self._attempts: Final = FailedAttempts()
        self._log: Final = logger.bind(node=node_id).patch(
            lambda line: line.update({"name": AUDIT_MODULE})
        )
        self._lines: Final = LogThrottle()
        self._refusals: Final = registry.counter(
            REFUSALS_TOTAL, "Requests and connections refused by access control.", ("reason",)
        )
        for reason in ("unknown", "forbidden", "too_many"):
            self._refusals.labels(reason)
        self._questions: Final = Questions(self._refusals.labels("too_many"))

    def node_credential(self) -> NodeCredential | None:
        """Return the credential that this node presents to peers, or None if it has none."""
        authority = self.authority
        if authority.is_open:
            return None
        new_nonce = partial(self._environment.entropy, NONCE_BYTES)
        return NodeCredential(new_nonce, authority.keys, authority.admits_old_peers)

    # ------------------------------------------------------------------ authentication

    async def admit(
        self, names: tuple[str, ...], remote: str, hello: Hello, ask: Ask
    ) -> tuple[Principal, Seal] | Reject:
        """Authenticate the client or node that has dialled.

        Args:
            names: the names in its certificate.
            remote: its address.
            hello: its handshake message.
            ask: sends it a challenge, and returns its proof.

        Returns:
            The principal and the seal for its `Welcome`, or the refusal.
        """
        if self.authority.is_open:
            return self._principal(ANONYMOUS, remote), _unsealed
        proof = Proof()
        wants_token = self._identities.verifier is not None
        try:
            if not hello.nonce:
                return self._principal(self._claim_without_proof(hello, names), remote), _unsealed
            challenge = Challenge(self._environment.entropy(NONCE_BYTES), wants_token)
            proof = await ask(challenge)
            transcript = transcript_of(hello, challenge)
            claim = await self._claim(hello, proof, transcript, names, remote)
            principal = self._principal(claim, remote)
            if claim.kind is Shown.TOKEN and len(proof.session) == SESSION_SECRET_BYTES:
                principal.session_secret = session_covered(proof.session, claim.digest, transcript)
        except Unavailable as error:
            return Reject(str(error))
        except (DeniedError, Unauthorized, Overloaded) as error:
            text = str(error)
            has_tried = bool(proof.answer)
            if wants_token and proof.hint and not proof.token:
                text += _UNTOLD
            refusal = self._refused(error, text, remote, has_tried=has_tried)
            return Reject(str(refusal), is_unknown=True)
        return principal, partial(_sealed, claim.digest, transcript)

    async def principal_of(self, token: str, names: tuple[str, ...], remote: str) -> Principal:
        """Authenticate an HTTP request or a Redis client.

        Args:
            token: the client's token, or "" if it has none.
            names: the names in the client's certificate.
            remote: the client's address.

        Raises:
            Unauthorized: the credentials are invalid or missing.
            Overloaded: too many attempts from this address have failed.
            Unavailable: the token verifier does not answer.
        """
        try:
            if token and not self.authority.is_open:
                claim = await self._claim_of_token(token, remote)
            else:
                claim = _claim_of_names(names)
            return self._principal(claim, remote)
        except (DeniedError, Unauthorized) as error:
            raise self._refused(error, str(error), remote, has_tried=bool(token)) from None

    def _principal(self, claim: Claim, remote: str) -> Principal:
        """Create a principal. Raises `Unauthorized` if its claim is not valid."""
        principal = Principal(self.authority, claim, remote, self._environment.wall_ms)
        principal.identity  # noqa: B018 - raises if the claim is not valid
        return principal

    def _claim_without_proof(self, hello: Hello, names: tuple[str, ...]) -> Claim:
        """Return the claim of a dialler that sent no nonce, such as a node without a secret."""
        rules = self.authority.rules
        assert rules is not None, "asked only where there are identities"
        if hello.role == ROLE_PEER:
            return Claim(Shown.MEMBERSHIP)
        if rules.anonymous is None and not names:
            raise DeniedError(OLD_CLIENT)
        return _claim_of_names(names)

    async def _claim(
        self, hello: Hello, proof: Proof, talk: Transcript, names: tuple[str, ...], remote: str
    ) -> Claim:
        if hello.role == ROLE_PEER:
            return self.authority.secret_claim(proof.answer, talk)
        if not proof.hint:
            return _claim_of_names(names)
        if proof.token:
            return await self._claim_of_token(proof.token, remote)
        return self.authority.covered_claim(proof.hint, proof.answer, talk)

    async def _claim_of_token(self, token: str, remote: str) -> Claim:
        """Return the claim for a client's token. Only unknown tokens go to the verifier.

        Raises:
            DeniedError: the token is malformed. Such tokens never reach the verifier, which might
                embed them in a request of its own.
            Overloaded: the verifier was not asked, because too many attempts from this address have
                failed.
            Unavailable: the verifier failed, or too many tokens are waiting for it.
        """
        authority = self.authority
        now = self._environment.now()
        claim = authority.token_claim(token)
        verifier = self._identities.verifier
        if verifier is None or authority.knows(claim, self._environment.wall_ms()):
            return claim
        try:
            check_token(token)
        except ConfigError:
            raise DeniedError(NOT_KNOWN) from None
        if (pause_s := self._attempts.pause_s(remote, now)) and not authority.is_verified(claim):
            raise _too_many(pause_s)
        with self._questions.asking(place_of(remote)):
            try:
                found = await whose_token(verifier, token, self._limiter)
            except VerifierFailed as failure:  # log it, since the client may have left
                self._log_refusal("unknown", "log in", remote, failure.for_log)
                self._plugin_failures.record(PluginKind.VERIFIER, failure.for_log, now)
                raise Unavailable(str(failure)) from None
        if found is None:
            authority.forget_verified(claim)
        else:
            identity, until_ms = found
            authority.remember_verified(
                claim, identity, until_ms or self._environment.wall_ms() + VERIFIED_MS
            )
        return claim

    def _refused(
        self, error: Exception, text: str, remote: str, *, has_tried: bool
    ) -> Unauthorized | Overloaded:
        """Count and log a refusal, and return the error for the client."""
        now = self._environment.now()
        pause_s = self._attempts.pause_s(remote, now)
        if has_tried:
            self._attempts.add(remote, now)
        # An expired token is not a guess, and its owner needs to hear the reason.
        is_throttled = pause_s and has_tried and not isinstance(error.__cause__, ExpiredError)
        self._refusals.labels("too_many" if is_throttled else "unknown").add()
        self._log_refusal("unknown", "log in", remote, text)
        return _too_many(pause_s) if is_throttled else Unauthorized(text)

    # ------------------------------------------------------------------ authorisation

    def check(
        self, principal: Principal, what: str, permission: Permission, keys: Iterable[bytes] = ()
    ) -> None:
        """Check that an operation is allowed, and audit it if it changes the cluster.

        Args:
            principal: the principal that requests it.
            what: the operation's name for the audit log. It must not be a key.
            permission: the permission that it requires.
            keys: the keys that it affects.

        Raises:
            Unauthorized: the credentials are no longer valid.
            Forbidden: the principal lacks the permission.
        """
        identity = principal.identity
        try:
            principal.check(permission.scopes, keys)
            if permission.keys is Keys.ALL and identity.key_prefixes:
                raise Forbidden(  # noqa: TRY301 - told below
                    f"{identity.name} may access only some keys, but this request covers all keys"
                )
        except Forbidden:
            self.forbidden(principal, what)
            raise
        if permission.changes:
            self._audit("allowed", identity.name, what, principal.remote)

    def check_topic(
        self, principal: Principal, topic: str, permission: Permission, given: Mapping[str, Any]
    ) -> None:
        """Check that a control topic with its arguments is allowed; see `check`."""
        keys = []
        if permission.keys is Keys.ONE:
            keys = [Arguments(topic, given).key()]
        what = topic if topic in TOPICS else UNKNOWN_TOPIC
        self.check(principal, what, permission, keys)

    def forbidden(self, principal: Principal, what: str) -> None:
        """Count and log an operation that was refused for lack of permission."""
        self._refusals.labels("forbidden").add()
        self._log_refusal(principal.identity.name, what, principal.remote)

    def _log_refusal(self, who: str, what: str, remote: str, why: str = "") -> None:
        """Log a refusal. Repeats are only counted."""
        about = f"{who} {what} {place_of(remote)} {why:.{_TOLD_APART_CHARS}}"
        more = self._lines.suffix(about, self._environment.now())
        if more is not None:
            self._audit("refused", who, what, remote, f": {why}{more}" if why else more)

    def _audit(self, outcome: str, who: str, what: str, remote: str, why: str = "") -> None:
        level = "WARNING" if outcome == "refused" else "INFO"
        log = self._log.bind(audit=outcome, who=who, what=what, source=remote)
        if asked_in := ASKED_IN.get():
            log = log.bind(trace_id=asked_in[:TRACE_ID_BYTES].hex())
        log.log(level, "audit: {}{}", outcome, why)


def _claim_of_names(names: tuple[str, ...]) -> Claim:
    return Claim(Shown.CERTIFICATE, names=names) if names else ANONYMOUS


def _too_many(pause_s: float) -> Overloaded:
    return Overloaded(
        f"too many attempts from your address have failed: wait {pause_s:.0f} s; the token is "
        "unknown to this node, which always accepts known ones",
        pause_s,
    ).with_detail(FailureDetail.FAILED_LOGINS)


def _unsealed(welcome: Welcome) -> Welcome:
    return welcome


def _sealed(digest: bytes, transcript: Transcript, welcome: Welcome) -> Welcome:
    if not digest:
        return welcome
    return attrs.evolve(welcome, seal=seal_of(digest, transcript, welcome.node_id, welcome.boot))
