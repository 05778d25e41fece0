"""Token verifiers written by operators: whatever they do, the node keeps running."""

import sys
from asyncio import CancelledError
from types import SimpleNamespace

import pytest
import trio

from cluster.core.identity.rules import VerifierRule
from cluster.errors import ConfigError
from cluster.gateway.access.token_verifier import VerifierFailed, make_verifier, whose_token
from tests.kit.threads import refuse_a_thread
from tests.kit.transports import Unprintable


class Fails:
    """A verifier that raises this error."""

    def __init__(self, error):
        self.error = error

    def verify(self, token):
        raise self.error(f"no key for {token}")


@pytest.mark.parametrize(
    "error", [OSError, SystemExit, KeyboardInterrupt, CancelledError, Unprintable]
)
async def test_a_verifier_cannot_end_the_node(error):
    for limiter in (None, trio.CapacityLimiter(1)):
        with pytest.raises(VerifierFailed, match=f"verifier raised {error.__name__}$") as failed:
            await whose_token(Fails(error), "secret", limiter)
        line = Fails.verify.__code__.co_firstlineno + 1
        assert failed.value.for_log == f"{failed.value} in verify (test_token_verifier.py:{line})"


async def test_a_lack_of_threads_is_a_failure(monkeypatch):
    refuse_a_thread(monkeypatch)
    with pytest.raises(VerifierFailed, match="was not called: can't start new thread"):
        await whose_token(Fails(ValueError), "secret", trio.CapacityLimiter(1))


async def test_an_invalid_answer_is_described_without_the_token():
    verifier = SimpleNamespace(verify=lambda token: {"id": "ada", "scopes": ["read"], token: 1})
    with pytest.raises(VerifierFailed, match=r"gave an invalid answer: unknown field '\*\*\*'"):
        await whose_token(verifier, "secret", None)


class Odd(dict):
    """A verifier whose answer cannot be read."""

    def verify(self, _token):
        return self

    def items(self):
        sys.exit("no items")


async def test_a_verifier_result_that_calls_exit_is_a_failure():
    for limiter in (None, trio.CapacityLimiter(1)):
        with pytest.raises(VerifierFailed, match="raised SystemExit"):
            await whose_token(Odd(), "secret", limiter)


class Asynchronous:
    async def verify(self, _token):
        return None


def test_a_verifier_that_would_have_to_be_awaited_is_refused():
    with pytest.raises(ConfigError, match="verify is async; define it without"):
        make_verifier(VerifierRule(f"{__name__}:Asynchronous"))


def test_a_module_that_ends_the_program_makes_no_verifier(tmp_path, monkeypatch):
    (tmp_path / "leaving_module.py").write_text("raise SystemExit('no settings')")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(ConfigError, match="cannot be instantiated: SystemExit: no settings"):
        make_verifier(VerifierRule("leaving_module:Verifier"))


class NeedsSettings:
    def __init__(self, client_secret, issuer):
        raise ValueError(f"{issuer} does not take {client_secret}")


def test_secrets_of_a_verifier_are_not_repeated():
    options = {"client_secret": "hunter2", "issuer": "https://login.example"}
    with pytest.raises(ConfigError, match=r"https://login\.example does not take \*\*\*"):
        make_verifier(VerifierRule(f"{__name__}:NeedsSettings", options))


class Unmakeable:
    def __init__(self):
        raise Unprintable


def test_an_unprintable_error_of_a_constructor_is_named():
    with pytest.raises(ConfigError, match="cannot be instantiated: Unprintable"):
        make_verifier(VerifierRule(f"{__name__}:Unmakeable"))
