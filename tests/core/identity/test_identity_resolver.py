"""The identity resolver: identities, their permissions, and changes of the rules."""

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
TALK = Transcript("client", ("", "", ""), 7, (b"a" * 32, b"b" * 32))


def rules(*tokens, secrets=OLD, more=""):
    rows = "".join(
        f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\n'
        f'scopes = ["read"]\n{extra}\n'
        for name, extra in tokens
    )
    text = f'{rows}{more}\n[peer]\nsecret_file = "f"\n'
    return parse_rules(text, lambda _: secrets)


def test_without_rules_everybody_may_do_everything():
    authority = IdentityResolver()
    assert authority.is_open
    assert authority.identify(ANONYMOUS, 0) == (UNRESTRICTED, 0)


def test_a_stranger_is_nobody_unless_the_rules_say_otherwise():
    with pytest.raises(DeniedError, match="admits only clients with an identity"):
        IdentityResolver(rules()).identify(ANONYMOUS, 0)
    known = IdentityResolver(rules(more='[anonymous]\nscopes = ["read"]'))
    assert known.identify(ANONYMOUS, 0)[0].scopes == {Scope.READ}


def test_it_says_who_is_let_in_for_the_time_of_a_change_only():
    assert not IdentityResolver().leniency()
    authority = IdentityResolver(rules(more='[anonymous]\nscopes = ["read"]'))
    assert not authority.leniency()
    strangers = '[anonymous]\nscopes = ["read", "write", "admin"]\n'
    authority.put_in_force(rules(more=strangers))
    [text] = authority.leniency()
    assert text.startswith("whoever shows nothing may still do everything")
    text = f'{strangers}[peer]\nsecret_file = "f"\nrequired = false'
    authority.put_in_force(parse_rules(text, lambda _: OLD))
    assert "nodes without the secret are still let in" in authority.leniency()[0]
    assert len(authority.leniency()) == 2


def test_a_token_is_known_in_the_open_and_covered():
    authority = IdentityResolver(rules(("web", "")))
    claim = authority.token_claim("web")
    assert authority.identify(claim, 0)[0].name == "web"
    assert authority.covered_claim(hint_of(digest_of("web")), covered("web", TALK), TALK) == claim
    with pytest.raises(DeniedError, match="not known here"):
        authority.identify(authority.token_claim("wed"), 0)
    with pytest.raises(DeniedError, match="not known here"):
        authority.covered_claim(hint_of(digest_of("web")), covered("wed", TALK), TALK)
    with pytest.raises(DeniedError, match="not known here"):
        authority.covered_claim(hint_of(digest_of("wed")), covered("wed", TALK), TALK)


def test_an_identity_removed_from_the_rules_is_denied_at_once():
    authority = IdentityResolver(rules(("web", ""), ("job", "")))
    claim, version = authority.token_claim("web"), authority.version
    authority.put_in_force(rules(("job", "")))
    assert authority.version != version
    with pytest.raises(DeniedError):
        authority.identify(claim, 0)


def test_a_token_expires_by_the_clock_of_the_node_and_says_so():
    authority = IdentityResolver(rules(("web", "expires = 2030-01-01T00:00:00Z")))
    claim, end_ms = authority.token_claim("web"), 1_893_456_000_000
    assert authority.identify(claim, end_ms - 1) == (
        Identity("web", frozenset({Scope.READ})),
        end_ms,
    )
    with pytest.raises(DeniedError, match=r"until 2030-01-01 00:00:00 UTC.*reads 2030-01-01 01:0"):
        authority.identify(claim, end_ms + 3_600_000)


def test_peer_secrets_are_changed_without_a_moment_in_which_one_is_refused():
    """Each step reaches one node after the other, so nodes before and after a step have to
    agree.
    """
    steps = [OLD, f"{OLD}\n{NEW}", f"{NEW}\n{OLD}", NEW]
    for before, after in pairwise(steps):
        sides = IdentityResolver(rules(secrets=before)), IdentityResolver(rules(secrets=after))
        for dials, answers in (sides, reversed(sides)):
            key = dials.rules.keys[0]
            claim = answers.secret_claim(proof_of(key, TALK), TALK)
            assert answers.identify(claim, 0) == (NODE, 0)
            as_client = answers.token_claim(node_token(key))
            assert answers.identify(as_client, 0) == (NODE, 0)
    with pytest.raises(DeniedError, match="secret"):
        IdentityResolver(rules(secrets=NEW)).secret_claim(proof_of(key_of(OLD), TALK), TALK)


def test_a_name_in_a_certificate_is_an_identity():
    more = '[[identity]]\ncertificate_name = "ops"\nscopes = ["admin"]'
    authority = IdentityResolver(rules(more=more))
    found = authority.identify(Claim(Shown.CERTIFICATE, names=("ops.example", "ops")), 0)
    assert found[0].scopes == {Scope.ADMIN}
    with pytest.raises(DeniedError, match="names in this client certificate"):
        authority.identify(Claim(Shown.CERTIFICATE, names=("other",)), 0)


def test_a_verified_token_is_accepted_until_it_expires():
    authority = IdentityResolver(rules())
    claim, ada = authority.token_claim("a.b.c"), Identity("ada", ALL_SCOPES)
    authority.remember_verified(claim, ada, 1000)
    assert authority.identify(claim, 999) == (ada, 1000)
    with pytest.raises(DeniedError, match="expired"):
        authority.identify(claim, 1000)


keys = st.binary(min_size=1, max_size=4).map(lambda key: bytes(each % 3 for each in key))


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
