"""The name of this program, for usage messages and the commands that it suggests."""

import sys
from typing import Final

AS_MODULE: Final = "python -m chaos"
AS_COMMAND: Final = "hypercache chaos"
"""`hypercache` puts this name into `sys.argv[0]` before it runs the module."""


def program() -> str:
    """Return the command by which this program was invoked."""
    return AS_COMMAND if sys.argv[:1] == [AS_COMMAND] else AS_MODULE
