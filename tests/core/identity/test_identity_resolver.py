"""The identity resolver: identities, their permissions, and changes of the rules.

`identify` takes a claim and the wall clock in ms. It returns the identity and its expiry; 0: none.
"""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.identity.identity import (
    ALL_SCOPES,
    UNRESTRICTED,
    DeniedError,
    ForbiddenError,
    Identity,
    Scope,
)
from cluster.core.identity.identity_resolver import ANONYMOUS, NODE, Claim, IdentityResolver, Shown
from cluster.core.identity.proofs import (
    Transcript,
    covered,
    digest_of,
    hint_of,
    key_of,
    node_token,
    proof_of,
)
from cluster.gateway.access.identity_rules import parse_rules

OLD, NEW = "o" * 32, "n" * 32
TRANSCRIPT = Transcript("client", ("", "", ""), 7, (b"a" * 32, b"b" * 32))


def rules(*tokens, secrets=OLD, more=""):
    """Return rules with tokens that may read. Each is a pair of its text and further TOML lines."""
    rows = "".join(
        f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\n'
        f'scopes = ["read"]\n{extra}\n'
        for name, extra in tokens
    )
    text = f'{rows}{more}\n[peer]\nsecret_file = "f"\n'
    return parse_rules(text, lambda _: secrets)


def test_without_rules_everybody_may_do_everything():
    resolver = IdentityResolver()
    assert resolver.is_open
    assert resolver.identify(ANONYMOUS, 0) == (UNRESTRICTED, 0)


def test_a_stranger_is_nobody_unless_the_rules_say_otherwise():
    with pytest.raises(DeniedError, match="--token"):
        IdentityResolver(rules()).identify(ANONYMOUS, 0)
    known = IdentityResolver(rules(more='[anonymous]\nscopes = ["read"]'))
    assert known.identify(ANONYMOUS, 0)[0].scopes == {Scope.READ}


def test_it_says_who_is_let_in_for_the_time_of_a_change_only():
    assert not IdentityResolver().leniency()
    resolver = IdentityResolver(rules(more='[anonymous]\nscopes = ["read"]'))
    assert not resolver.leniency()
    strangers = '[anonymous]\nscopes = ["read", "write", "admin"]\n'
    resolver.put_in_force(rules(more=strangers))
    [text] = resolver.leniency()
    assert text.startswith("anonymous clients still have full access")
    text = f'{strangers}[peer]\nsecret_file = "f"\nrequired = false'
    resolver.put_in_force(parse_rules(text, lambda _: OLD))
    assert "nodes without the secret are still accepted" in resolver.leniency()[0]
    assert len(resolver.leniency()) == 2


def test_a_token_is_known_in_the_open_and_covered():
    resolver = IdentityResolver(rules(("web", "")))
    claim = resolver.token_claim("web")
    assert resolver.identify(claim, 0)[0].name == "web"
    assert (
        resolver.covered_claim(hint_of(digest_of("web")), covered("web", TRANSCRIPT), TRANSCRIPT)
        == claim
    )
    with pytest.raises(DeniedError, match="unknown token"):
        resolver.identify(resolver.token_claim("wed"), 0)
    with pytest.raises(DeniedError, match="unknown token"):
        resolver.covered_claim(hint_of(digest_of("web")), covered("wed", TRANSCRIPT), TRANSCRIPT)
    with pytest.raises(DeniedError, match="unknown token"):
        resolver.covered_claim(hint_of(digest_of("wed")), covered("wed", TRANSCRIPT), TRANSCRIPT)


def test_an_identity_removed_from_the_rules_is_denied_at_once():
    resolver = IdentityResolver(rules(("web", ""), ("job", "")))
    claim, version = resolver.token_claim("web"), resolver.version
    resolver.put_in_force(rules(("job", "")))
    assert resolver.version != version
    with pytest.raises(DeniedError):
        resolver.identify(claim, 0)


