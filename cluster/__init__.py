"""HyperCache: a replicated, in-memory key-value store made of trio actors.

Only modules with an `__all__` are public; docs/public-api.md lists them. All others are private.
Import each name from the module that defines it. This package re-exports nothing, so importing the
pure parts (`cluster.core`) never loads the actor runtime or the network code.
"""

from typing import TYPE_CHECKING

__all__ = ["__version__"]

if TYPE_CHECKING:
    __version__: str
else:

    def __getattr__(name: str) -> str:
        """Look up the version only when it is asked for, since that reads files."""
        if name != "__version__":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from cluster.parsing.option_table import release  # noqa: PLC0415 - see above

        return release()
