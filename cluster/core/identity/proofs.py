"""Proves knowledge of a secret without sending it, on a connection that others may read.

Both sides draw a nonce, a random number that is used only once. A side computes its proof from its
secret, both nonces, and the name that it gives itself. So a recorded proof is not valid on any
other connection, nor for any other client or node.

* **Tokens**: a node knows only their SHA-256. The client masks the token with a pad that can be
  computed only with that hash. The node removes the pad and checks that the hash of the result is
  right. So a reader of the connection learns nothing, and a reader of the node's file cannot
  authenticate with it. (SCRAM, RFC 5802, does the same for passwords; tokens are random, so they
  need neither salt nor rounds.)
* **Nodes** share a secret, and prove that they know it with an HMAC.

In both cases the node that was dialled answers with a seal. It proves to the dialling side that it
has reached a node that knows the secret, too.
"""

import hashlib
import hmac
from typing import Final

import attrs

TOKEN_CHARS_MAX: Final = 4096
"""Longest token. Those of identity providers have a few thousand characters."""

SESSION_SECRET_BYTES: Final = 32

TOKEN_PREFIX: Final = "hct_"  # noqa: S105 - by which people, scanners and clients recognise one
"""Prefix of the tokens that `hypercache token` makes."""

_DIGEST_BYTES: Final = 32
_NODE_TOKEN: Final = "hcn_"  # noqa: S105 - what such tokens begin with
"""Prefix of the token with which a node sends requests to other nodes as a client."""


@attrs.frozen
class Transcript:
    """The cleartext that both sides have sent before a proof, and that the proof covers.

    Attributes:
        role: role of the dialling side.
        caller: cluster, id and address that the dialling side has sent about itself.
        boot: its boot, or session.
        nonces: that of the dialling side, and that of the accepting side.
    """

    role: str
    caller: tuple[str, ...]
    boot: int
    nonces: tuple[bytes, bytes]

    def encoded(self) -> bytes:
        """Encode all fields, so that different values never have the same encoding."""
        texts = (self.role, str(self.boot), *self.caller)
        parts = [each.encode(errors="surrogatepass") for each in texts]
        return b"".join(len(each).to_bytes(4, "big") + each for each in (*parts, *self.nonces))


def digest_of(token: str) -> bytes:
    """Return the hash of a token, which is all that a node stores of it."""
    return hashlib.sha256(token.encode(errors="surrogatepass")).digest()


def hint_of(digest: bytes) -> bytes:
    """Return the hint by which a node finds the hash of a token; it does not reveal the hash."""
    return hashlib.sha256(b"hypercache hint" + digest).digest()[:16]


def covered(token: str, transcript: Transcript) -> bytes:
    """Mask a token, so that its owner can send it."""
    plain = token.encode(errors="surrogatepass")
    return _xor(plain, _pad(digest_of(token), transcript, len(plain)))


def uncovers(shown: bytes, digest: bytes, transcript: Transcript) -> bool:
    """Whether a masked token is the one with this hash."""
    if len(shown) > TOKEN_CHARS_MAX:
        return False
    plain = _xor(shown, _pad(digest, transcript, len(shown)))
    return hmac.compare_digest(hashlib.sha256(plain).digest(), digest)


def session_covered(secret: bytes, digest: bytes, transcript: Transcript) -> bytes:
    """Mask the secret with which a client resumes its session, or unmask a masked one."""
    return _xor(secret, hmac.digest(digest, b"session" + transcript.encoded(), "sha256"))


def key_of(secret: str) -> bytes:
    """Derive the key that nodes use from a secret that they share."""
    return hashlib.sha256(b"hypercache peers" + secret.encode()).digest()


def node_token(key: bytes) -> str:
    """Return the token with which nodes that share this key send each other requests as clients."""
    return _NODE_TOKEN + hmac.digest(key, b"token", "sha256").hex()


def is_known_by_hash(token: str) -> bool:
    """Whether nodes store the hash of this token, so that it never has to be sent unmasked.

    A program that requests it unmasked all the same is no node of the cluster.
    """
    return token.startswith((TOKEN_PREFIX, _NODE_TOKEN))


def proof_of(key: bytes, transcript: Transcript) -> bytes:
    """Return the proof that the dialling side has a key."""
    return hmac.digest(key, b"caller" + transcript.encoded(), "sha256")


def seal_of(key: bytes, transcript: Transcript, node_id: str, boot: int) -> bytes:
    """Return the proof that the dialled node has the key, too, or knows the hash of the token."""
    named = Transcript(node_id, (), boot, (b"", b"")).encoded()
    return hmac.digest(key, b"answer" + transcript.encoded() + named, "sha256")


def is_same(one: bytes, other: bytes) -> bool:
    """Whether two secrets are equal; the time that this takes does not depend on them."""
    return hmac.compare_digest(one, other)


def _pad(digest: bytes, transcript: Transcript, size: int) -> bytes:
    """Return at least `size` bytes to mask a token with; only its hash can produce them."""
    key = hmac.digest(digest, b"pad" + transcript.encoded(), "sha256")
    blocks = range(-(-size // _DIGEST_BYTES))
    return b"".join(hmac.digest(key, each.to_bytes(4, "big"), "sha256") for each in blocks)


def _xor(text: bytes, pad: bytes) -> bytes:
    size = len(text)
    number = int.from_bytes(text, "big") ^ int.from_bytes(pad[:size], "big")
    return number.to_bytes(size, "big")
