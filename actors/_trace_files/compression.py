"""Decompresses trace files that another program, such as logrotate, has compressed.

The format is detected from the file's first bytes, not from its name.
"""

import importlib
from io import BufferedReader
from types import ModuleType
from typing import Final

import attrs

from actors._errors import TraceFormatError


@attrs.frozen
class Compression:
    """A compression format.

    Attributes:
        program: The command-line tool for this format.
        magic: The first bytes of such files, which never start an uncompressed trace.
        module: The standard library module that reads it; empty if there is none.
    """

    program: str
    magic: bytes
    module: str = ""

    def refusal(self, name: str) -> TraceFormatError:
        """Return the error that asks the user to decompress the file first."""
        return TraceFormatError(f"{name}: compressed with {self.program}; unpack it first")


_COMPRESSIONS: Final = (
    Compression("gzip", b"\x1f\x8b", "gzip"),
    Compression("bzip2", b"BZh", "bz2"),
    Compression("xz", b"\xfd7zXZ\x00", "lzma"),
    Compression("zstd", b"\x28\xb5\x2f\xfd", "compression.zstd"),
    Compression("lz4", b"\x04\x22\x4d\x18"),
    Compression("lzip", b"LZIP"),
    Compression("lzop", b"\x89LZO\x00"),
    Compression("compress", b"\x1f\x9d"),
    Compression("zip", b"PK\x03\x04"),
)


def compression_of(begin: bytes) -> Compression | None:
    """Return the compression of a file that begins with these bytes, if it has one."""
    return next((each for each in _COMPRESSIONS if begin.startswith(each.magic)), None)


class Content:
    """Reads an open file, decompressing it if necessary. The caller closes the file.

    Raises:
        TraceFormatError: If this Python installation cannot decompress the file.
    """

    def __init__(self, name: str, file: BufferedReader) -> None:
        self._name = name
        self._compression = compression_of(file.peek())
        self._stream = file
        if self._compression is not None:
            self._stream = _module_for(name, self._compression).open(file)

    def read(self, bytes_max: int) -> bytes:
        """Return the next bytes; empty at the end of the file.

        Raises:
            TraceFormatError: On reaching a damaged part of a compressed file.
        """
        if self._compression is None:
            return self._stream.read(bytes_max)
        try:
            return self._stream.read1(bytes_max)  # `read` would drop good bytes before the damage
        except Exception as error:  # the modules' errors have no narrower common base
            raise TraceFormatError(
                f"{self._name}: compressed with {self._compression.program}, and damaged or "
                f"truncated: {error}"
            ) from error


def _module_for(name: str, compression: Compression) -> ModuleType:
    """Import the decompression module lazily, since Python may have been built without it."""
    if not compression.module:
        raise compression.refusal(name)
    try:
        return importlib.import_module(compression.module)
    except ImportError as error:
        raise compression.refusal(name) from error
