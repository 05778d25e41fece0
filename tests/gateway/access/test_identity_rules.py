"""The file of identities: its meaning, and that no mistake in it opens access."""

import enum
import hashlib
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.identity.identity import Identity, Scope
from cluster.core.identity.proofs import digest_of, hint_of, key_of
from cluster.core.identity.rules import RulesError
from cluster.core.scheduling.usage import Quota
from cluster.gateway.access.identity_rules import parse_rules, parse_verified

SECRET = "0123456789abcdef" * 4
PEER = '[peer]\nsecret_file = "peer.secret"\n'
HASH = hashlib.sha256(b"a token").hexdigest()
TOKEN = f'[[token]]\nid = "web"\nsha256 = "{HASH}"\n'


def parse(text, secrets=SECRET):
    return parse_rules(text, lambda _: secrets)


def test_a_whole_file():
    rules = parse(
        PEER
        + TOKEN
        + 'scopes = ["read", "write"]\nkey_prefixes = ["web:"]\nexpires = 2030-01-31\n'
        + '[[identity]]\ncertificate_name = "ops.example"\nscopes = ["admin"]\n'
        + '[anonymous]\nscopes = ["read"]\n'
        + '[verifier]\nclass = "my.module:Verifier"\noptions = { issuer = "x" }\n',
        f"# new\n{SECRET}\n\n{'b' * 32}\n",
    )
    rule = rules.tokens[hint_of(digest_of("a token"))]
    assert rule.identity.name == "web"
    assert rule.identity.scopes == {Scope.READ, Scope.WRITE}
    assert rule.identity.key_prefixes == (b"web:",)
    assert rule.identity.quota == Quota()
    assert rule.expires_ms == 1_896_048_000_000
    assert rules.certificates["ops.example"].scopes == {Scope.ADMIN}
    assert rules.anonymous.scopes == {Scope.READ}
    assert rules.keys == (key_of(SECRET), key_of("b" * 32)), "the first one is used"
    assert rules.verifier.place == "my.module:Verifier"
    assert rules.verifier.options == {"issuer": "x"}
    assert not rules.admits_old_peers
    assert SECRET not in repr(rules)
    assert HASH not in repr(rules)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "secret_file is missing"),
        (TOKEN + 'scopes = ["read"]\n', "secret_file is missing"),
        (PEER + TOKEN, "[[token]] 1: scopes: missing"),
        (PEER + TOKEN + "scopes = []\n", "[[token]] 1: Length of 'scopes' must be >= 1"),
        (
            PEER + TOKEN + 'scopes = ["reed"]\n',
            "scopes[0]: 'reed' is not one of read, write, admin",
        ),
        (PEER + TOKEN + 'scope = ["read"]\n', "unknown field 'scope'; known: scopes,"),
        (PEER + TOKEN + 'scopes = "read"\n', "scopes: expected a list in brackets"),
        (PEER + TOKEN + 'scopes = ["read"]\nkey_prefixes = []\n', "Length of 'key_prefixes'"),
        (PEER + TOKEN + 'scopes = ["read"]\nrequests_max = 0\n', "'requests_max' must be >= 1"),
        (
            PEER + TOKEN + 'scopes = ["read"]\nconnections_max = "9"\n',
            "connections_max: expected a whole number without quotes",
        ),
        (
            PEER + TOKEN + 'scopes = ["read"]\nkey_prefixes = [""]\n',
            "key_prefixes[0]: expected a string of 1 to",
        ),
        (
            PEER + TOKEN + 'scopes = ["read"]\nexpires = "soon"\n',
            "expires: expected a date or a timestamp",
        ),
        (PEER + TOKEN + 'scopes = ["read"]\nexpires = 2030-01-01T00:00:00\n', "with a time zone"),
        (PEER + '[[token]]\nid = "a"\nsha256 = "x"\nscopes = ["read"]\n', "64 hexadecimal"),
        (
            PEER + '[[token]]\nid = "a b"\nsha256 = "x"\nscopes = ["read"]\n',
            "id is 1 to 64 letters",
        ),
        (PEER + (TOKEN + 'scopes = ["read"]\n') * 2, "twice"),
        (PEER + "[token]\n", "[[token]]"),
        (PEER + '[[identity]]\nscopes = ["read"]\n', "certificate_name"),
        (PEER + "[tokens]\n", "unknown field 'tokens'"),
        (PEER + "require = false\n", "unknown field 'require'"),
        (PEER + 'required = "no"\n', "peer.required: expected true or false, without quotes"),
        ("[peer]\nsecret_file = 7\n", "peer.secret_file: expected a string in quotes"),
        ("peer = 3\n", "peer: expected a table"),
        (PEER + '[verifier]\nclass = "nothing"\n', "my_module:MyVerifier"),
        (PEER + "[anonymous]\nscopes = []\n", "anonymous: Length of 'scopes'"),
        (PEER + "[[token]]\nid = ", "not valid TOML"),
        (PEER + "id = " + "9" * 5000, "not valid TOML"),
        (PEER + "id = " + "[" * 5000, "not valid TOML"),
        (PEER + '[verifier]\nclass = "a:B"\noptions = 5\n', "verifier.options: expected a table"),
    ],
)
def test_a_rule_that_could_leave_access_open_is_refused(text, said):
    with pytest.raises(RulesError) as caught:
        parse(text)
    assert said in str(caught.value)
    assert "\n" not in str(caught.value)


