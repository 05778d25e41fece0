"""The permissions that each request, control topic and HTTP endpoint requires.

A test compares these tables with docs/reference/access.md. Anything that is not listed requires all
permissions, so that nothing new is left open by accident.
"""

import enum
from collections.abc import Mapping
from typing import Any, Final

import attrs

from cluster.core.identity.identity import ALL_SCOPES, Scope
from cluster.core.messages import operations as op
from cluster.core.messages.invalidations import Follow

READ, WRITE, ADMIN = Scope.READ, Scope.WRITE, Scope.ADMIN


class Keys(enum.Enum):
    """Which keys an operation reveals or affects."""

    NONE = enum.auto()
    """No keys."""
    ONE = enum.auto()
    """The one key that the request names."""
    SOME = enum.auto()
    """A set of keys, restricted to those that the principal may access."""
    ALL = enum.auto()
    """All keys. Identities that may see only some keys are refused."""


@attrs.frozen
class Permission:
    """What an operation requires.

    Attributes:
        scopes: all of these are required; if empty, authentication is enough.
        keys: which keys it reveals or affects.
        changes: whether it changes the cluster or a node, and so appears in the audit log.
        is_open: whether it is allowed without authentication.
    """

    scopes: frozenset[Scope]
    keys: Keys = Keys.NONE
    changes: bool = False
    is_open: bool = False


def _needs(*scopes: Scope, keys: Keys = Keys.NONE, changes: bool = False) -> Permission:
    return Permission(frozenset(scopes), keys, changes)


OPEN: Final = Permission(frozenset(), is_open=True)
KNOWN: Final = _needs()
EVERYTHING: Final = Permission(ALL_SCOPES, Keys.ALL, changes=True)
"""The permission for operations that are not in the table: all scopes."""

_READS: Final = frozenset((READ,))
_WRITES: Final = frozenset((WRITE,))
_BOTH: Final = _READS | _WRITES

REQUESTS: Final[Mapping[type[Any], frozenset[Scope]]] = {
    op.Read: _READS,
    op.Write: _WRITES,
    op.Delete: _WRITES,
    op.Touch: _WRITES,
    op.Expire: _WRITES,
    op.Atomic: _BOTH,  # atomic operations return the key's value
    op.Settled: frozenset(),
    op.Inquiry: frozenset(),
    op.CallReport: frozenset(),
    Follow: _READS,  # also requires access to all keys
    op.DirectWrite: _WRITES,
    op.DirectRead: _READS,
    op.Poll: _READS,
    op.DirectMissed: _WRITES,
}
"""The scopes for clients' data requests. Permissions are checked for each key in a request."""

TOPICS: Final[Mapping[str, Permission]] = {
    "status": KNOWN,
    "members": KNOWN,
    "ring": KNOWN,
    "partitions": KNOWN,
    "stats": KNOWN,
    "latency": KNOWN,
    "hints": KNOWN,
    "hints_drained": KNOWN,
    "events": KNOWN,
    "report": KNOWN,
    "overview": KNOWN,
    "record": _needs(READ, keys=Keys.ONE),
    "keys": _needs(READ, keys=Keys.SOME),
    "key_counts": _needs(READ, keys=Keys.ALL),
    "databases": KNOWN,
    "backup_done": _needs(READ, keys=Keys.ALL, changes=True),
    "ordered_export": _needs(READ, keys=Keys.SOME),
    "ordered_import": _needs(WRITE, keys=Keys.SOME),
    "evictions": _needs(READ, keys=Keys.SOME),
    "merkle": _needs(READ, keys=Keys.ALL),
    "slow_requests": _needs(READ, keys=Keys.SOME),
    "hot_keys": _needs(READ, keys=Keys.SOME),
    "large_keys": _needs(READ, keys=Keys.SOME),
    "queues": _needs(READ, keys=Keys.SOME),
    "channels": _needs(ADMIN),
    "config": _needs(ADMIN),
    "actors": _needs(ADMIN),
    "actor": _needs(ADMIN),
    "trace": _needs(ADMIN),
    "story": _needs(ADMIN),
    "clients": _needs(ADMIN),
    "busiest_clients": _needs(ADMIN),
    "incidents": _needs(ADMIN, READ, keys=Keys.ALL),
    "large_writes": _needs(ADMIN, READ, keys=Keys.ALL),
    "sequence": _needs(ADMIN),
    "plan": _needs(ADMIN),
    "sync": _needs(ADMIN, changes=True),
    "drain": _needs(ADMIN, changes=True),
    "acknowledge_loss": _needs(ADMIN, changes=True),
    "change": _needs(ADMIN, changes=True),
    "cancel": _needs(ADMIN, changes=True),
    "faults": _needs(ADMIN, changes=True),
}
"""The permissions for control topics, and for the HTTP endpoints that expose them."""

PAGES: Final[Mapping[tuple[str, str], Permission]] = {
    ("GET", "/healthz"): OPEN,
    ("GET", "/readyz"): OPEN,
    ("GET", "/metrics"): KNOWN,
    ("GET", "/openapi.json"): KNOWN,
    ("GET", "/cluster/events"): KNOWN,
    ("GET", "/internal/get"): _needs(READ, keys=Keys.ONE),
    ("POST", "/internal/set"): _needs(WRITE, keys=Keys.ONE),
    ("DELETE", "/internal/del"): _needs(WRITE, keys=Keys.ONE),
    ("GET", "/v1/cache"): _needs(READ, keys=Keys.SOME),
    ("POST", "/v1/get_many"): _needs(READ, keys=Keys.SOME),
    ("POST", "/v1/set_many"): _needs(WRITE, keys=Keys.SOME),
    ("POST", "/v1/delete_many"): _needs(WRITE, keys=Keys.SOME),
    ("GET", "/v1/browse/keys"): _needs(READ, keys=Keys.SOME),
    ("POST", "/v1/browse/describe"): _needs(READ, keys=Keys.SOME),
    ("GET", "/v1/browse/value"): _needs(READ, keys=Keys.SOME),
    ("POST", "/v1/browse/change"): _needs(READ, WRITE, keys=Keys.SOME),
    ("GET", "/v1/cache/{key}"): _needs(READ, keys=Keys.ONE),
    ("PUT", "/v1/cache/{key}"): _needs(WRITE, keys=Keys.ONE),
    ("DELETE", "/v1/cache/{key}"): _needs(WRITE, keys=Keys.ONE),
    ("POST", "/v1/incr/{key}"): _needs(READ, WRITE, keys=Keys.ONE),
    ("POST", "/v1/touch/{key}"): _needs(WRITE, keys=Keys.ONE),
    ("POST", "/v1/expire/{key}"): _needs(WRITE, keys=Keys.ONE),
}
"""HTTP endpoints without a control topic."""


def permission_of_topic(topic: str) -> Permission:
    """Return the permission that a control topic requires."""
    return TOPICS.get(topic, EVERYTHING)


def permission_of_page(method: str, path: str, topic: str) -> Permission:
    """Return the permission that an HTTP endpoint requires. `topic` is "" if it has none."""
    return permission_of_topic(topic) if topic else PAGES.get((method, path), EVERYTHING)
