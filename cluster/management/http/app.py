"""The HTTP API as a Starlette application: maps paths to control topics, and errors to responses.

Every request has the time limit of the node, and the number of requests handled at a time is
limited: management requests must not be able to take a node down. Requests for data
(`data_endpoints`) and those of monitoring have limits of their own, so that one kind cannot block
the others. Requests for data also count towards the requests that their identity may have in flight
(`in_flight`).
"""

import re
import shlex
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio
from loguru import logger
from starlette.applications import Starlette
from starlette.convertors import StringConvertor, register_url_convertor
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Match, Route
from starlette.types import ASGIApp, Receive, Scope, Send

from cluster.client.machine.call_log import WholeCall, note_outcome
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.trace_context import ASKED_IN
from cluster.core.identity.identity_resolver import ANONYMOUS
from cluster.core.messages.operations import FailureDetail
from cluster.core.ring_keeper.ring_agreement import DECIDE_S
from cluster.core.storage import record as records
from cluster.core.telemetry.calls import OK, Call
from cluster.core.telemetry.client_failures import FailureKind, kind_of
from cluster.core.telemetry.prometheus_text import CONTENT_TYPE
from cluster.core.telemetry.spans import TRACE_ID_BYTES, context_of
from cluster.errors import (
    ClusterError,
    Draining,
    Forbidden,
    InternalError,
    InvalidKey,
    InvalidValue,
    LevelConflict,
    Overloaded,
    ProtocolError,
    StoreFull,
    Timeout,
    Unauthorized,
    Unavailable,
    ValueTooLarge,
    WrongValue,
    reason_for_trace,
)
from cluster.gateway.access.access_control import Principal
from cluster.gateway.access.host_check import is_embedded, is_opened
from cluster.gateway.access.permissions import permission_of_page
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import EVENT_NUMBER_MAX, error_body, stamp_text
from cluster.gateway.scheduling.buffer_limit import KeptBytes
from cluster.gateway.scheduling.turns import ClientTurns
from cluster.management.control.api import DELAYED_SHARE, ControlAccess
from cluster.management.diagnosis.answers import has_partial_answer
from cluster.management.http.batch_endpoints import (
    DELETE_MANY_PATH,
    GET_MANY_PATH,
    LIST_PATH,
    SET_MANY_PATH,
    BatchEndpoints,
)
from cluster.management.http.browsing.endpoints import CHANGE_PATH, DESCRIBE_PATH, BrowsingEndpoints
from cluster.management.http.console import console_routes
from cluster.management.http.data_endpoints import (
    EXPIRE_PATH,
    INCREMENT_PATH,
    TOUCH_PATH,
    DataEndpoints,
)
from cluster.management.http.endpoints import DELETE_ALIAS, ENDPOINTS, SET_ALIAS, Endpoint
from cluster.management.http.event_stream import CONTENT_TYPE as EVENT_STREAM
from cluster.management.http.event_stream import STREAMS_MAX, EventStreams
from cluster.management.http.in_flight import PORT, HttpInFlight, Page
from cluster.management.http.key_patterns import keys_of_node
from cluster.management.http.openapi import openapi
from cluster.management.http.principal import (
    is_known,
    keys_of,
    permission_for,
    principal_of_request,
    remote_of,
)
from cluster.management.http.request import arguments_of, query_of, standing_clock
from cluster.management.http.value_bodies import BYTES, JSON, MSGPACK, TEXT
from cluster.net.throttled_log import ThrottledLog
from cluster.services.call_records import RefusedConnections, note_call, record_call
from cluster.services.node_context import NodeContext

REQUESTS_MAX: Final = 32
"""Most management requests handled at a time; further ones wait."""
PROBES: Final = ("/readyz", "/metrics")
"""Endpoints for monitoring. They have as many places of their own, so that other requests cannot
block them."""
CONSOLE_PATHS: Final = "/v1/browse/"
"""Where the console reads keys. Its calls are not listed among the slow requests of clients."""
DATA_REQUESTS_MAX: Final = 64
"""Most requests for data handled at a time, each with a value of up to `--value-max`."""
WAIT_S: Final = 1.0
WAITING_MAX: Final = 1_000
"""Longest time that a request waits for its turn, and most requests that may wait, for each of
these three kinds. Further ones are refused. Client pools send hundreds at once that take a
millisecond each."""
LARGE_BYTES: Final = 16 * 1024
"""Larger answers count towards `KeptBytes` until the client has taken them."""
RETRY_AFTER_S: Final = 1.0
SLOW_ACTOR_SHARE: Final = 0.65
"""Share of its time limit for which a status route waits again, unless the actor is stuck."""
CHAIN_HEADER: Final = "x-hypercache-chain"

