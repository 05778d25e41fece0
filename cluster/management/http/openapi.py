"""Describes the HTTP endpoints for tools, in the form of OpenAPI."""

import re
from collections.abc import Sequence
from typing import Any, Final

from cluster.gateway.topics import BASE64, Parameter, Schema
from cluster.management.control.forwarding import MEMBER
from cluster.management.http.endpoints import ENDPOINTS, JSON, Endpoint
from cluster.parsing.option_table import release

OPENAPI_VERSION: Final = "3.1.0"
_MEMBER: Final = Parameter(MEMBER, "the member that is to answer; else the node that is asked")

_STATUS: Final = {
    304: "The value has a stamp that the client knows.",
    400: "An argument is unknown, missing or bad.",
    401: "The cluster admits only clients with an identity.",
    403: "Who asks may not do this, or a web page asks.",
    404: "Absent, deleted or expired.",
    409: "What the key holds does not allow it.",
    412: "The condition is not met; nothing was changed.",
    413: "The body is too large.",
    415: "The body has a Content-Encoding, or a charset that is not known.",
    429: "A limit was reached; try again after Retry-After.",
    500: "The node failed while it worked on this.",
    503: "Not served now.",
    504: "No answer in time.",
    507: "The nodes have no memory left for it.",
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
    failed = {JSON: {"schema": {"$ref": "#/components/schemas/Error"}}}
    done: dict[str, Any] = {"description": "Done."}
    if endpoint.status == 200:  # noqa: PLR2004 - the only one with a body
        done["content"] = {endpoint.content: {}}
    responses: dict[str, Any] = {str(endpoint.status): done}
    member = (_MEMBER,) if endpoint.topic else ()
    failures = {*_ALWAYS, *endpoint.failures, *((400, 503) if member else ())}
    for code in sorted(failures):
        content = {} if code == 304 else {"content": failed}  # noqa: PLR2004 - the code itself
        responses[str(code)] = {"description": _STATUS[code], **content}
    fields = None if endpoint.body is None else (*endpoint.body, *member)
    taken = {"POST": {JSON: {"schema": _object(fields)}}, "PUT": {endpoint.content: {}}}
    needs_body = endpoint.method == "PUT" or any(each.required for each in fields or ())
    body = {"requestBody": {"required": needs_body, "content": taken.get(endpoint.method)}}
    words = re.findall(r"\w+", endpoint.path)
    if endpoint.method not in ("GET", "POST"):
        words.insert(0, endpoint.method.lower())
    schema = {"type": "string", "minLength": 1}
    key = Parameter("key", "the key, percent-encoded", required=True, place="path", schema=schema)
    parameters = (
        *((key,) if endpoint.has_key else ()),
        *endpoint.parameters,
        *(member if endpoint.method == "GET" else ()),
    )
    return {
        **(body if endpoint.method in taken else {}),
        "summary": endpoint.summary,
        "operationId": "_".join(words),
        "parameters": [
            {
                "name": each.name,
                "in": each.place,
                "required": each.required,
                "description": each.help,
                "schema": each.as_json(),
            }
            for each in parameters
        ],
        "responses": responses,
    }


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
