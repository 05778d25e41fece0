"""Identities and their permissions.

No scope implies another, so full access requires all three. Requests that change nothing and do not
involve user data need only a known identity, and no scope.
"""

import enum
from collections.abc import Collection, Iterable
from functools import cached_property
from typing import Final

import attrs

from cluster.core.scheduling.usage import ALL_PLACES, DEFAULT_QUOTA, Quota
from cluster.core.types import CoreError


class Scope(enum.Enum):
    """One kind of permission."""

    READ = "read"
    """Read keys and values."""
    WRITE = "write"
    """Change keys and values."""
    ADMIN = "admin"
    """Change the cluster, and inspect its nodes."""


ALL_SCOPES: Final = frozenset(Scope)


class DeniedError(CoreError):
    """Raised if authentication fails. The message is sent to the client or node."""


class ExpiredError(DeniedError):
    """Raised for a token that is known, but no longer valid."""


class ForbiddenError(CoreError):
    """Raised if an identity lacks a permission. The message is sent to the caller."""


@attrs.frozen(slots=False)
class Identity:
    """A name with permissions.

    Attributes:
        name: the name shown in the audit log.
        scopes: the permissions.
        key_prefixes: prefixes of the keys that it may read and write; empty for all keys.
        quota: its resource limits on each node.
    """

    name: str
    scopes: frozenset[Scope]
    key_prefixes: tuple[bytes, ...] = ()
    quota: Quota = DEFAULT_QUOTA

    @cached_property
    def is_free(self) -> bool:
        """Whether the identity may read and write all keys, so that key checks can be skipped."""
        return {Scope.READ, Scope.WRITE} <= self.scopes and not self.key_prefixes

    @property
    def is_unrestricted(self) -> bool:
        """Whether the identity has all scopes and no key restrictions."""
        return self.scopes == ALL_SCOPES and not self.key_prefixes

    def covers(self, other: "Identity") -> bool:
        """Return whether this identity may read and write everything that `other` may."""
        if not self.scopes >= other.scopes - {Scope.ADMIN}:
            return False
        if not self.key_prefixes:  # no prefixes means all keys
            return True
        if not other.key_prefixes:
            return False
        return all(each.startswith(self.key_prefixes) for each in other.key_prefixes)

    def check(self, needed: Collection[Scope], keys: Iterable[bytes] = ()) -> None:
        """Check that the identity has all of these scopes, and may use these keys.

        Raises:
            ForbiddenError: it lacks a scope, or may not use a key.
        """
        if not self.scopes.issuperset(needed):
            lacking = [each.value for each in Scope if each in needed and each not in self.scopes]
            raise ForbiddenError(
                f"{self.name} lacks the {' and the '.join(lacking)} scope for this operation; "
                "ask the cluster administrator for access"
            )
        prefixes = self.key_prefixes
        if not prefixes:  # no prefixes means all keys
            return
        for key in keys:
            if not key.startswith(prefixes):
                raise ForbiddenError(
                    f"{self.name} may only use keys that begin with {shown(prefixes)}"
                )

    def within(self, prefix: bytes) -> tuple[bytes, ...]:
        """Return disjoint prefixes for the keys under `prefix` that this identity may see."""
        if not self.key_prefixes or prefix.startswith(self.key_prefixes):
            return (prefix,)
        narrower = sorted(each for each in self.key_prefixes if each.startswith(prefix))
        found: list[bytes] = []
        for each in narrower:
            if not found or not each.startswith(found[-1]):
                found.append(each)
        return tuple(found)


UNRESTRICTED: Final = Identity("anonymous", ALL_SCOPES, quota=ALL_PLACES)
"""The identity of all requests to a node without access control."""


def shown(prefixes: Iterable[bytes]) -> str:
    """Format key prefixes for an error message."""
    return " or ".join(repr(each.decode(errors="backslashreplace")) for each in prefixes)
