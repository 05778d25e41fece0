"""The table of HTTP endpoints, from which the routes and `/openapi.json` are made."""

from typing import Final

import attrs

from cluster.gateway.topics import ARGUMENTS, BASE64, Parameter
from cluster.management.http.event_stream import CONTENT_TYPE

JSON: Final = "application/json"
ANY: Final = "*/*"
"""Content type of values: it depends on how a value is stored."""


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


def _question(path: str, summary: str, topic: str) -> Endpoint:
    """A GET that answers like a control topic, with its arguments in the query."""
    return Endpoint(path, summary, topic, ARGUMENTS.get(topic, ()))


def _order(path: str, summary: str, topic: str) -> Endpoint:
    """A POST that answers like a control topic, with its arguments in the body."""
    body = ARGUMENTS.get(topic, ())
    return Endpoint(path, summary, topic, failures=(413,), method="POST", body=body)


_CONSISTENCY: Final = Parameter(
    "consistency",
    "how many replicas have to answer; if missing or empty, as the node is configured",
    schema={"enum": ["ONE", "QUORUM", "ALL", "LINEARIZABLE", ""]},
)
_SECONDS: Final = {"minimum": 0.001, "maximum": 3_153_600_000}
_TTL: Final = Parameter(
    "ttl", "seconds until it expires; if missing, never", schema={"type": "number", **_SECONDS}
)
_TTL_OR_NULL: Final = Parameter(
    "ttl", "seconds until it expires; null: never", schema={"type": ["number", "null"], **_SECONDS}
)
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
_DATABASE: Final = Parameter(
    "database", "the number of a Redis database", schema={"type": "integer", "minimum": 0}
)
_IN_DATABASE: Final = (
    _DATABASE,
    Parameter("key", "a key, without the prefix of its database"),
    Parameter("key_b64", "the key in base64, in place of `key`", schema=BASE64),
)