def test_a_token_expires_by_the_clock_of_the_node_and_says_so():
    resolver = IdentityResolver(rules(("web", "expires = 2030-01-01T00:00:00Z")))
    claim, end_ms = resolver.token_claim("web"), 1_893_456_000_000
    assert resolver.identify(claim, end_ms - 1) == (
        Identity("web", frozenset({Scope.READ})),
        end_ms,
    )
    with pytest.raises(DeniedError, match=r"until 2030-01-01 00:00:00 UTC.*reads 2030-01-01 01:0"):
        resolver.identify(claim, end_ms + 3_600_000)


def test_peer_secrets_are_changed_without_a_moment_in_which_one_is_refused():
    """Each step reaches one node after the other, so nodes before and after a step have to
    agree.
    """
    steps = [OLD, f"{OLD}\n{NEW}", f"{NEW}\n{OLD}", NEW]
    for before, after in pairwise(steps):
        sides = IdentityResolver(rules(secrets=before)), IdentityResolver(rules(secrets=after))
        for dials, answers in (sides, reversed(sides)):
            key = dials.rules.keys[0]
            claim = answers.secret_claim(proof_of(key, TRANSCRIPT), TRANSCRIPT)
            assert answers.identify(claim, 0) == (NODE, 0)
            as_client = answers.token_claim(node_token(key))
            assert answers.identify(as_client, 0) == (NODE, 0)
    with pytest.raises(DeniedError, match="secret"):
        IdentityResolver(rules(secrets=NEW)).secret_claim(
            proof_of(key_of(OLD), TRANSCRIPT), TRANSCRIPT
        )


def test_a_name_in_a_certificate_is_an_identity():
    more = '[[identity]]\ncertificate_name = "ops"\nscopes = ["admin"]'
    resolver = IdentityResolver(rules(more=more))
    found = resolver.identify(Claim(Shown.CERTIFICATE, names=("ops.example", "ops")), 0)
    assert found[0].scopes == {Scope.ADMIN}
    with pytest.raises(DeniedError, match="names in this client certificate"):
        resolver.identify(Claim(Shown.CERTIFICATE, names=("other",)), 0)


def test_a_verified_token_is_accepted_until_it_expires():
    resolver = IdentityResolver(rules())
    claim, ada = resolver.token_claim("a.b.c"), Identity("ada", ALL_SCOPES)
    resolver.remember_verified(claim, ada, 1000)
    assert resolver.identify(claim, 999) == (ada, 1000)
    with pytest.raises(DeniedError, match="expired"):
        resolver.identify(claim, 1000)


keys = st.binary(min_size=1, max_size=4).map(lambda key: bytes(each % 3 for each in key))


@pytest.mark.slow
@given(st.lists(keys, max_size=4), st.lists(keys, max_size=8), st.sets(st.sampled_from(Scope)))
def test_only_keys_and_scopes_that_were_given_pass(prefixes, wanted, needed):
    who = Identity("x", frozenset({Scope.READ, Scope.WRITE}), tuple(prefixes))
    allowed = needed <= who.scopes and (
        not prefixes or all(any(key[: len(p)] == p for p in prefixes) for key in wanted)
    )
    try:
        who.check(needed, wanted)
    except ForbiddenError:
        assert not allowed
    else:
        assert allowed


@pytest.mark.slow
@given(st.lists(keys, max_size=5), keys | st.just(b""), st.sets(keys, max_size=30))
def test_an_identity_that_browses_finds_each_visible_key_once(prefixes, prefix, held):
    who = Identity("x", ALL_SCOPES, tuple(prefixes))
    found = [key for each in who.within(prefix) for key in sorted(held) if key.startswith(each)]
    visible = [
        key
        for key in held
        if key.startswith(prefix) and (not prefixes or key.startswith(tuple(prefixes)))
    ]
    assert sorted(found) == sorted(visible)
