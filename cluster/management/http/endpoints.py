"""The table of HTTP endpoints, from which the routes and `/openapi.json` are made."""

from typing import Final

import attrs

from cluster.gateway.topics import ARGUMENTS, BASE64, ONE_KEY, Parameter
from cluster.management.http.event_stream import CONTENT_TYPE

JSON: Final = "application/json"
ANY: Final = "*/*"
"""Content type of values: it depends on how a value is stored."""
SET_ALIAS: Final = "/internal/set"
DELETE_ALIAS: Final = "/internal/del"
"""The roadmap's names for PUT and DELETE of `/v1/cache/{key}`."""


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
        return self.path.startswith("/v1/") or self.path in (SET_ALIAS, DELETE_ALIAS)

    @property
    def has_key(self) -> bool:
        """Whether the path ends with a key."""
        return self.path.endswith("{key}")


LISTING: Final = ARGUMENTS["keys"]
"""The arguments of the topic `keys` that HTTP offers. JSON cannot carry raw records."""


def _question(path: str, summary: str, topic: str) -> Endpoint:
    """A GET that answers like a control topic, with its arguments in the query."""
    return Endpoint(path, summary, topic, ARGUMENTS.get(topic, ()))


def _order(path: str, summary: str, topic: str) -> Endpoint:
    """A POST that answers like a control topic, with its arguments in the body."""
    body = ARGUMENTS.get(topic, ())
    return Endpoint(path, summary, topic, failures=(413,), method="POST", body=body)


_CONSISTENCY: Final = Parameter(
    "consistency",
    "consistency level; the node's default if omitted or empty",
    schema={"enum": ["ONE", "QUORUM", "ALL", "LINEARIZABLE", ""]},
)
_SECONDS: Final = {"minimum": 0.001, "maximum": 3_153_600_000}
_TTL: Final = Parameter(
    "ttl", "TTL in seconds; no expiry if omitted", schema={"type": "number", **_SECONDS}
)
_TTL_OR_NULL: Final = Parameter(
    "ttl", "TTL in seconds; null for no expiry", schema={"type": ["number", "null"], **_SECONDS}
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
    "database", "Redis database number", schema={"type": "integer", "minimum": 0}
)
_IN_DATABASE: Final = (
    _DATABASE,
    Parameter("key", "the key, without its database prefix"),
    Parameter("key_b64", "base64-encoded alternative to `key`", schema=BASE64),
)

