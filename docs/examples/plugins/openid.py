"""A token verifier: nodes ask an OpenID provider about each token (RFC 7662)."""

import json
import time
import urllib.parse
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import Any


class OpenIdVerifier:
    """Asks the provider whose an access token is, and for which application."""

    def __init__(
        self, issuer: str, client: str, secret_file: str, scopes: dict[str, list[str]]
    ) -> None:
        secret = Path(secret_file).read_text().strip()
        self.headers = {
            "Authorization": "Basic " + b64encode(f"{client}:{secret}".encode()).decode()
        }
        self.client, self.scopes = client, scopes  # scopes by group of the provider
        self.url = self._ask(f"{issuer}/.well-known/openid-configuration")["introspection_endpoint"]

    def verify(self, token: str) -> dict[str, object] | None:
        """Return the identity of a token, or None if it is not valid for this application."""
        found = self._ask(self.url, token=token)
        audience = found.get("aud", [])
        if isinstance(audience, str):
            audience = [audience]
        if not found["active"] or self.client not in audience:
            return None
        scopes = {scope for group in found["groups"] for scope in self.scopes.get(group, ())}
        expires = min(found["exp"], time.time() + 300)  # ask again after five minutes
        return (
            {"id": found["email"], "scopes": sorted(scopes), "expires": expires} if scopes else None
        )

    def _ask(self, url: str, **form: str) -> Any:
        data = urllib.parse.urlencode(form).encode() or None
        request = urllib.request.Request(url, data, self.headers if data else {})  # noqa: S310
        with urllib.request.urlopen(request, timeout=2) as reply:  # noqa: S310
            return json.load(reply)
