"""Hides a secret in the command line of this process.

Every user of the machine may be able to list all processes with their arguments.
"""

from pathlib import Path
from typing import Final

_ARG_START: Final = 45
_ARG_END: Final = 46
"""Fields of /proc/self/stat after the program's name: where the arguments are in memory."""


def hide_argument(secret: str) -> None:
    """Overwrite a secret in the arguments that the system shows; does nothing except on Linux."""
    try:
        fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
        start, end = int(fields[_ARG_START]), int(fields[_ARG_END])
    except OSError, ValueError, IndexError:
        return
    if not start < end:  # the system does not report it
        return
    import ctypes  # noqa: PLC0415 - for those who write a secret there

    shown = ctypes.string_at(start, end - start)
    hidden = secret.encode(errors="surrogateescape")
    at = shown.find(hidden)
    while at >= 0:
        ctypes.memset(start + at, ord("*"), len(hidden))
        at = shown.find(hidden, at + len(hidden))