SEQUENCE_S: Final = 10.0
"""The least time for gathering the traces of a request, which takes many round trips."""
DECIDED: Final = ("change", "cancel")
"""Topics that wait until a majority of the members has decided."""
CONSOLE_ORDERS: Final = ("plan", "change", "cancel", "drain", "sync", DESCRIBE_PATH, CHANGE_PATH)
"""Topics or paths of POSTs that the node accepts from its own page, the console."""

STATUS_BY_ERROR: Final[Mapping[type[ClusterError], int]] = {
    InvalidKey: 400,
    InvalidValue: 400,
    ProtocolError: 400,
    Unauthorized: 401,
    Forbidden: 403,
    LevelConflict: 409,
    WrongValue: 409,
    ValueTooLarge: 413,
    Overloaded: 429,
    InternalError: 500,
    Draining: 503,
    Unavailable: 503,
    Timeout: 504,
    StoreFull: 507,
}
NAMES_BY_STATUS: Final[Mapping[int, str]] = {
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    412: "ConditionNotMet",
    413: "TooLarge",
    415: "UnsupportedMediaType",
}
"""Names of the errors that Starlette raises, by status."""
ANSWERS: Final = (404, 412)
"""Statuses that say something about a key, so that the call has not failed."""
CONTENT_TYPE_BY_ENCODING: Final[Mapping[int, str]] = {
    records.BYTES: BYTES,
    records.STR: TEXT,
    records.MSGPACK: MSGPACK,
    records.CUSTOM: BYTES,
}


_FOREIGN: Final = (
    "a public website could use the host name {0}, so browsers may not use it here: open this "
    "page by the IP address of the node, or start the node with --allowed-host {1}"
)


class _Anything(StringConvertor):
    """Matches the rest of a path, whatever it is: a key may hold `/` and line breaks."""

    regex = "(?s:.*)"


register_url_convertor("any", _Anything())


def make_app(
    control: ControlAccess, data: DataEndpoints, node: NodeContext | None = None
) -> Starlette:
    """Create the HTTP application of one node; with `node`, requests for data are traced."""
    pages = _ControlEndpoints(control)
    batches = BatchEndpoints(control, data)
    by_method: Mapping[str, Page] = {"GET": data.get, "PUT": data.put, "DELETE": data.delete}
    by_path: Mapping[str, Page] = {
        f"{INCREMENT_PATH}{{key}}": data.increment,
        f"{TOUCH_PATH}{{key}}": data.touch,
        f"{EXPIRE_PATH}{{key}}": data.expire,
        SET_ALIAS: partial(data.put, key_in_query=True),
        DELETE_ALIAS: partial(data.delete, key_in_query=True),
        LIST_PATH: batches.keys,
        GET_MANY_PATH: batches.get_many,
        SET_MANY_PATH: batches.set_many,
        DELETE_MANY_PATH: batches.delete_many,
        **BrowsingEndpoints(control, data, batches).pages,
    }
    special_pages: Mapping[str, Page] = {
        "/readyz": pages.readyz,
        "/metrics": pages.metrics,
        "/internal/get": pages.internal_get,
        "/openapi.json": pages.openapi,
        "/cluster/events": pages.events,
    }
    kept = control.access_control.kept
    gate = _Gate(REQUESTS_MAX, kept)
    probe_gate = _Gate(REQUESTS_MAX, kept)
    access = control.access_control
    data_gate = _Gate(DATA_REQUESTS_MAX, kept, access.turns)
    in_flight = HttpInFlight(
        access.usages, access.turns, control.registry, WAIT_S, data.value_bytes_max
    )
    routes = []
    log = ThrottledLog()
    refused = None if node is None else RefusedConnections(node, "http")
    for endpoint in sorted(ENDPOINTS, key=lambda each: not each.has_key):  # tried in this order
        timeout_s = time_limit(endpoint.topic, control.timeout_s)
        if endpoint.is_data:
            data_page = _with_response_headers(
                by_path.get(endpoint.path) or by_method[endpoint.method]
            )
            page = in_flight.guard(data_gate.guard(data_page))
            if node is not None:
                page = _as_call(page, f"{endpoint.method} {endpoint.path}", node)
            timeout_s *= 2  # the client may need it for connecting, and again for the operation
        elif endpoint.path in PROBES:
            page = probe_gate.guard(special_pages[endpoint.path])
        else:
            page = gate.guard(
                _with_response_headers(
                    special_pages.get(endpoint.path) or pages.topic(endpoint, timeout_s)
                )
            )
        page = pages.guarded(endpoint, page)
        if refused is not None:
            page = _noting_refusals(page, endpoint, refused)
        page = _answered(page, timeout_s, log)
        if endpoint.path == "/healthz":  # does no work; a node that fails it is killed
            page = pages.healthz
        path = endpoint.path.replace("{key}", "{key:any}")
        routes.append(Route(path, page, methods=[endpoint.method]))
    routes += console_routes()
    # Starlette raises these itself for an unknown path or method.
    return Starlette(routes=routes, exception_handlers={HTTPException: _refused})


