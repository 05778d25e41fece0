"""Serves the files of the console: plain HTML, CSS and JavaScript from the package.

They hold no data and are the same for everybody, so they need no permission. The page then asks
the same endpoints as any other program, and they check permissions. Its Content-Security-Policy
lets the browser run these files only, send requests to this node only, and turn no text into HTML.
"""

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import attrs
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

FOLDER: Final = Path(__file__).parent / "static"
INDEX: Final = "index.html"
CONTENT_TYPES: Final[Mapping[str, str]] = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
_NOT_MODIFIED: Final = 304


@attrs.frozen
class _File:
    body: bytes
    headers: Mapping[str, str]

    @classmethod
    def read(cls, path: Path) -> "_File":
        body = path.read_bytes()
        headers = {
            "content-type": CONTENT_TYPES[path.suffix],
            "content-security-policy": POLICY,
            "referrer-policy": "no-referrer",
            "cache-control": "no-cache",  # ask each time, so that a new release is seen at once
            "etag": f'"{hashlib.sha256(body).hexdigest()[:32]}"',
        }
        return cls(body, headers)

    async def answer(self, request: Request) -> Response:
        """Answer with the file, or that the browser has it already."""
        if request.headers.get("if-none-match") == self.headers["etag"]:
            return Response(status_code=_NOT_MODIFIED, headers=self.headers)
        return Response(self.body, headers=self.headers)


def console_routes() -> list[Route]:
    """The page at `/`, and its files below `/console/`."""
    files = {path.name: _File.read(path) for path in sorted(FOLDER.iterdir())}
    index = files.pop(INDEX)
    return [
        Route("/", index.answer, methods=["GET"]),
        *(Route(f"/console/{name}", each.answer, methods=["GET"]) for name, each in files.items()),
    ]
