"""Identities for tests: one for each kind of permissions, with a token of the same name."""

from cluster.core.identity.proofs import digest_of
from cluster.gateway.access.identity_file import Identities
from cluster.gateway.access.identity_rules import parse_rules

SECRET = "0123456789abcdef" * 4
KINDS = {
    "reader": ["read"],
    "writer": ["write"],
    "admin": ["admin"],
    "all": ["read", "write", "admin"],
    "some": ["read", "write", "admin"],
}
"""Identities: each name, which is also the token, with its scopes.

`some` may only use keys that begin with `own:`.
"""
OWN = "own:"


def rules(*names, secrets=SECRET, more=""):
    """Return rules that contain these identities, or all."""
    rows = []
    for name in names or KINDS:
        prefixes = f'key_prefixes = ["{OWN}"]\n' if name == "some" else ""
        rows.append(
            f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\n'
            f"scopes = {KINDS[name]}\n{prefixes}".replace("'", '"')
        )
    text = f'{"".join(rows)}\n{more}\n[peer]\nsecret_file = "x"\n'
    return parse_rules(text, lambda _: secrets)


def known(*names, more=""):
    """Return the identities of a node that has no file for them."""
    identities = Identities()
    identities.authority.put_in_force(rules(*names, more=more))
    return identities
