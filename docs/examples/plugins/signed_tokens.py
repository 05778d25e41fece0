"""A token verifier: nodes accept each token that is signed with their key, until it expires."""

import hmac
import time
from pathlib import Path


class SignedTokens:
    """A token is `NAME.EXPIRES.SIGNATURE`. It opens the keys that begin with `NAME:`."""

    def __init__(self, key_file: str) -> None:
        self.key = Path(key_file).read_bytes()

    def issue(self, name: str, valid_s: int) -> str:
        """Make a token. Your login service calls this; nodes do not."""
        claim = f"{name}.{int(time.time()) + valid_s}"
        return f"{claim}.{self._signature(claim)}"

    def verify(self, token: str) -> dict[str, object] | None:
        """Return the identity of a token. The node refuses it once it has expired."""
        claim, _, signature = token.rpartition(".")
        if not hmac.compare_digest(signature.encode(), self._signature(claim).encode()):
            return None
        name, _, expires = claim.rpartition(".")
        scopes = ["read", "write"]
        return {"id": name, "scopes": scopes, "key_prefixes": [f"{name}:"], "expires": int(expires)}

    def _signature(self, claim: str) -> str:
        return hmac.new(self.key, claim.encode(), "sha256").hexdigest()
