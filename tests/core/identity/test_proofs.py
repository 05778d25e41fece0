"""Proofs of identity: only the right secret creates them, and each is valid for one connection."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.identity.proofs import (
    Transcript,
    covered,
    digest_of,
    key_of,
    proof_of,
    seal_of,
    uncovers,
)

nonces = st.binary(min_size=32, max_size=32)
texts = st.text(max_size=20)
transcripts = st.builds(
    Transcript,
    role=st.sampled_from(["client", "peer"]),
    caller=st.tuples(texts, texts, texts),
    boot=st.integers(0, 2**64 - 1),
    nonces=st.tuples(nonces, nonces),
)
tokens = st.text(min_size=1, max_size=100)


@pytest.mark.slow
@given(tokens, transcripts)
def test_a_covered_token_is_known_by_its_hash_alone(token, transcript):
    shown = covered(token, transcript)
    assert uncovers(shown, digest_of(token), transcript)
    if len(token) > 8:
        assert token.encode() not in shown


@pytest.mark.slow
@given(tokens, tokens, transcripts)
def test_another_token_is_not_taken_for_it(token, other, transcript):
    if token != other:
        assert not uncovers(covered(other, transcript), digest_of(token), transcript)


@pytest.mark.slow
@given(tokens, transcripts, transcripts)
def test_a_recorded_proof_is_invalid_on_another_connection(token, transcript, later):
    if transcript != later:
        assert not uncovers(covered(token, transcript), digest_of(token), later)


@pytest.mark.slow
@given(tokens, transcripts)
def test_the_hash_of_a_token_is_not_enough_to_make_a_proof(token, transcript):
    """The node's file contains the hash, so reading the file must not be enough to log in."""
    digest = digest_of(token)
    for guess in (digest.hex(), "", token[:-1]):
        assert not uncovers(covered(guess, transcript), digest, transcript)
    assert not uncovers(digest, digest, transcript)


@pytest.mark.slow
@given(transcripts, transcripts, texts, st.integers(0, 2**64 - 1))
def test_proofs_of_nodes_fit_one_key_one_connection_and_one_side(transcript, other, node, boot):
    key, stranger = key_of("a" * 32), key_of("b" * 32)
    proof = proof_of(key, transcript)
    assert proof != proof_of(stranger, transcript)
    assert proof != seal_of(key, transcript, node, boot), "a proof is not valid as a seal"
    assert seal_of(key, transcript, node, boot) != seal_of(key, transcript, node + "x", boot)
    if transcript != other:
        assert proof != proof_of(key, other)


@pytest.mark.parametrize("change", ["role", "caller", "boot", "nonces"])
def test_all_that_was_said_in_the_open_counts(change):
    transcript = Transcript("peer", ("c", "n1", "h:1"), 7, (b"a" * 32, b"b" * 32))
    others = {
        "role": "client",
        "caller": ("c", "n1h", ":1"),
        "boot": 8,
        "nonces": (b"b" * 32, b"a" * 32),
    }
    other = attrs.evolve(transcript, **{change: others[change]})
    assert transcript.encoded() != other.encoded()


def test_a_token_that_is_too_long_is_none():
    transcript = Transcript("client", ("", "", ""), 7, (b"a" * 32, b"b" * 32))
    token = "x" * 5000
    assert not uncovers(covered(token, transcript), digest_of(token), transcript)
