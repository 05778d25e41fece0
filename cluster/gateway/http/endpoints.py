"""The table of HTTP endpoints, from which the routes and `/openapi.json` are made."""

from collections.abc import Mapping
from typing import Any, Final, TypeAlias

import attrs

from cluster.gateway.http.event_stream import CONTENT_TYPE

JSON: Final = "application/json"
ANY: Final = "*/*"
"""Content type of values: it depends on how a value is stored."""

BASE64: Final = {
    "type": "string",
    "contentEncoding": "base64",
    "pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$",
}


Schema: TypeAlias = Mapping[str, Any]


@attrs.frozen
class Parameter:
    """A query parameter, a header, or a field of the JSON object in the body of a POST."""

    name: str
    help: str
    type: str = "string"
    required: bool = False
    place: str = "query"
    schema: Schema | None = None
    """Replaces `type` where a type alone does not describe the values."""

    def as_json(self) -> dict[str, Any]:
        """Its JSON schema."""
        return dict(self.schema or {"type": self.type})


@attrs.frozen
class Endpoint:
    """One method of one path. Endpoints that make the node do something are POSTs.

    An endpoint with a topic answers like that control topic. One without has a function in
    `app`. A path with a key is about data of the cluster: see `data_endpoints`.
    """

    path: str
    summary: str
    topic: str = ""
    parameters: tuple[Parameter, ...] = ()
    content: str = JSON
    failures: tuple[int, ...] = ()
    method: str = "GET"
    """A POST takes its arguments as a JSON object."""
    body: tuple[Parameter, ...] | None = ()
    """The fields of that object; None if they are not described."""
    status: int = 200
    """Status of a successful answer."""

    @property
    def is_data(self) -> bool:
        """Whether this is about the data of the cluster."""
        return self.path.startswith("/v1/")

    @property
    def has_key(self) -> bool:
        """Whether the path ends with a key."""
        return self.path.endswith("{key}")


_KEY_TEXT: Final = {"type": "string", "minLength": 1, "maxLength": 1024}
_KEY_B64: Final = Parameter(
    "key_b64", "the key in base64, in place of `key`", schema={**BASE64, "minLength": 4}
)

_NUMBER: Final = {"type": "integer", "minimum": 0, "maximum": 1 << 53}

_LIMIT: Final = Parameter(
    "limit", "most rows", schema={"type": "integer", "minimum": 1, "maximum": 100}
)

_LIST: Final = (
    Parameter("cursor", "where to continue; from the page before"),
    Parameter("limit", "most keys", schema={"type": "integer", "minimum": 1, "maximum": 1000}),
    Parameter("prefix", "only keys that begin with this"),
    Parameter("prefix_b64", "the prefix in base64", schema=BASE64),
    Parameter("match", "only keys that match this glob: * ? [a-z]"),
    Parameter("match_b64", "the glob in base64", schema=BASE64),
)
_CONSISTENCY: Final = Parameter(
    "consistency",
    "how many owners have to answer; without, or empty: as the node is configured",
    schema={"enum": ["ONE", "QUORUM", "ALL", "LINEARIZABLE", ""]},
)
_SECONDS: Final = {"minimum": 0.001, "maximum": 3_153_600_000}
_TTL: Final = Parameter(
    "ttl", "seconds until it expires; without: never", schema={"type": "number", **_SECONDS}
)
_TTL_OR_NULL: Final = Parameter(
    "ttl", "seconds until it expires; null: never", schema={"type": ["number", "null"], **_SECONDS}
)
_CHAIN: Final = Parameter("chain", "hexadecimal id of the request", required=True)
_KEY: Final = {"$ref": "#/components/schemas/Key"}
_KEYS: Final = Parameter(
    "keys", "the keys", required=True, schema={"type": "array", "items": _KEY, "maxItems": 1000}
)
_ITEMS: Final = Parameter(
    "items",
    "keys with their values",
    required=True,
    schema={
        "type": "array",
        "items": {"$ref": "#/components/schemas/Item"},
        "maxItems": 1000,
    },
)
_FORCE: Final = Parameter("force", "accept the consequences", "boolean")
_NAMES: Final = {"type": "array", "items": {"type": "string", "minLength": 1}}
_CHANGE: Final = (
    Parameter("join", "nodes that join the ring", schema=_NAMES),
    Parameter("leave", "nodes that leave it", schema=_NAMES),
    Parameter("remove", "dead nodes that it no longer names", schema=_NAMES),
    Parameter("replace", "the node that takes the place of another one, by the other", "object"),
    Parameter("weights", "weights by node; null: as it was started", "object"),
    Parameter("accept_data_loss", "go on even if writes may be lost", "boolean"),
    _FORCE,
)
_IF_MATCH: Final = Parameter(
    "If-Match",
    "execute only if the key has one of these stamps, in quotes; `*`: any value",
    place="header",
)
_IF_NONE_MATCH: Final = Parameter(
    "If-None-Match",
    "execute only if the key has none of these stamps; `*`: only if it is absent",
    place="header",
)