def time_limit(topic: str, timeout_s: float) -> float:
    """Return how long a control topic may take, given the limit of ordinary requests.

    A decision that is late still counts, so nobody should be told that it has failed.
    """
    if topic == "sequence":
        return max(timeout_s, SEQUENCE_S)
    return DECIDE_S + timeout_s if topic in DECIDED else timeout_s


class _ControlEndpoints:
    """One function for each endpoint that has no control topic of its own."""

    def __init__(self, control: ControlAccess) -> None:
        self._control = control
        self._timeout_s = control.timeout_s
        self._streams = EventStreams(control.events)

    def topic(self, endpoint: Endpoint, timeout_s: float) -> Page:
        """Create the page that answers like a control topic."""

        async def page(request: Request) -> Response:
            posted = endpoint.method == "POST"
            given = await arguments_of(request) if posted else query_of(request)

            async def ask(limit_s: float, arguments: Mapping[str, Any] = given) -> Any:
                return await self._control.answer_to(
                    request.state.principal, endpoint.topic, arguments, limit_s
                )

            if endpoint.topic == "keys":
                return JSONResponse(await keys_of_node(given, partial(ask, timeout_s)))
            try:
                return JSONResponse(await ask(timeout_s))
            except ClusterError as error:
                if not has_partial_answer(endpoint.topic, error):
                    raise
                known: Mapping[str, Any] = {}
                with suppress(ClusterError):  # the first error names the cause
                    known = await ask(timeout_s, {**given, "partial": 1})
                    return JSONResponse(await ask(timeout_s * SLOW_ACTOR_SHARE / DELAYED_SHARE))
                return _error(error, known)

        return page

    def guarded(self, endpoint: Endpoint, page: Page) -> Page:
        """Check permissions before a page is called, and keep web pages from changing anything.

        Browsers let every web page send requests to any node that they can reach. The headers
        name the origin of the page, or at least the host name by which it reaches the node; see
        `host_check`.
        """
        access_control, web_names = self._control.access_control, self._control.web_names
        permission = permission_of_page(endpoint.method, endpoint.path, endpoint.topic)

        async def guarded(request: Request) -> ASGIApp:
            if endpoint.method != "GET" and "origin" in request.headers:
                is_console_order = (endpoint.topic or endpoint.path) in CONSOLE_ORDERS
                if not is_console_order or not web_names.is_own_page(
                    request.scope["scheme"], request.headers
                ):
                    raise HTTPException(403, "web pages are not allowed to make this request")
            if not permission.is_open:
                principal = request.state.principal = await principal_of_request(
                    request, access_control
                )
                scheme = request.scope["scheme"]
                headers = request.headers
                if principal.claim is ANONYMOUS and (name := web_names.foreign(scheme, headers)):
                    access_control.forbidden(principal, "read as a web page")
                    raise HTTPException(403, _FOREIGN.format(name, shlex.quote(name)))
                if "authorization" not in headers and is_embedded(headers):
                    access_control.forbidden(principal, "read as a part of a web page")
                    raise HTTPException(403, "other sites are not allowed to embed this resource")
                if not endpoint.topic:  # else `answer_to` checks the permission
                    action = f"{endpoint.method} {endpoint.path}"
                    needed = permission_for(request, permission)
                    access_control.check(principal, action, needed, keys_of(request, endpoint))
            return await page(request)

        return guarded

    async def healthz(self, _: Request) -> ASGIApp:
        """Answer that the process runs and its event loop turns."""
        return JSONResponse({"status": "ok"})

    async def readyz(self, request: Request) -> Response:
        """Answer whether this node serves requests. Only authenticated clients get the reason."""
        needs_quorum = (
            Arguments("readyz", query_of(request)).whole("quorum", default=0, low=0, high=1) == 1
        )
        reason = await self._control.readiness(self._timeout_s, needs_quorum=needs_quorum)
        if reason:
            if not await is_known(request, self._control.access_control):
                reason = "this node is not serving requests; authenticated requests get the reason"
            raise Unavailable(reason)
        return JSONResponse({"status": "ready"})

    async def metrics(self, request: Request) -> Response:
        """Metrics as text."""
        text = await self._control.scrape(request.state.principal.identity)
        return Response(text, headers={"content-type": CONTENT_TYPE})

    async def internal_get(self, request: Request) -> Response:
        """Answer with this node's own replica of a key."""
        given = Arguments("get", query_of(request))
        given.allow("key", "key_b64")
        replica = await self._control.records.own_replica(given.key(), self._timeout_s)
        if replica is None:
            raise HTTPException(404, "this node holds no visible replica of the key")
        headers = {
            "content-type": CONTENT_TYPE_BY_ENCODING[replica.encoding],
            "x-hypercache-stamp": stamp_text(replica.stamp),
        }
        if replica.expires_at_ms:
            # In seconds since the epoch, like in the client.
            headers["x-hypercache-expires"] = f"{replica.expires_at_ms / 1000:.3f}"
        return Response(replica.value, headers=headers)

    async def events(self, request: Request) -> Response:
        """Stream events as they happen. An open stream does not take up a place for requests."""
        given = Arguments("events", query_of(request))
        given.allow("after")
        after = given.whole("after", default=0, low=0, high=EVENT_NUMBER_MAX)
        # A browser that reconnects sends this header, along with its first query.
        last = request.headers.get("last-event-id", "")
        if re.fullmatch(r"[0-9]{1,18}", last):
            after = int(last)
        if request.method == "HEAD":
            return Response(media_type=EVENT_STREAM)
        principal: Principal = request.state.principal
        full = _error(Overloaded(f"{STREAMS_MAX} event streams are open", RETRY_AFTER_S))

        def has_valid_credentials() -> bool:
            return principal.may(scopes=())

        return self._streams.response(after, principal.tenant, full, has_valid_credentials)

    async def openapi(self, _: Request) -> Response:
        """The description of this API."""
        return JSONResponse(openapi())


