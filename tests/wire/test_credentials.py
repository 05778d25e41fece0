"""The proofs of dialler and node, and the ones that each side refuses."""

import itertools
import json
import sys
from base64 import urlsafe_b64encode

import attrs
import pytest

from cluster.core.identity.proofs import (
    digest_of,
    hint_of,
    key_of,
    node_token,
    proof_of,
    seal_of,
    session_covered,
    uncovers,
)
from cluster.errors import HandshakeRefused
from cluster.wire.credentials import NodeCredential, TokenCredential, is_sealed, transcript_of
from cluster.wire.handshake import Challenge, Proof, Welcome, client_hello

KEYS = [key_of("a" * 32), key_of("b" * 32)]


NUMBERS = itertools.count()
NO_OBJECTION = ""


def new_nonce():
    return next(NUMBERS).to_bytes(32, "big")


def welcome(seal=b""):
    return Welcome(1, "blue", "n1", 100, 1024, 1 << 20, 1 << 22, None, seal=seal)


def talked(credential):
    """Return the transcript and the challenge of a handshake in which the node wants a token."""
    hello = attrs.evolve(client_hello(5), nonce=credential.nonce())
    challenge = Challenge(new_nonce(), wants_token=True)
    return transcript_of(hello, challenge), challenge


def test_a_token_is_covered_where_others_can_read_it():
    credential = TokenCredential(new_nonce, "a-token")
    transcript, challenge = talked(credential)
    proof, keys = credential.prove(transcript, challenge, "10.0.0.1:7946")
    assert keys == (digest_of("a-token"),)
    assert proof.hint == hint_of(digest_of("a-token"))
    assert uncovers(proof.answer, digest_of("a-token"), transcript)
    assert proof.token == ""
    assert "a-token" not in repr(proof)


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize("token", ["a-token", "Bearer a-token", lambda: "a-token"])
def test_a_client_with_a_token_objects_to_a_node_that_checks_none(token, is_encrypted):
    reason = TokenCredential(new_nonce, token, is_encrypted=is_encrypted).objection(welcome())
    assert all(part in reason for part in ("n1", "--auth-file", "remove the token"))
    assert "a-token" not in reason


def test_a_function_that_returns_no_token_makes_an_anonymous_client():
    assert TokenCredential(new_nonce, lambda: None).objection(welcome()) == NO_OBJECTION
    with pytest.raises(HandshakeRefused, match="no token"):
        TokenCredential(new_nonce, lambda: None, is_mutual=True).objection(welcome())


def test_mutual_auth_never_sends_a_token_without_tls():
    insists = TokenCredential(new_nonce, "Bearer a-token", is_mutual=True)
    transcript, challenge = talked(insists)
    proof, keys = insists.prove(transcript, challenge, "127.0.0.1:1")
    assert keys == (digest_of("a-token"),)
    assert proof.token == "", "a node that was sent the token could pretend to know it"
    without = TokenCredential(new_nonce, lambda: None, is_mutual=True)
    with pytest.raises(HandshakeRefused, match="no token"):
        without.prove(transcript, challenge, "n1:1")


def part(value):
    """Return a part of a JSON Web Token."""
    return urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")


SIGNED = f"{part({'alg': 'ES256'})}.{part({'sub': 'ada'})}.c2lnbmF0dXJl"
ENCRYPTED = f"{part({'alg': 'dir', 'enc': 'A256GCM'})}..aXY.dGV4dA.dGFn"


