"""Whether this system has the calls of Unix.

Node processes and their files need them. Clients, simulations and nodes in threads do not.
"""

import signal
from typing import Final

from cluster.errors import ConfigError

IS_UNIX: Final = hasattr(signal, "SIGHUP")


def require_unix(what: str, instead: str = "on Windows, run it in WSL or a container") -> None:
    """Refuse what cannot work on this system.

    Raises:
        ConfigError: one sentence, which ends with the advice `instead`.
    """
    if not IS_UNIX:
        raise ConfigError(f"{what} needs Linux or macOS: {instead}")