class _Gate:
    """Limits how many requests are handled at a time; further ones wait for a limited time.

    One tenant may take three quarters of the places: its requests may wait for bodies that it never
    sends.
    """

    def __init__(
        self, requests_max: int, kept: KeptBytes, turns: ClientTurns | None = None
    ) -> None:
        """Create the gate; `turns` counts its refusals, if the requests are for data."""
        self._turns = turns
        self._requests_max = requests_max
        self._places = trio.Semaphore(requests_max)
        self._share = max(1, requests_max * 3 // 4)
        self._shares: dict[str, trio.Semaphore] = {}
        """How many places each tenant may still take, if it has any."""
        self._waiting = 0
        """How many requests wait for a place."""
        self._kept = kept

    def guard(self, page: Page) -> Page:
        """The page with this limit."""

        async def guarded(request: Request) -> ASGIApp:
            tenant = _tenant_of(request)
            tenant_places = self._shares.setdefault(tenant, trio.Semaphore(self._share))
            try:
                await self._enter(request, tenant_places)
                try:
                    response = await page(request)
                finally:
                    self._places.release()
                    tenant_places.release()
            finally:
                if tenant_places.value == self._share:  # the tenant has no request here
                    self._shares.pop(tenant, None)
            if isinstance(response, Response) and len(response.body) > LARGE_BYTES:
                return self._kept_until_taken(response, tenant)
            return response

        return guarded

    async def _enter(self, request: Request, tenant_places: trio.Semaphore) -> None:
        """Take one of the tenant's places and one of the gate's; wait a limited time for them.

        Raises:
            Overloaded: no place was free in time.
        """
        with suppress(trio.WouldBlock):
            tenant_places.acquire_nowait()
            try:
                self._places.acquire_nowait()
            except trio.WouldBlock:
                tenant_places.release()
                raise
            return
        arrived_at = trio.current_time()
        if self._waiting < WAITING_MAX:
            self._waiting += 1
            try:
                with standing_clock(request), trio.move_on_after(WAIT_S):
                    await tenant_places.acquire()
                    try:
                        await self._places.acquire()
                    except BaseException:
                        tenant_places.release()
                        raise
                    return
            finally:
                self._waiting -= 1
        if self._turns is not None:
            self._turns.note_refused(PORT, request.state.principal, 1, arrived_at)
        raise Overloaded(f"{self._requests_max} requests are in progress", RETRY_AFTER_S)

    def _kept_until_taken(self, response: Response, tenant: str) -> ASGIApp:
        """The response, if there is room to keep it until the client has taken it."""

        async def send_it(scope: Scope, receive: Receive, send: Send) -> None:
            with trio.CancelScope() as sending:
                kept = self._kept.enter(tenant, len(response.body), sending.cancel)
                if kept is None:
                    text = (
                        f"{self._kept.size} bytes of responses are waiting for clients to read them"
                    )
                    await _error(Overloaded(text, RETRY_AFTER_S))(scope, receive, send)
                    return
                try:
                    await response(scope, receive, send)
                finally:
                    self._kept.leave(kept)

        return send_it


def _with_response_headers(page: Page) -> Page:
    """Add the trace id to responses. What a browser opens becomes text; see `host_check`."""

    async def shown(request: Request) -> ASGIApp:
        response = await page(request)
        if isinstance(response, Response):
            response.headers.update(_chain_header(request))
        if isinstance(response, Response) and is_opened(request.headers):
            kind = response.headers.get("content-type", "")
            if kind and not kind.startswith(("text/", JSON)):
                response.headers["content-type"] = TEXT
        return response

    return shown


def _chain_header(request: Request) -> dict[str, str]:
    chain = getattr(request.state, "chain", 0)
    return {CHAIN_HEADER: f"{chain:x}"} if chain else {}


def _tenant_of(request: Request) -> str:
    """The tenant behind a request; by its address if the page is open to all."""
    principal: Principal | None = getattr(request.state, "principal", None)
    return request.scope["client"][0] if principal is None else principal.tenant


class _CallWithKeys(WholeCall):
    """A call that collects the keys of all its operations."""

    def __init__(
        self, call: Call, now: Callable[[], float], on_end: Callable[[Call], None]
    ) -> None:
        super().__init__(call, now, on_end)
        self.keys: Final[list[bytes]] = []

    def add_operation(self, operation: BatchOperation, name: str) -> None:
        """Add an operation that has ended."""
        super().add_operation(operation, name)
        self.keys.extend(operation.keys)


def _as_call(page: Page, name: str, node: NodeContext) -> Page:
    """The page as one call in traces, with all requests that it makes."""
    actor = f"/{node.node_id}/http"
    now = node.environment.now

    def end(request: Request, call: Call) -> None:
        if CONSOLE_PATHS in name:
            record_call(node.trace, actor, call, call.ended)
            return
        principal: Principal | None = getattr(request.state, "principal", None)
        note_call(node, actor, call, call.ended, "" if principal is None else principal.remote)
        if call.outcome != OK:
            client = request.state.principal.traced_as
            node.client_failures.add(kind_of(call), "http", call.reason, client)

    async def as_call(request: Request) -> ASGIApp:
        call = Call(name, now() - request.scope.get("unread_s", 0.0), chain=node.new_id())
        request.state.chain = call.chain
        whole = _CallWithKeys(call, now, partial(end, request))
        with whole:
            try:
                response = await page(request)
            except trio.Cancelled:
                if request.state.limit.cancel_called:
                    note_outcome(
                        call, Timeout("the HTTP request did not complete within its time limit")
                    )
                raise
            except HTTPException as error:
                is_answer = error.status_code in ANSWERS
                note_outcome(call, None if is_answer else InvalidValue(error.detail))
                raise
            finally:
                if log := node.trace.keys:
                    client = request.state.principal.traced_as
                    log.add(name, whole.keys, chain=call.chain, by=client, ago=now() - call.started)
            note_outcome(call, whole.failure)  # of some keys of a batch
            return response

    return as_call


def _noting_refusals(page: Page, endpoint: Endpoint, refused: RefusedConnections) -> Page:
    """The page, recording the requests that access control refuses before they become calls.

    Only applications and wrong credentials count: the console's first request has no token.
    """
    is_data = endpoint.is_data and CONSOLE_PATHS not in endpoint.path

    async def noting(request: Request) -> ASGIApp:
        try:
            return await page(request)
        except ClusterError as error:
            principal: Principal | None = getattr(request.state, "principal", None)
            if principal is None and (is_data or "authorization" in request.headers):
                refused.record(str(error), remote_of(request), FailureKind.LOGIN)
            elif principal and is_data and not hasattr(request.state, "chain"):
                kind = FailureKind.PERMISSION if isinstance(error, Forbidden) else FailureKind.CALL
                refused.record(reason_for_trace(error), principal.traced_as, kind)
            raise

    return noting


def _answered(page: Page, timeout_s: float, log: ThrottledLog) -> Page:
    """The page with a time limit, and with errors turned into responses."""

    async def answered(request: Request) -> ASGIApp:
        try:
            # A client that sends slowly must not block others; `body_of` extends the limit.
            with trio.fail_after(timeout_s) as limit:
                request.state.limit = limit
                ASKED_IN.set(context_of(request.headers.get("traceparent", "")))
                return await page(request)
        except trio.TooSlowError:
            late = Timeout(f"{request.url.path}: not done in {timeout_s:g} s")
            return _error(late.with_chain(getattr(request.state, "chain", 0)))
        except ClusterError as error:
            return _error(error)
        except HTTPException:
            raise
        except ClientDisconnect:  # mostly the client has left and cannot read this
            return _error(InvalidValue("the body ended before it was complete"))
        except Exception as error:  # noqa: BLE001 - a bug in one page costs one response
            trace_id = ASKED_IN.get()[:TRACE_ID_BYTES].hex()
            with logger.contextualize(operation=request.method, trace_id=trace_id):
                log.say(f"{page} {type(error).__name__}", "an HTTP page failed", error)
            return _error(InternalError("this page failed; see the node's log for details"))

    return answered


def _error(error: ClusterError, known: Mapping[str, Any] | None = None) -> Response:
    status = STATUS_BY_ERROR.get(type(error), 500)
    headers = {CHAIN_HEADER: f"{error.chain:x}"} if error.chain else {}
    if isinstance(error, Unauthorized):
        headers["www-authenticate"] = 'Bearer realm="hypercache"'
    if isinstance(error, Overloaded):
        headers["retry-after"] = f"{max(1, round(error.retry_after_s))}"
    if error.detail == FailureDetail.UNFINISHED:
        headers["retry-after"] = "0"
    return JSONResponse({**(known or {}), **error_body(error)}, status, headers)


async def _refused(request: Request, error: Exception) -> Response:
    """Give the errors of Starlette the same form as all others.

    Starlette calls a plain function in a thread of its own, which costs more than the answer.
    """
    assert isinstance(error, HTTPException), "registered for this class"
    message = error.detail
    if request.method == "OPTIONS" and request.scope["raw_path"] == b"*":
        return Response(status_code=204)  # asks about the server as a whole
    if error.status_code == 404 and message == "Not Found":  # noqa: PLR2004 - the code itself
        message = f"no endpoint {request.url.path}; /openapi.json lists them"
    headers = dict(error.headers or {}) | _chain_header(request)
    if error.status_code == 405:  # noqa: PLR2004 - the code itself
        headers["Allow"] = ", ".join(_methods_of(request))
        if request.method == "OPTIONS":
            return Response(status_code=204, headers=headers)
        message = f"{request.url.path} does not allow {request.method}; allowed: {headers['Allow']}"
    body = {"error": NAMES_BY_STATUS.get(error.status_code, "HTTPException"), "message": message}
    return JSONResponse(body, error.status_code, headers)


def _methods_of(request: Request) -> list[str]:
    """All methods of a path. Each has its own route, and Starlette only names that of the first."""
    methods = set()
    for route in request.app.routes:
        match, _ = route.matches(request.scope)
        if match != Match.NONE:
            methods.update(route.methods)
    return sorted(methods)
