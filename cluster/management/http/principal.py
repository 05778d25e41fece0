"""Finds the principal of an HTTP request, and the keys that the request affects."""

from collections.abc import Sequence
from typing import Final

import attrs
from starlette.requests import Request

from cluster.core.identity.identity import Scope
from cluster.core.identity.proofs import TOKEN_CHARS_MAX
from cluster.errors import InvalidValue, Overloaded, Unauthorized, Unavailable
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.gateway.access.permissions import Keys, Permission
from cluster.gateway.arguments import Arguments
from cluster.management.http.conditions import Conditions
from cluster.management.http.endpoints import DELETE_ALIAS, SET_ALIAS, Endpoint
from cluster.management.http.request import key_of, query_of
from cluster.net.addresses import format_address
from cluster.wire.credentials import unchecked_token

BEARER: Final = "bearer"


async def principal_of_request(request: Request, access_control: AccessControl) -> Principal:
    """Authenticate a request by its token (`Authorization: Bearer`) or its certificate.

    Raises:
        Unauthorized: the credentials are invalid or missing, or the node checks no tokens.
        Overloaded: too many attempts from this address have failed.
        Unavailable: the token verifier does not answer.
    """
    headers = request.headers.getlist("authorization")
    authorization = headers[0].strip() if headers else BEARER
    scheme, _, token = authorization.partition(" ")
    is_malformed = len(headers) > 1 or scheme.lower() != BEARER or len(token) > TOKEN_CHARS_MAX
    if is_malformed and not access_control.authority.is_open:
        raise Unauthorized("send the token as: Authorization: Bearer TOKEN")
    if token and scheme.lower() == BEARER and access_control.authority.is_open:
        raise Unauthorized(unchecked_token("this node"))
    names: tuple[str, ...] = request.scope.get("certificate_names", ())
    return await access_control.principal_of(token.strip(), names, remote_of(request))


def remote_of(request: Request) -> str:
    """The client's address."""
    client = request.client
    return "unknown" if client is None else format_address(client.host, client.port)


async def is_known(request: Request, access_control: AccessControl) -> bool:
    """Whether the request is authenticated, or anonymous access is allowed.

    Missing credentials do not count as a failed attempt.
    """
    if "authorization" not in request.headers and not request.scope.get("certificate_names"):
        return access_control.authority.accepts_anonymous()
    try:
        await principal_of_request(request, access_control)
    except Unauthorized, Overloaded, Unavailable:
        return False
    return True


def keys_of(request: Request, endpoint: Endpoint) -> Sequence[bytes]:
    """The keys that a request affects."""
    if endpoint.has_key:
        return [key_of(request, endpoint.path.removesuffix("{key}"))]
    if endpoint.path in ("/internal/get", SET_ALIAS, DELETE_ALIAS):
        given = Arguments(endpoint.path.removeprefix("/internal/"), query_of(request))
        given.allow(*(each.name for each in endpoint.parameters if each.place == "query"))
        return [given.key()]
    return []


def permission_for(request: Request, permission: Permission) -> Permission:
    """The permission for a request. Conditions reveal the key's version, so they require `READ`."""
    if permission.keys is not Keys.ONE or Scope.READ in permission.scopes:
        return permission
    try:
        conditions = bool(Conditions.of(request.headers))
    except InvalidValue:
        return permission  # the endpoint reports the invalid conditions
    if not conditions:
        return permission
    return attrs.evolve(permission, scopes=permission.scopes | {Scope.READ})