@pytest.mark.parametrize(
    ("given", "by_tls", "within_a_machine"),
    [
        (SIGNED, True, True),
        (ENCRYPTED, True, True),
        ("Bearer opaque", True, True),
        ("written-by-hand", True, False),
        ("by.hand.too", True, False),
        (f"{part(['alg'])}.e30.c2ln", True, False),
        (f"{part({'alg': 'none'})}.e30", True, False),
        ("hct_made-by-hypercache-token", False, False),
        ("Bearer hct_made-by-hypercache-token", False, False),
        (node_token(KEYS[0]), False, False),
    ],
)
def test_a_token_that_nodes_know_by_its_hash_is_told_to_nobody(given, by_tls, within_a_machine):
    """Otherwise another program could take a node's port, ask for the token, and use its rights."""
    token = given.removeprefix("Bearer ")
    for is_encrypted, remote, is_told in (
        (True, "10.0.0.1:7946", by_tls),
        (False, "127.0.0.1:7946", within_a_machine),
        (False, "10.0.0.1:7946", False),
    ):
        for source in (given, lambda: given):
            credential = TokenCredential(new_nonce, source, is_encrypted=is_encrypted)
            transcript, challenge = talked(credential)
            proof, keys = credential.prove(transcript, challenge, remote)
            assert proof.token == (token if is_told else ""), (remote, is_encrypted)
            assert keys == (digest_of(token),)
            assert uncovers(proof.answer, digest_of(token), transcript), "it is proven all the same"
            unasked = attrs.evolve(challenge, wants_token=False)
            assert credential.prove(transcript, unasked, remote)[0].token == ""


def test_a_client_without_a_token_shows_nothing_and_takes_any_node():
    credential = TokenCredential(new_nonce)
    assert credential.prove(*talked(credential), "127.0.0.1:1") == (Proof(), ())
    assert credential.objection(welcome()) == NO_OBJECTION


def test_a_function_gives_a_token_for_each_connection():
    tokens = iter(["one", "two", None, "with blanks ", 5])
    credential = TokenCredential(new_nonce, lambda: next(tokens))
    for expected in ("one", "two"):
        _, keys = credential.prove(*talked(credential), "127.0.0.1:1")
        assert keys == (digest_of(expected),)
    assert credential.prove(*talked(credential), "127.0.0.1:1") == (Proof(), ())
    for said in ("must not contain spaces or", "must be a string", "StopIteration"):
        with pytest.raises(HandshakeRefused, match=said):
            credential.prove(*talked(credential), "127.0.0.1:1")
    with pytest.raises(HandshakeRefused, match="SystemExit"):
        TokenCredential(new_nonce, sys.exit).prove(*talked(credential), "127.0.0.1:1")


def test_a_client_tells_the_secret_of_its_session_with_every_token_but_covered():
    """Two connections send different bytes, which both uncover to the same secret."""
    tokens = iter(["one", "two"])
    credential = TokenCredential(new_nonce, lambda: next(tokens))
    secrets, told = set(), set()
    for token in ("one", "two"):
        transcript, challenge = talked(credential)
        session = credential.prove(transcript, challenge, "127.0.0.1:1")[0].session
        secrets.add(session_covered(session, digest_of(token), transcript))
        told.add(session)
    assert len(secrets) == 1
    assert len(told - secrets) == 2


def test_only_a_node_that_knows_the_secret_can_seal_its_welcome():
    transcript, _ = talked(TokenCredential(new_nonce))
    for key in KEYS:
        assert is_sealed(welcome(seal_of(key, transcript, "n1", 100)), transcript, KEYS)
    for seal in (
        b"",
        seal_of(KEYS[0], transcript, "n2", 100),
        seal_of(key_of("c" * 32), transcript, "n1", 100),
    ):
        assert not is_sealed(welcome(seal), transcript, KEYS)


def test_a_node_takes_only_nodes_that_want_to_know_its_secret():
    old_peers = False
    credential = NodeCredential(new_nonce, lambda: KEYS, lambda: old_peers)
    transcript, challenge = talked(credential)
    shown = credential.prove(transcript, challenge, "10.0.0.1:1")
    assert shown == (Proof(answer=proof_of(KEYS[0], transcript)), KEYS), "the first one is used"
    assert "--auth-file" in credential.objection(welcome())
    old_peers = True
    assert credential.objection(welcome()) == NO_OBJECTION