ENDPOINTS: Final = (
    Endpoint("/healthz", "The process runs."),
    Endpoint(
        "/readyz",
        "This node serves; 503 with the reason otherwise.",
        parameters=(
            Parameter(
                "quorum",
                "with 1, it also has to reach a quorum for at least half of the keys",
                schema={"type": "integer", "minimum": 0, "maximum": 1},
            ),
        ),
        failures=(400, 503, 504),
    ),
    Endpoint("/metrics", "Metrics for Prometheus.", content="text/plain"),
    _question("/cluster/members", "Every member as this node sees it.", "members"),
    _question(
        "/cluster/ring",
        "Each node's share of the ring; with a key, also its partition and its owners.",
        "ring",
    ),
    _question("/cluster/partitions", "The ring, with the owners of each partition.", "partitions"),
    _question(
        "/cluster/overview",
        "The whole cluster: what is wrong and what to do, the members, the last ten minutes.",
        "overview",
    ),
    Endpoint(
        "/cluster/events",
        "Events of this node as server-sent events, beginning with earlier ones.",
        parameters=ARGUMENTS["events"],
        content=CONTENT_TYPE,
        failures=(400,),
    ),
    _question("/dist/status", "The status of this node.", "status"),
    _question("/dist/stats", "Every metric as JSON.", "stats"),
    _question("/dist/latency", "Latency histograms of operations.", "latency"),
    _question("/dist/hints", "The hints that this node keeps for unreachable peers.", "hints"),
    _question(
        "/dist/report",
        "All that a live view shows of this node: status, members, ring, hints, the last minutes.",
        "report",
    ),
    _question(
        "/dist/slow_requests",
        "The slowest requests of the last ten minutes that this node coordinated.",
        "slow_requests",
    ),
    _question(
        "/dist/hot_keys",
        "The keys that clients use most at this node, estimated from a sample.",
        "hot_keys",
    ),
    _question("/dist/large_keys", "The largest records of this node.", "large_keys"),
    _question("/dist/databases", "The ordered databases that were used.", "databases"),
    _question(
        "/dist/queues", "The longest queues of the databases that this node leads.", "queues"
    ),
    _question("/dist/clients", "The clients that are connected to this node.", "clients"),
    _question(
        "/dist/busiest_clients",
        "The clients that send this node the most requests.",
        "busiest_clients",
    ),
    _question("/dist/config", "Every option of this node.", "config"),
    Endpoint(
        "/dist/faults",
        "Injects faults into this node; only if it was started with --chaos.",
        "faults",
        failures=(400, 413),
        method="POST",
        body=None,
    ),
    _order("/dist/sync", "Compares replicas with all peers now, and repairs what differs.", "sync"),
    _order(
        "/dist/drain",
        "Shuts this node down cleanly, as SIGTERM does, if the others can do without it, or if "
        "`force` is set.",
        "drain",
    ),
    _order(
        "/dist/acknowledge_loss",
        "Ends this node's report that writes may be lost, and answers with their span of time.",
        "acknowledge_loss",
    ),
    _order(
        "/dist/plan",
        "The effects of a ring change: replicas that move, and the load of each node.",
        "plan",
    ),
    _order(
        "/dist/commit",
        "Begins a ring change. Arguments and answer are those of a plan, with the plan's `epoch`.",
        "change",
    ),
    _order("/dist/cancel", "Cancels the current ring change; the ring stays as it was.", "cancel"),
    Endpoint(
        "/internal/get",
        "This node's replica of a key: the raw value; for debugging.",
        parameters=ARGUMENTS["record"],
        content=ANY,
        failures=(400, 404),
    ),
    _question("/internal/keys", "A page of this node's own keys.", "keys"),
    _question(
        "/internal/merkle",
        "Digests of this node's replicas, by which nodes compare them.",
        "merkle",
    ),
    _question("/actors", "The tree of actors: states, queues, times.", "actors"),
    _question("/actors/trace", "The trace records in memory of one request.", "trace"),
    _question(
        "/actors/sequence",
        "One request on its way through all nodes, as a sequence diagram.",
        "sequence",
    ),
    Endpoint(
        "/v1/cache",
        "A page of the keys of the cluster, and the nodes that have not answered.",
        parameters=tuple(each for each in ARGUMENTS["keys"] if each.name != "claims"),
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
        "Lets a key expire in `ttl` seconds, whether that is sooner or later than before; null: "
        "never.",
        body=(attrs.evolve(_TTL_OR_NULL, required=True), _CONSISTENCY),
        failures=(400, 404, 413, 503),
        method="POST",
        status=204,
    ),
    Endpoint(
        "/v1/browse/keys",
        "For the console: a page of the keys of a database, or of all, by database.",
        parameters=(
            _DATABASE,
            Parameter("search", "the beginning of the keys, or a glob"),
            Parameter("cursor", "where to continue; from the page before"),
        ),
        failures=(400, 503),
    ),
    Endpoint(
        "/v1/browse/describe",
        "For the console: type, size and expiry of the first of these keys; null for absent ones.",
        body=(_DATABASE, attrs.evolve(_KEYS, schema={**_KEYS.as_json(), "maxItems": 100})),
        failures=(400, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/v1/browse/value",
        "For the console: a value as people read it, and its source for an edit.",
        parameters=_IN_DATABASE,
        failures=(400, 404, 503),
    ),
    Endpoint(
        "/v1/browse/change",
        "For the console: edits a value and keeps its type and expiry, sets its expiry, or deletes "
        "it.",
        body=(
            *_IN_DATABASE,
            Parameter("stamp", "edit or delete only if the value still has this stamp"),
            Parameter("source", "the edited source of the value; needs `stamp`"),
            _TTL_OR_NULL,
            Parameter("delete", "delete the key", "boolean"),
        ),
        failures=(400, 404, 412, 413, 503, 507),
        method="POST",
        status=204,
    ),
    Endpoint("/openapi.json", "This description."),
)
