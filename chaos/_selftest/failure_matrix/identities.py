"""Access control for a run: each node has its own file with the secret, and clients need none."""

from pathlib import Path
from typing import Final

from chaos.simulated.world import SimulatedWorld
from chaos.world.base import Stop
from cluster.gateway.access.identity_file import IdentityFile

NODES: Final = 6
"""Most nodes that a run has."""
RIGHT_SECRET: Final = "0123456789abcdef" * 4
WRONG_SECRET: Final = "fedcba9876543210" * 4
RULES: Final = """\
[peer]
secret_file = "{node}.secret"

[anonymous]
scopes = ["read", "write", "admin"]
"""
OWNER_ONLY: Final = 0o600


def write_identities(folder: Path) -> str:
    """Write the files of all nodes, and return the option `auth_file`."""
    for node in (f"n{number + 1}" for number in range(NODES)):
        for suffix, text in (("toml", RULES.format(node=node)), ("secret", RIGHT_SECRET)):
            file = folder / f"{node}.{suffix}"
            file.touch(OWNER_ONLY)
            file.write_text(text, encoding="utf-8")
    return str(folder / "{node}.toml")


def spoil_secret(world: SimulatedWorld, node: str) -> Stop:
    """Write a wrong secret into the file of a running node, which reloads it."""
    _, path = _identities(world, node).paths()

    def write(secret: str) -> None:
        Path(path).write_text(secret, encoding="utf-8")
        if node in world.cluster.lives:
            _identities(world, node).reload()

    write(WRONG_SECRET)
    return lambda: write(RIGHT_SECRET)


def _identities(world: SimulatedWorld, node: str) -> IdentityFile:
    identities = world.cluster[node].node.identities
    assert isinstance(identities, IdentityFile), "the nodes of this run have access control"
    return identities
