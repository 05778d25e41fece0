"""Calls the token verifier, a plug-in class that checks tokens that are not in the identity file.

It is created with the options in `[verifier]`, and again whenever that section changes. Its
`verify(token)` method returns None, or the identity as a mapping with the fields of a `[[token]]`
(`id`, `scopes`, `key_prefixes`, and `expires` in seconds since 1970). The method runs in a thread,
so it may block.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

import trio

from cluster.core.identity.identity import Identity
from cluster.core.identity.masking import MASK
from cluster.core.identity.rules import RulesError, VerifierRule
from cluster.core.telemetry.metrics import Counter
from cluster.errors import Unavailable
from cluster.gateway.access.identity_rules import parse_verified
from cluster.parsing.plugin_classes import make_plugin
from cluster.parsing.plugin_errors import kind_of, places_of
from cluster.plugins import TokenVerifier

VERIFY_TIMEOUT_S: Final = 3.0
"""The timeout for a verifier. A client that times out sooner also blames the verifier."""
VERIFIED_MS: Final = 5 * 60 * 1000
"""How long a verified token is accepted if the verifier gives no expiry. The verifier is then asked
again, since the token may have been revoked.
"""
VERIFIED_AT_ONCE_MAX: Final = 8
QUESTIONS_MAX: Final = 24
QUESTIONS_OF_PLACE_MAX: Final = 16
"""The maximum number of tokens waiting for a verifier, in total and per address; more are refused.
The HTTP port handles 32 management requests at once, so a hung verifier cannot block them all.
"""


class VerifierFailed(Exception):
    """A verifier raised, hung or returned an invalid result. The message is for the client.

    Attributes:
        for_log: the message with the source file and line, which clients must not see.
    """

    def __init__(self, what: str, place: str = "") -> None:
        super().__init__(f"the token verifier {what}")
        self.for_log: Final = f"{self} in {place}" if place else str(self)


class Questions:
    """Counts the tokens that are waiting for a verifier, per client address.

    Args:
        refused: counts the tokens that were refused because too many were waiting.
    """

    def __init__(self, refused: Counter) -> None:
        self._refused: Final = refused
        self._asked: Final[dict[str, int]] = {}

    @contextmanager
    def asking(self, place: str) -> Iterator[None]:
        """Count one more token from the address `place` while the verifier checks it.

        Raises:
            Unavailable: too many tokens are waiting.
        """
        asked = self._asked
        before = asked.get(place, 0)
        if before >= QUESTIONS_OF_PLACE_MAX or sum(asked.values()) >= QUESTIONS_MAX:
            self._refused.value += 1
            raise Unavailable("too many tokens are waiting for the verifier: try again")
        asked[place] = before + 1
        try:
            yield
        finally:
            asked[place] -= 1
            if not asked[place]:
                del asked[place]


def make_verifier(rule: VerifierRule) -> TokenVerifier:
    """Create the verifier that the rules name.

    Raises:
        ConfigError: there is no such class, or it cannot be created with these options.
    """
    where = "--auth-file: [verifier]"
    verifier: TokenVerifier = make_plugin(TokenVerifier, where, rule.place, rule.options)
    return verifier


async def whose_token(
    verifier: TokenVerifier, token: str, limiter: trio.CapacityLimiter | None
) -> tuple[Identity, int] | None:
    """Ask a verifier about a token.

    Args:
        verifier: the verifier to call.
        token: the token.
        limiter: limits the worker threads. If None, as under virtual time, no thread is used.

    Returns:
        The identity and its expiry in milliseconds since the epoch (0 if the verifier gave none),
        or None if the token is unknown.

    Raises:
        VerifierFailed: the verifier raised, timed out or returned an invalid result.
    """
    if limiter is None:
        return _ask(verifier, token)
    with trio.move_on_after(VERIFY_TIMEOUT_S):
        try:
            return await trio.to_thread.run_sync(
                _ask, verifier, token, abandon_on_cancel=True, limiter=limiter
            )
        except RuntimeError as error:  # no thread can be started
            raise VerifierFailed(f"was not called: {error}") from None
    raise VerifierFailed(f"did not return within {VERIFY_TIMEOUT_S:g} s")


def _ask(verifier: TokenVerifier, token: str) -> tuple[Identity, int] | None:
    try:
        answer: object = verifier.verify(token)
        try:
            return _parsed(answer)
        except RulesError as error:
            failure = VerifierFailed(f"gave an invalid answer: {str(error).replace(token, MASK)}")
    except BaseException as error:  # noqa: BLE001 - the code of others; its text may hold the token
        places = places_of(error)[1:]  # skip this function's frame
        ends = dict.fromkeys(places[-1:] + places[:1])  # the innermost is often a library frame
        failure = VerifierFailed(f"raised {kind_of(error)}", ", called from ".join(ends))
    raise failure


def _parsed(answer: object) -> tuple[Identity, int] | None:
    if answer is None:
        return None
    if not isinstance(answer, Mapping):
        raise RulesError(f"{type(answer).__name__}, not a mapping or None")
    return parse_verified(answer)
