"""Tokens that are easy to guess are recognised by their digests."""

import pytest

from cluster.core.identity.proofs import digest_of
from cluster.core.identity.weak_tokens import is_common


@pytest.mark.parametrize(
    "token",
    [
        "test",
        "Test",
        "secret",
        "PASSWORD",
        "Password123",
        "changeme",
        "your-token",
        "0000",
        "7",
        "123456",
    ],
)
def test_a_guessable_token_counts_as_common(token):
    assert is_common(digest_of(token))


@pytest.mark.parametrize(
    "token", ["hct_Ywm1kXHqP5h6FjEQMyk6uWqj2VQpWcZ0S8v9JXo1z3s", "t" * 40, "5f0c2d7e9a", ""]
)
def test_other_tokens_are_not(token):
    assert not is_common(digest_of(token))