def test_a_token_that_expired_when_time_began_is_not_one_that_stays():
    rules = parse(PEER + TOKEN + 'scopes = ["read"]\nexpires = 1970-01-01\n')
    [rule] = rules.tokens.values()
    assert rule.expires_ms > 0, "0 would mean never"


@pytest.mark.parametrize("expires", [float("inf"), float("nan"), -1, True, "soon"])
def test_a_verifier_that_names_no_time_is_not_believed(expires):
    _, expires_ms = parse_verified({"id": "a", "scopes": ["read"], "expires": 1.5})
    assert expires_ms == 1500
    with pytest.raises(RulesError, match=r"^expires: .* seconds since 1970"):
        parse_verified({"id": "a", "scopes": ["read"], "expires": expires})


@pytest.mark.slow
@given(st.integers(0, len(PEER + TOKEN) + 30))
def test_a_file_that_was_cut_off_is_refused_where_the_secret_stands_last(length):
    whole = TOKEN + 'scopes = ["read"]\n' + PEER
    cut = whole[:length]
    try:
        rules = parse(cut)
    except RulesError:
        return
    assert len(rules.tokens) == 1
    assert rules.keys


@pytest.mark.slow
@given(st.text(max_size=300))
def test_any_text_is_refused_in_one_line_or_understood(text):
    said = ""
    try:
        parse(text)
    except RulesError as error:
        said = str(error)
    assert len(said.splitlines()) <= 1


FIELDS = [
    "id", "scopes", "expires", "key_prefixes", "connections_max", "requests_max", "other\n",
]  # fmt: skip
ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.binary(max_size=5)
    | st.text(st.characters(), max_size=5) | st.sampled_from(["read", "admin"]),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=8,
)  # fmt: skip


@pytest.mark.slow
@given(ANYTHING | st.dictionaries(st.sampled_from(FIELDS), ANYTHING))
def test_any_verifier_result_is_an_identity_or_a_one_line_refusal(said):
    refusal = ""
    try:
        identity, until_ms = parse_verified(said)
        assert identity.scopes
        assert until_ms >= 0
    except RulesError as error:
        refusal = str(error)
    assert len(refusal.splitlines()) <= 1


@pytest.mark.parametrize("limit", ["key_prefixes", "connections_max", "requests_max"])
def test_a_verifier_that_says_none_of_a_limit_does_not_lift_it(limit):
    with pytest.raises(RulesError, match=f"{limit} is None; leave it out"):
        parse_verified({"id": "a", "scopes": ["read"], limit: None})
    _, expires_ms = parse_verified({"id": "a", "scopes": ["read"], "expires": None})
    assert expires_ms == 0, "only the expiry may be None, which means never"


def test_texts_of_a_verifier_may_be_of_classes_of_their_own():
    class Right(enum.StrEnum):
        LOOK = "read"

    class XmlText(str):
        __slots__ = ()

    row = {"id": XmlText("a"), "scopes": [Right.LOOK], "key_prefixes": [XmlText("a:")]}
    identity, _ = parse_verified(row)
    assert identity == Identity("a", frozenset({Scope.READ}), (b"a:",))
    assert type(identity.name) is str


@pytest.fixture(params=["token", "certificate", "anonymous", "verifier"])
def granted(request):
    """Return a function that parses an identity with some key prefixes, from each source."""

    def identity(*prefixes):
        grant = f'scopes = ["read"]\nkey_prefixes = {json.dumps(prefixes)}\n'
        match request.param:
            case "token":
                return parse(PEER + TOKEN + grant).tokens[hint_of(digest_of("a token"))].identity
            case "certificate":
                entry = '[[identity]]\ncertificate_name = "web"\n'
                return parse(PEER + entry + grant).certificates["web"]
            case "anonymous":
                return parse(f"{PEER}[anonymous]\n{grant}").anonymous
        return parse_verified({"id": "web", "scopes": ["read"], "key_prefixes": [*prefixes]})[0]

    return identity


@pytest.mark.parametrize("prefix", ["tenant1", "redis-db1", "redis-db16:celery", "café"])
def test_a_key_prefix_without_a_separator_is_refused(granted, prefix):
    with pytest.raises(RulesError, match=rf"'{prefix}' also matches .* '{prefix}\*'"):
        granted("other:", "other*", prefix)


def test_a_key_prefix_may_end_in_any_separator(granted):
    prefixes = "redis-db16:", "/0.", "celery-task-meta-", "flask_cache_"
    assert granted(*prefixes).key_prefixes == tuple(map(str.encode, prefixes))


def test_a_star_allows_any_ending_but_not_all_keys(granted):
    assert granted("unacked*").key_prefixes == (b"unacked",)
    assert granted("unacked", "unacked*").key_prefixes == (b"unacked",)
    with pytest.raises(RulesError, match="1 to 1024 bytes"):
        granted("*")


def test_a_verifier_result_that_toml_could_not_express_is_refused():
    for scopes in (("read",), {"read"}, "read", ["\ud800"]):
        with pytest.raises(RulesError, match="scopes"):
            parse_verified({"id": "a", "scopes": scopes})
    with pytest.raises(RulesError, match=r"surrogates"):
        parse_verified({"id": "a", "scopes": ["read"], "key_prefixes": ["\ud800"]})


def test_a_verified_token_that_expired_in_1970_is_not_permanent():
    _, expires_ms = parse_verified({"id": "a", "scopes": ["read"], "expires": 0})
    assert expires_ms == 1
