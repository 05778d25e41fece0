"""Defines the control topic interface, and the arguments that each topic accepts.

A request with any other argument is refused. `/openapi.json` is generated from these definitions.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeAlias

import attrs

from actors import Request
from cluster.core.key_limits import LONG_PAGE_KEYS_MAX
from cluster.core.reserved_keys import DATABASES
from cluster.gateway.arguments import Arguments

Topic: TypeAlias = Callable[[Arguments, float], Awaitable[Any]]
"""The function that answers a control topic, given the arguments and a timeout in seconds."""
Schema: TypeAlias = Mapping[str, Any]

NUMBER_MAX: Final = 1 << 53
"""The maximum for integer arguments such as `after`, since larger JSON numbers are inexact."""
ROWS_DEFAULT: Final = 20
ROWS_MAX: Final = 100
"""The default and maximum `limit` for `hot_keys`, `slow_requests` and similar topics."""
BASE64: Final = {
    "type": "string",
    "contentEncoding": "base64",
    "pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$",
}

KEYS_ASKS_MAX: Final = 64
"""The maximum number of slices that are searched for one page of keys."""


@attrs.frozen
class Parameter:
    """A query parameter, a header, or a field of the JSON object in the body of a POST."""

    name: str
    help: str
    type: str = "string"
    required: bool = False
    place: str = "query"
    schema: Schema | None = None
    """A full JSON schema that replaces `type`, if the type alone is not specific enough."""

    def as_json(self) -> dict[str, Any]:
        """Return the parameter's JSON schema."""
        return dict(self.schema or {"type": self.type})


def _whole(name: str, text: str, low: int, high: int) -> Parameter:
    return Parameter(name, text, schema={"type": "integer", "minimum": low, "maximum": high})


def _key(text: str) -> tuple[Parameter, Parameter]:
    """Return the `key` parameter, described by `text`, and its alternative `key_b64`."""
    encoded = {**BASE64, "minLength": 4}
    return (
        Parameter("key", text, schema={"type": "string", "minLength": 1, "maxLength": 1024}),
        Parameter("key_b64", "base64-encoded alternative to `key`", schema=encoded),
    )


_LIMIT: Final = _whole("limit", "maximum number of rows", 1, ROWS_MAX)
_DATABASE: Final = attrs.evolve(
    _whole("database", "an ordered database", DATABASES[0], DATABASES[-1]), required=True
)
_CURSOR: Final = Parameter("cursor", "the cursor from the previous page")
_PREFIX: Final = (
    Parameter("prefix", "only keys with this prefix"),
    Parameter("prefix_b64", "the prefix in base64", schema=BASE64),
)
_FORCE: Final = Parameter("force", "accept the consequences", "boolean")
_NAMES: Final = {"type": "array", "items": {"type": "string", "minLength": 1}}
_CHANGE: Final = (
    Parameter("join", "nodes that join the ring", schema=_NAMES),
    Parameter("leave", "nodes that leave the ring", schema=_NAMES),
    Parameter("remove", "dead nodes to remove from the ring", schema=_NAMES),
    Parameter("replace", "maps each old node to the new one that takes its place", "object"),
    Parameter("weights", "weights by node; null: the node's own --weight", "object"),
    Parameter("accept_data_loss", "proceed even if writes may be lost", "boolean"),
    _FORCE,
)

_PARTIAL: Final = _whole("partial", "1: omit what stalled actors or other nodes would supply", 0, 1)