ENDPOINTS: Final = (
    Endpoint("/healthz", "The process runs."),
    Endpoint("/readyz", "This node serves; 503 with the reason otherwise.", failures=(503, 504)),
    Endpoint("/metrics", "Metrics for Prometheus.", content="text/plain"),
    Endpoint("/cluster/members", "Every member as this node sees it.", "members"),
    Endpoint(
        "/cluster/ring",
        "The share of the ring that each node owns; with a key also its partition and owners.",
        "ring",
        (Parameter("key", "show the owners of this key", schema=_KEY_TEXT), _KEY_B64),
        failures=(400,),
    ),
    Endpoint(
        "/cluster/overview",
        "The whole cluster: what is wrong and what to do, the members, the last ten minutes.",
        "overview",
    ),
    Endpoint(
        "/cluster/events",
        "Events of this node as server-sent events, beginning with earlier ones.",
        parameters=(Parameter("after", "only events with a greater number", "integer"),),
        content=CONTENT_TYPE,
        failures=(400,),
    ),
    Endpoint("/dist/status", "The status of this node.", "status"),
    Endpoint("/dist/stats", "Every metric as JSON.", "stats"),
    Endpoint("/dist/latency", "Latency histograms of operations.", "latency"),
    Endpoint("/dist/hints", "The hints that this node keeps for unreachable peers.", "hints"),
    Endpoint(
        "/dist/report",
        "All that a live view shows of this node: status, members, ring, hints, the last minutes.",
        "report",
        (Parameter("after", "only samples with a greater number", schema=_NUMBER),),
        failures=(400,),
    ),
    Endpoint(
        "/dist/slow_requests",
        "The slowest requests of the last ten minutes that this node coordinated.",
        "slow_requests",
        (_LIMIT,),
        failures=(400,),
    ),
    Endpoint(
        "/dist/hot_keys",
        "The keys that clients use most at this node, estimated from a sample.",
        "hot_keys",
        (_LIMIT,),
        failures=(400,),
    ),
    Endpoint(
        "/dist/large_keys",
        "The largest records of this node.",
        "large_keys",
        (_LIMIT,),
        failures=(400,),
    ),
    Endpoint("/dist/clients", "The clients that are connected to this node.", "clients"),
    Endpoint("/dist/config", "Every option of this node.", "config"),
    Endpoint(
        "/dist/faults",
        "Injects faults into this node; only if it was started with --chaos.",
        "faults",
        failures=(400, 413),
        method="POST",
        body=None,
    ),
    Endpoint(
        "/dist/sync",
        "Compares copies with all peers now, and repairs what differs.",
        "sync",
        failures=(400, 413),
        method="POST",
    ),
    Endpoint(
        "/dist/drain",
        "Shuts this node down cleanly, as SIGTERM does, if the others can do without it or with "
        "`force`.",
        "drain",
        body=(_FORCE,),
        failures=(400, 403, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/dist/acknowledge_loss",
        "Ends this node's report that writes may be lost, and answers with their span of time.",
        "acknowledge_loss",
        failures=(400, 403, 413),
        method="POST",
    ),
    Endpoint(
        "/dist/plan",
        "The effects of a ring change: copies that move, and the load of each node.",
        "plan",
        body=_CHANGE,
        failures=(400, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/dist/commit",
        "Begins a ring change. Arguments and answer are those of a plan, with the plan's `epoch`.",
        "change",
        body=(*_CHANGE, Parameter("epoch", "only if the ring still has it", "integer")),
        failures=(400, 403, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/dist/cancel",
        "Cancels the current ring change; the ring stays as it was.",
        "cancel",
        failures=(400, 403, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/internal/get",
        "This node's own copy of a key: the raw value; for debugging.",
        parameters=(Parameter("key", "the key, percent-encoded", schema=_KEY_TEXT), _KEY_B64),
        content=ANY,
        failures=(400, 404),
    ),
    Endpoint(
        "/internal/keys",
        "A page of this node's own keys.",
        "keys",
        _LIST,
        failures=(400,),
    ),
    Endpoint(
        "/internal/merkle",
        "Digests of this node's own copies, by which owners compare them.",
        "merkle",
        (Parameter("partition", "show the leaves of this partition", schema=_NUMBER),),
        failures=(400,),
    ),
    Endpoint("/actors", "The tree of actors: states, queues, times.", "actors"),
    Endpoint(
        "/actors/trace",
        "The trace records in memory of one request.",
        "trace",
        (_CHAIN,),
        failures=(400,),
    ),
    Endpoint(
        "/actors/sequence",
        "One request on its way through all nodes, as a sequence diagram.",
        "sequence",
        (
            Parameter("chain", "hexadecimal id of a request that a client has made"),
            Parameter("key", "a key: the node reads it, and shows this request", schema=_KEY_TEXT),
            _KEY_B64,
        ),
        failures=(400,),
    ),
    Endpoint(
        "/v1/cache",
        "A page of the keys of the cluster, and the nodes that have not answered.",
        parameters=_LIST,
        failures=(400, 503),
    ),
    Endpoint(
        "/v1/get_many",
        "The values of several keys, each with its own result.",
        body=(_KEYS, _CONSISTENCY),
        failures=(400, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/v1/set_many",
        "Stores several values; each has its own result.",
        body=(_ITEMS, _TTL_OR_NULL, _CONSISTENCY),
        failures=(400, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/v1/delete_many",
        "Deletes several keys; each has its own result.",
        body=(_KEYS, _CONSISTENCY),
        failures=(400, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/v1/cache/{key}",
        "The value of a key of the cluster, as it is; 304 if the client has it already.",
        parameters=(_CONSISTENCY, _IF_MATCH, _IF_NONE_MATCH),
        content=ANY,
        failures=(304, 400, 404, 412, 503),
    ),
    Endpoint(
        "/v1/cache/{key}",
        "Sets a key of the cluster to the body.",
        parameters=(
            _TTL,
            _CONSISTENCY,
            _IF_MATCH,
            _IF_NONE_MATCH,
        ),
        content=ANY,
        failures=(400, 412, 413, 415, 503, 507),
        method="PUT",
        status=204,
    ),
    Endpoint(
        "/v1/cache/{key}",
        "Deletes a key of the cluster.",
        parameters=(_CONSISTENCY, _IF_MATCH, _IF_NONE_MATCH),
        failures=(400, 412, 503),
        method="DELETE",
        status=204,
    ),
    Endpoint(
        "/v1/incr/{key}",
        "Adds `amount` (1) to the integer that a key holds; `ttl` is for a key that was absent.",
        body=(Parameter("amount", "what to add; 1 if it is missing", "integer"), _TTL_OR_NULL),
        failures=(400, 409, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/v1/touch/{key}",
        "Lets a key live for `ttl` more seconds at least.",
        body=(
            Parameter("ttl", "seconds", required=True, schema={"type": "number", **_SECONDS}),
            _CONSISTENCY,
        ),
        failures=(400, 404, 413, 503),
        method="POST",
        status=204,
    ),
    Endpoint(
        "/v1/expire/{key}",
        "Lets a key end in `ttl` seconds, sooner or later than it would; null: never.",
        body=(attrs.evolve(_TTL_OR_NULL, required=True), _CONSISTENCY),
        failures=(400, 404, 413, 503),
        method="POST",
        status=204,
    ),
    Endpoint("/openapi.json", "This description."),
)
