"""Moves the code of a node to huge pages, where Linux has them.

A request uses objects on hundreds of memory pages of 4 KiB. After each switch between processes,
the processor has to look up the address of every one of them again. On pages of 2 MiB, a node needs
about 8 % less time for a lone request. Python does not ask for them itself.

A node moves the memory that it uses before it has any records: that is mostly code. So the process
grows by 1 or 2 MB at most.
"""

import ctypes
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

PAGE_BYTES: Final = 2 << 20
"""The size of a huge page on x86-64, and on ARM with small pages of 4 KiB."""

MOVED_BYTES_MAX: Final = 64 << 20
"""Most memory that is moved. A node that starts uses 45 MB, which takes 50 ms of CPU time."""

MADV_HUGEPAGE: Final = 14
"""Linux moves the memory in the background, within minutes."""
MADV_COLLAPSE: Final = 25
"""Linux 6.1 and later moves it at once."""

_SETTING: Final = Path("/sys/kernel/mm/transparent_hugepage/enabled")
_MAPPINGS: Final = Path("/proc/self/smaps")


def use_huge_pages() -> int:
    """Ask Linux to move memory of this process to huge pages; other systems have none.

    Call it in a thread: on a busy machine the kernel may take seconds, in which other threads run.
    Nothing happens if the administrator has switched huge pages off, or if the kernel refuses.

    Returns:
        How many bytes were moved at once.
    """
    if sys.platform != "linux":
        return 0
    try:
        if "[never]" in _SETTING.read_text():
            return 0
        mappings = _MAPPINGS.read_text()
    except OSError:  # a kernel without huge pages, or a container that hides these files
        return 0
    advise = ctypes.CDLL(None).madvise
    advise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
    moved = 0
    left = MOVED_BYTES_MAX
    for start, used in used_ranges(mappings):
        size = min(used, left)
        left -= size
        advise(start, size, MADV_HUGEPAGE)
        if advise(start, size, MADV_COLLAPSE) == 0:
            moved += size
    return moved


def used_ranges(smaps: str) -> Iterator[tuple[int, int]]:
    """Find the memory that is worth moving in the text of a `smaps` file.

    This is private, writable memory without a file, of which at least half is in use. The stacks of
    threads are not: they are large, and almost unused.

    Yields:
        The first address and the size of each range of whole huge pages.
    """
    start = end = size_kb = 0
    is_private = False
    for line in smaps.splitlines():
        label, *fields = line.split()
        if not label.endswith(":"):  # a mapping begins with its range of addresses
            access, _, _, inode, *name = fields
            is_private = access == "rw-p" and inode == "0" and name in ([], ["[heap]"])
            low, _, high = label.partition("-")
            start = (int(low, 16) + PAGE_BYTES - 1) // PAGE_BYTES * PAGE_BYTES
            end = int(high, 16) // PAGE_BYTES * PAGE_BYTES
        elif label == "Size:":
            size_kb = int(fields[0])
        elif label == "Rss:" and is_private and 0 < start < end:
            resident_kb = int(fields[0])
            if 2 * resident_kb >= size_kb:
                yield start, end - start