ONE_KEY: Final = _key("the key, percent-encoded")
ARGUMENTS: Final[Mapping[str, tuple[Parameter, ...]]] = {
    "status": (
        _PARTIAL,
        _whole("local", "1: do not ask the other owners whether a restart is safe", 0, 1),
    ),
    "members": (_PARTIAL,),
    "stats": (_PARTIAL,),
    "ring": (
        *_key("show the owners of this key"),
        _whole("database", "the key's Redis database", 0, DATABASES[-1]),
    ),
    "cancel": (Parameter("epoch", "cancel only the change that has this epoch", "integer"),),
    "plan": _CHANGE,
    "change": (
        *_CHANGE,
        Parameter("epoch", "begin only if the ring still has this epoch", "integer"),
    ),
    "record": (
        *ONE_KEY,
        Parameter("version", "only the version, also of a deleted or expired key", "boolean"),
    ),
    "keys": (
        _CURSOR,
        _whole("limit", "maximum number of keys", 1, LONG_PAGE_KEYS_MAX),
        *_PREFIX,
        Parameter("match", "only keys that match this Redis pattern: * ? [a-z] [^a-z]"),
        Parameter("match_b64", "the pattern in base64", schema=BASE64),
        Parameter("claims", "include missing keys that a client is loading", "boolean"),
        Parameter("deleted", "only keys that have a tombstone", "boolean"),
        _whole("until", "end the page soon after this partition", 0, NUMBER_MAX),
        Parameter("rescue", "for exports: unsaved records too; refused over HTTP", "boolean"),
    ),
    "key_counts": (
        _whole("partition", "the first one that is counted", 0, NUMBER_MAX),
        *_PREFIX,
        Parameter("first_database", "only the keys of database 0 of the Redis port", "boolean"),
    ),
    "databases": (
        Parameter("check", "ignored; commands of release 0.11.0 send it", "boolean"),
        Parameter("find", "look for these keys: in base64, separated by commas"),
    ),
    "ordered_export": (
        _DATABASE,
        _CURSOR,
        *_PREFIX,
        Parameter("export", "from the previous page"),
        Parameter("rescue", "read this node's own rows, also unsaved ones", "boolean"),
    ),
    "ordered_import": (
        _DATABASE,
        Parameter("pieces", "a packed list of pieces of keys", schema=BASE64),
        Parameter("import", "a random string, the same for all pieces of a key"),
        Parameter("skip_existing", "keep existing values", "boolean"),
    ),
    "evictions": (_whole("after", "only evictions with a greater number", 0, NUMBER_MAX),),
    "merkle": (_whole("partition", "show the leaves of this partition", 0, NUMBER_MAX),),
    "config": (_whole("described", "1: a row for each option, with flag and help", 0, 1),),
    "drain": (_FORCE,),
    "hints_drained": (Parameter("node", "wait only for the hints for this peer"),),
    "actor": (Parameter("name", "the actor, such as `hint_queue`", required=True),),
    "trace": (
        Parameter("chain", "the trace id of the request, in hexadecimal"),
        _whole("from_seq", "without `chain`: a page of all records from this one", 0, NUMBER_MAX),
        _whole(
            "since_ms", "include the node's own delays from this wall-clock time", 0, NUMBER_MAX
        ),
        _whole("until_ms", "include those delays until this time", 0, NUMBER_MAX),
    ),
    "events": (Parameter("after", "only events with a greater number", "integer"),),
    "report": (
        _whole("after", "only samples with a greater number", 0, NUMBER_MAX),
        _whole("sync", "1: first write to the disk, and fail if that does not work", 0, 1),
        _PARTIAL,
    ),
    "overview": (Parameter("history_of", "limit `history` to this member"),),
    "slow_requests": (_LIMIT,),
    "queues": (_LIMIT,),
    "hot_keys": (_LIMIT,),
    "busiest_clients": (_LIMIT,),
    "large_keys": (_LIMIT,),
    "sequence": (
        Parameter("chain", "the trace id of a client's request, in hexadecimal"),
        *_key("read this key and show the resulting request"),
    ),
    "channels": (
        Parameter("pattern_b64", "count the listeners of channels that match", schema=BASE64),
        Parameter("names", "count the listeners of these channels: in base64, each after a comma"),
    ),
}
"""The arguments of each topic. Unlisted topics take none, except `faults`, which checks its own."""


@attrs.frozen(eq=False)
class AnswerTopic(Request[Any]):
    """Asks the `control` actor for a topic's body, or `resp` for a topic about channels."""

    given: Arguments
    timeout_s: float


@attrs.frozen
class AbandonTopic:
    """Tells the `control` actor that the caller no longer needs the reply."""

    request: AnswerTopic
