"""The system's texts for errors of sockets."""

import errno
import os
import socket


def system_text(error: OSError) -> str:
    """The system's text for an error; those of trio and asyncio repeat the address."""
    has_own_number = isinstance(error, socket.gaierror) or getattr(error, "winerror", None)
    if has_own_number or not error.errno:
        return error.strerror or str(error)
    return text_of(error.errno)


def text_of(number: int) -> str:
    """The text for the number of an error; its name if it is one of Winsock, which have none."""
    name = errno.errorcode.get(number, "")
    return name if name.startswith("WSA") else os.strerror(number)
