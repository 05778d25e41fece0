"""Proves knowledge of a secret without sending it, over a connection that others may read.

Each side generates a nonce. A proof is computed from the prover's secret, both nonces and the name
that the prover claims. A recorded proof is therefore invalid on any other connection, and for any
other client or node.

* **Tokens**: a node stores only a token's SHA-256. The client masks the token with a pad that can
  be computed only from that hash. The node removes the pad and checks the hash of the result. An
  eavesdropper thus learns nothing, and the node's file is not enough to authenticate. (SCRAM, RFC
  5802, does the same for passwords. Tokens are random, so they need no salt or iterations.)
* **Nodes** share a secret, and prove that they know it with an HMAC.

In both cases the accepting node answers with a *seal*, which proves that it knows the secret too.
"""

import hashlib
import hmac
from typing import Final

import attrs

TOKEN_CHARS_MAX: Final = 4096
"""Maximum token length. Tokens from identity providers can have a few thousand characters."""

SESSION_SECRET_BYTES: Final = 32

TOKEN_PREFIX: Final = "hct_"  # noqa: S105 - a public prefix that makes tokens recognisable
"""Prefix of the tokens that `hypercache token` generates."""

_DIGEST_BYTES: Final = 32
_NODE_TOKEN: Final = "hcn_"  # noqa: S105 - a public prefix
"""Prefix of the token with which a node sends requests to other nodes as a client."""


@attrs.frozen
class Transcript:
    """The cleartext that both sides exchange before a proof, and that the proof covers.

    Attributes:
        role: the role of the dialling side.
        caller: the cluster, id and address that the dialling side claims.
        boot: its boot id or session id.
        nonces: the nonces of the dialling side and the accepting side.
    """

    role: str
    caller: tuple[str, ...]
    boot: int
    nonces: tuple[bytes, bytes]

    def encoded(self) -> bytes:
        """Encode all fields unambiguously."""
        texts = (self.role, str(self.boot), *self.caller)
        parts = [each.encode(errors="surrogatepass") for each in texts]
        return b"".join(len(each).to_bytes(4, "big") + each for each in (*parts, *self.nonces))


def digest_of(token: str) -> bytes:
    """Return a token's hash, which is all that a node stores."""
    return hashlib.sha256(token.encode(errors="surrogatepass")).digest()


def hint_of(digest: bytes) -> bytes:
    """Return the key by which a node looks up a token's hash, without revealing the hash."""
    return hashlib.sha256(b"hypercache hint" + digest).digest()[:16]


def covered(token: str, transcript: Transcript) -> bytes:
    """Mask a token for sending."""
    plain = token.encode(errors="surrogatepass")
    return _xor(plain, _pad(digest_of(token), transcript, len(plain)))


def uncovers(shown: bytes, digest: bytes, transcript: Transcript) -> bool:
    """Return whether a masked token has this hash once it is unmasked."""
    if len(shown) > TOKEN_CHARS_MAX:
        return False
    plain = _xor(shown, _pad(digest, transcript, len(shown)))
    return hmac.compare_digest(hashlib.sha256(plain).digest(), digest)


def session_covered(secret: bytes, digest: bytes, transcript: Transcript) -> bytes:
    """Mask or unmask the secret with which a client resumes its session."""
    return _xor(secret, hmac.digest(digest, b"session" + transcript.encoded(), "sha256"))


def key_of(secret: str) -> bytes:
    """Derive the peer key from the nodes' shared secret."""
    return hashlib.sha256(b"hypercache peers" + secret.encode()).digest()


class OptionalToken(str):
    """A node's token while nodes without identities are still admitted to its cluster."""

    __slots__ = ()


def node_token(key: bytes) -> str:
    """Return the token with which nodes that share this key send each other requests as clients."""
    return _NODE_TOKEN + hmac.digest(key, b"token", "sha256").hex()


def is_known_by_hash(token: str) -> bool:
    """Return whether nodes store this token's hash, so that it never has to be sent unmasked.

    A server that still asks for it unmasked is not a node of the cluster.
    """
    return token.startswith((TOKEN_PREFIX, _NODE_TOKEN))


def proof_of(key: bytes, transcript: Transcript) -> bytes:
    """Return the proof that the dialling side has a key."""
    return hmac.digest(key, b"caller" + transcript.encoded(), "sha256")


def seal_of(key: bytes, transcript: Transcript, node_id: str, boot: int) -> bytes:
    """Return the proof that the accepting node also knows the key or the token's hash."""
    named = Transcript(node_id, (), boot, (b"", b"")).encoded()
    return hmac.digest(key, b"answer" + transcript.encoded() + named, "sha256")


def is_same(one: bytes, other: bytes) -> bool:
    """Compare two secrets in constant time."""
    return hmac.compare_digest(one, other)


def _pad(digest: bytes, transcript: Transcript, size: int) -> bytes:
    """Return a pad of at least `size` bytes, which can be derived only from the token's hash."""
    key = hmac.digest(digest, b"pad" + transcript.encoded(), "sha256")
    blocks = range(-(-size // _DIGEST_BYTES))
    return b"".join(hmac.digest(key, each.to_bytes(4, "big"), "sha256") for each in blocks)


def _xor(text: bytes, pad: bytes) -> bytes:
    size = len(text)
    number = int.from_bytes(text, "big") ^ int.from_bytes(pad[:size], "big")
    return number.to_bytes(size, "big")
