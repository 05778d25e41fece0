"""Describes the HTTP endpoints for tools, in the form of OpenAPI."""

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

from cluster.gateway.topics import BASE64, Parameter, Schema
from cluster.management.control.forwarding import MEMBER
from cluster.management.http.endpoints import ANY, ENDPOINTS, JSON, Endpoint
from cluster.parsing.option_table import release

OPENAPI_VERSION: Final = "3.1.0"
_MEMBER: Final = Parameter(
    MEMBER, "the member that should answer; by default, the node that receives the request"
)

_STATUS: Final = {
    304: "Not modified: the client already has this stamp.",
    400: "An argument is unknown, missing or invalid.",
    401: "Authentication is required.",
    403: "The caller lacks permission, or the request comes from a web page.",
    404: "Absent, deleted or expired.",
    409: "The key's current value does not allow this operation.",
    412: "The condition is not met; nothing was changed.",
    413: "The body is too large.",
    415: "The body has a Content-Encoding, or an unknown charset.",
    429: "A limit was reached; try again after Retry-After.",
    500: "Internal error in the node.",
    503: "Temporarily unavailable.",
    504: "The request timed out.",
    507: "The nodes are out of memory.",
}
_ALWAYS: Final = (401, 403, 429, 500, 504)
_ERROR_SCHEMA: Final = {
    "type": "object",
    "required": ["error", "message"],
    "properties": {"error": {"type": "string"}, "message": {"type": "string"}},
}
_KEY_SCHEMA: Final = {
    "description": "A key of 1 to 1024 bytes: as text, or in base64 if it is not UTF-8.",
    "oneOf": [
        {"type": "string", "minLength": 1, "maxLength": 1024},
        {
            "type": "object",
            "required": ["b64"],
            "properties": {"b64": {**BASE64, "minLength": 4}},
            "additionalProperties": False,
        },
    ],
}
_ITEM_SCHEMA: Final = {
    "description": "A key and its value, in the field that says how it is stored.",
    "type": "object",
    "required": ["key"],
    "properties": {
        "key": {"$ref": "#/components/schemas/Key"},
        "text": {"type": "string"},
        "b64": BASE64,
        "json": {"description": "Any value; Python clients read it as such."},
        "msgpack_b64": BASE64,
    },
    "additionalProperties": False,
    "minProperties": 2,
    "maxProperties": 2,
}


def openapi() -> dict[str, Any]:
    """The description of all endpoints."""
    paths: dict[str, dict[str, Any]] = {}
    for each in ENDPOINTS:
        paths.setdefault(each.path, {})[each.method.lower()] = _operation(each)
    return {
        "openapi": OPENAPI_VERSION,
        "info": {"title": "HyperCache node", "version": release()},
        "paths": paths,
        "components": {
            "schemas": {"Error": _ERROR_SCHEMA, "Item": _ITEM_SCHEMA, "Key": _KEY_SCHEMA},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{}, {"token": []}],
    }


def _operation(endpoint: Endpoint) -> dict[str, Any]:
    """Return the Operation Object of OpenAPI for an endpoint."""
    words = re.findall(r"\w+", endpoint.path)
    if endpoint.method not in ("GET", "POST"):
        words.insert(0, endpoint.method.lower())
    operation: dict[str, Any] = {}
    if endpoint.method in ("POST", "PUT"):
        operation["requestBody"] = _request_body(endpoint)
    return operation | {
        "summary": endpoint.summary,
        "operationId": "_".join(words),
        "parameters": _parameters(endpoint),
        "responses": _responses(endpoint),
    }


def _request_body(endpoint: Endpoint) -> dict[str, Any]:
    if endpoint.content == ANY:  # the body is a value
        return {"required": True, "content": {endpoint.content: {}}}
    fields = endpoint.body
    if fields is not None and endpoint.topic:
        fields = (*fields, _MEMBER)
    is_required = any(each.required for each in fields or ())
    return {"required": is_required, "content": {JSON: {"schema": _object(fields)}}}


def _parameters(endpoint: Endpoint) -> list[dict[str, Any]]:
    parameters = list(endpoint.parameters)
    if endpoint.has_key:
        schema = {"type": "string", "minLength": 1}
        key = Parameter(
            "key", "the key, percent-encoded", required=True, place="path", schema=schema
        )
        parameters.insert(0, key)
    if endpoint.topic and endpoint.method == "GET":
        parameters.append(_MEMBER)
    return [
        {
            "name": each.name,
            "in": each.place,
            "required": each.required,
            "description": each.help,
            "schema": each.as_json(),
        }
        for each in parameters
    ]


def _responses(endpoint: Endpoint) -> dict[str, Any]:
    success: dict[str, Any] = {"description": "Done."}
    if endpoint.status == HTTPStatus.OK:  # the only success with a body
        success["content"] = {endpoint.content: {}}
    responses = {str(endpoint.status): success}
    codes = {*_ALWAYS, *endpoint.failures}
    if endpoint.topic:  # the member that is named may be unknown or unreachable
        codes |= {HTTPStatus.BAD_REQUEST, HTTPStatus.SERVICE_UNAVAILABLE}
    for code in sorted(codes):
        failure: dict[str, Any] = {"description": _STATUS[code]}
        if code != HTTPStatus.NOT_MODIFIED:
            failure["content"] = {JSON: {"schema": {"$ref": "#/components/schemas/Error"}}}
        responses[str(code)] = failure
    return responses


def _object(fields: Sequence[Parameter] | None) -> Schema:
    """The schema of a JSON object with these fields; None: with any."""
    if fields is None:
        return {"type": "object"}
    return {
        "type": "object",
        "properties": {each.name: {"description": each.help, **each.as_json()} for each in fields},
        "required": [each.name for each in fields if each.required],
        "additionalProperties": False,
    }