ENDPOINTS: Final = (
    Endpoint("/healthz", "Liveness check."),
    Endpoint(
        "/readyz",
        "Readiness check; returns 503 with a reason if not ready.",
        parameters=(
            Parameter(
                "quorum",
                "if 1, also require a quorum for at least half of the keys",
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
        "Cluster overview: findings, advice, members and the last ten minutes.",
        "overview",
    ),
    Endpoint(
        "/cluster/events",
        "This node's past and future events, as server-sent events.",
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
        "This node's status, members, ring, hints and recent history, for live views.",
        "report",
    ),
    _question(
        "/dist/slow_requests",
        "The slowest requests of the last ten minutes that this node coordinated.",
        "slow_requests",
    ),
    _question(
        "/dist/hot_keys",
        "This node's most frequently used keys, based on sampling.",
        "hot_keys",
    ),
    _question("/dist/large_keys", "The largest records of this node.", "large_keys"),
    _question("/dist/databases", "The ordered databases in use.", "databases"),
    _question(
        "/dist/queues", "The longest queues of the databases that this node leads.", "queues"
    ),
    _question("/dist/clients", "The clients that are connected to this node.", "clients"),
    _question(
        "/dist/busiest_clients",
        "The clients that send this node the most requests.",
        "busiest_clients",
    ),
    _question("/dist/config", "This node's configuration.", "config"),
    Endpoint(
        "/dist/faults",
        "Injects faults into this node; requires --chaos.",
        "faults",
        failures=(400, 413),
        method="POST",
        body=None,
    ),
    _order("/dist/sync", "Compares and repairs replicas with all peers now.", "sync"),
    _order(
        "/dist/drain",
        "Shuts this node down cleanly, like SIGTERM, if that is safe or `force` is set.",
        "drain",
    ),
    _order(
        "/dist/acknowledge_loss",
        "Clears this node's possible data loss report and returns its time window.",
        "acknowledge_loss",
    ),
    _order(
        "/dist/plan",
        "Previews a ring change: replica moves and the resulting load per node.",
        "plan",
    ),
    _order(
        "/dist/commit",
        "Starts a ring change. Takes a plan's arguments and `epoch`, and returns the plan.",
        "change",
    ),
    _order("/dist/cancel", "Cancels the current ring change; the ring stays as it was.", "cancel"),
    Endpoint(
        "/internal/get",
        "The raw value in this node's replica, for debugging.",
        parameters=ONE_KEY,
        content=ANY,
        failures=(400, 404),
    ),
    Endpoint("/internal/keys", "A page of this node's own keys.", "keys", LISTING),
    _question(
        "/internal/merkle",
        "The digests used to compare this node's replicas.",
        "merkle",
    ),
    _question("/actors", "The actor tree with states, queues and timings.", "actors"),
    _question("/actors/state", "One actor's mailbox and a snapshot of its state.", "actor"),
    _question("/actors/trace", "The in-memory trace records for one request.", "trace"),
    _question(
        "/actors/sequence",
        "A sequence diagram of one request across all nodes.",
        "sequence",
    ),
    Endpoint(
        "/v1/cache",
        "Lists a page of keys, and any nodes that did not respond.",
        parameters=tuple(
            each for each in LISTING if each.name not in {"claims", "deleted", "until", "rescue"}
        ),
        failures=(400, 503),
    ),
    Endpoint(
        "/v1/get_many",
        "Reads several keys; each has its own result.",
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
        "Returns a key's raw value, or 304 if not modified.",
        parameters=(_CONSISTENCY, _IF_MATCH, _IF_NONE_MATCH),
        content=ANY,
        failures=(304, 400, 404, 412, 503),
    ),
    Endpoint(
        "/v1/cache/{key}",
        "Stores the request body under a key.",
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
        "Deletes a key.",
        parameters=(_CONSISTENCY, _IF_MATCH, _IF_NONE_MATCH),
        failures=(400, 412, 503),
        method="DELETE",
        status=204,
    ),
    Endpoint(
        SET_ALIAS,
        "An alias of `PUT /v1/cache/{key}`, with the key in the query. The body is the value.",
        parameters=(*ONE_KEY, _TTL, _CONSISTENCY, _IF_MATCH, _IF_NONE_MATCH),
        content=ANY,
        failures=(400, 412, 413, 415, 503, 507),
        method="POST",
        status=204,
    ),
    Endpoint(
        DELETE_ALIAS,
        "An alias of `DELETE /v1/cache/{key}`, with the key in the query.",
        parameters=(*ONE_KEY, _CONSISTENCY, _IF_MATCH, _IF_NONE_MATCH),
        failures=(400, 412, 503),
        method="DELETE",
        status=204,
    ),
    Endpoint(
        "/v1/incr/{key}",
        "Increments a counter; `ttl` applies only to a new key.",
        body=(Parameter("amount", "the increment (default: 1)", "integer"), _TTL_OR_NULL),
        failures=(400, 409, 413, 503),
        method="POST",
    ),
    Endpoint(
        "/v1/touch/{key}",
        "Extends a key's TTL to at least `ttl` seconds.",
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
        "Sets or removes a key's TTL.",
        body=(attrs.evolve(_TTL_OR_NULL, required=True), _CONSISTENCY),
        failures=(400, 404, 413, 503),
        method="POST",
        status=204,
    ),
    Endpoint(
        "/v1/browse/keys",
        "For the console: a page of keys from one or all databases.",
        parameters=(
            _DATABASE,
            Parameter("search", "a key prefix or Redis pattern"),
            Parameter("search_b64", "base64-encoded alternative to `search`", schema=BASE64),
            Parameter("cursor", "the cursor from the previous page"),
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
        "For the console: a value in readable and editable forms.",
        parameters=(
            *_IN_DATABASE,
            Parameter("start", "the members to skip", "integer"),
            Parameter("cursor", "for the next page: the `following` of a page"),
            Parameter("before", "for the previous page: the `cursor` of a page"),
        ),
        failures=(400, 404, 503),
    ),
    Endpoint(
        "/v1/browse/change",
        "For the console: edits a value (keeping its type and expiry), sets its expiry, or "
        "deletes it.",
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
    Endpoint("/openapi.json", "The OpenAPI description."),
)
