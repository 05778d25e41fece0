"""Keeps old exports: the latest ones for `--keep`, and one that has far more keys than the new one.

A nightly export also runs after a cluster has lost its keys, when the old file is their only copy.
Clients have usually written some new keys by then, so the new file need not be empty.
"""

import gzip
import itertools
import zlib
from pathlib import Path
from typing import Final

from cluster.cli.backups.json_lines import check_encoding, is_json_lines, parts_in
from cluster.core.journal.frames import Damage
from cluster.core.types import VALUE_BYTES_MAX, CoreError
from cluster.management.exports.export_file import check_start, is_export, parts_of
from cluster.management.exports.unpacking import GZIP_START, START_BYTES, unpacked
from cluster.services.journal.paged_file import PagedFile

SHRINK_FACTOR: Final = 2
"""An old file is kept if it has more than so many times the keys of the new one."""
KEPT_MAX: Final = 3
"""Most old files beside one export. Further ones take the last place, so the first ones stay."""


def kept_files(path: Path) -> list[Path]:
    """Return the names under which `keep_if_fuller` keeps old files."""
    return [Path(f"{path}.kept-{number}") for number in range(1, KEPT_MAX + 1)]


def keep_if_fuller(path: Path, new_keys: int, new_bytes: int) -> str:
    """Rename a file if its successor lacks most of its keys; returns a warning then, else "".

    Raises:
        OSError: it cannot be renamed.
    """
    old_bytes = path.stat().st_size
    if new_keys and old_bytes <= new_bytes:  # most nights need not read the old file
        return ""
    try:
        old_keys = _keys_in(path)
        is_fuller = old_keys > SHRINK_FACTOR * new_keys
        had = f"had {old_keys}"
    except OSError, CoreError:
        is_fuller = old_bytes > SHRINK_FACTOR * new_bytes
        had = "is much larger"
    if not is_fuller:
        return ""
    places = kept_files(path)
    kept = next((each for each in places if not each.exists()), places[-1])
    path.replace(kept)
    return (
        f"the new {path} has {new_keys} keys, and the old one {had}, so it stays as {kept}: if "
        "the cluster has lost keys, import that with --skip-existing; otherwise delete it"
    )


def rotate(path: Path, count: int) -> None:
    """Rename FILE to FILE.1, FILE.1 to FILE.2 and so on, so that a new FILE makes `count` files.

    A number is skipped if its file is no export.

    Raises:
        OSError: one cannot be renamed.
    """
    numbered = (Path(f"{path}.{number}") for number in itertools.count(1))
    files = [path, *itertools.islice(filter(is_replaceable, numbered), count - 1)]
    # Stop at a gap, so that repeating an interrupted rotation drops no further file.
    last = next((at for at, each in enumerate(files) if not each.exists()), count - 1)
    for at in range(last, 0, -1):
        files[at - 1].replace(files[at])


def is_replaceable(path: Path) -> bool:
    """Return whether a file is absent, or begins like an export in any format."""
    if not path.is_file():
        return not path.exists()
    try:
        with path.open("rb") as file:
            is_packed = file.peek().startswith(GZIP_START)
            start = (gzip.GzipFile(fileobj=file) if is_packed else file).read(START_BYTES)
    except OSError, EOFError, zlib.error:
        return False
    return not start or is_export(start) or is_json_lines(start)


def _keys_in(path: Path) -> int:
    """Count the readable keys of an export in any format; damage only lowers the count.

    Raises:
        CoreError: it is no export that this release reads.
        OSError: it cannot be read or unpacked.
    """
    with (
        path.open("rb") as file,
        unpacked(PagedFile(file.fileno()), lambda _: None, _check_format) as data,
    ):
        _check_format(data[:START_BYTES])
        if is_export(data):
            return sum(part.key_count for part in parts_of(data) if not isinstance(part, Damage))
        check_encoding(data)
        parts = parts_in(data, 0, VALUE_BYTES_MAX, wall_ms=lambda: 0, leave_out=lambda *_: None)
        return sum(part.key_count for part in parts)


def _check_format(start: bytes) -> None:
    if start and not is_json_lines(start):
        check_start(start)
