"""System error messages for socket errors."""

import errno
import os
import socket


def system_text(error: OSError) -> str:
    """Return the system's message for an error, without the address that trio and asyncio add."""
    has_own_number = isinstance(error, socket.gaierror) or getattr(error, "winerror", None)
    if has_own_number or not error.errno:
        return error.strerror or str(error)
    return text_of(error.errno)


def text_of(number: int) -> str:
    """Return the message for an errno. Winsock errors have none, so return their name."""
    name = errno.errorcode.get(number, "")
    return name if name.startswith("WSA") else os.strerror(number)
