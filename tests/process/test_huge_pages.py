"""Which memory of a process is moved to huge pages, and that it keeps its content."""

import mmap

import pytest

from cluster.process.huge_pages import MOVED_BYTES_MAX, PAGE_BYTES, use_huge_pages, used_ranges

SMAPS = """\
55fb59381000-55fb5a2f0000 rw-p 00000000 00:00 0                          [heap]
Size:              15804 kB
KernelPageSize:        4 kB
Rss:               15796 kB
VmFlags: rd wr mr mw me ac
7f9f60021000-7f9f64000000 ---p 00000000 00:00 0
Size:              65404 kB
Rss:                   0 kB
7f9f6dfde000-7f9f6e7de000 rw-p 00000000 00:00 0
Size:               8192 kB
Rss:                   8 kB
7f9f70d00000-7f9f70e00000 rw-p 00000000 00:00 0
Size:               1024 kB
Rss:                1024 kB
7f9f71000000-7f9f71400000 rw-p 00000000 00:00 0
Size:               4096 kB
Rss:                2048 kB
7f9f72400000-7f9f72800000 rw-p 00443000 fe:00 26933                      /usr/lib/libpython3.11.so
Size:               4096 kB
Rss:                4096 kB
7ffd7a400000-7ffd7a800000 rw-p 00000000 00:00 0                          [stack]
Size:               4096 kB
Rss:                4096 kB
"""


def test_only_memory_without_a_file_that_is_in_use_is_moved():
    # Neither a stack, nor a file, nor what is smaller than a huge page.
    assert list(used_ranges(SMAPS)) == [
        (0x55FB59400000, 7 * PAGE_BYTES),
        (0x7F9F71000000, 2 * PAGE_BYTES),
    ]


@pytest.mark.slow
def test_memory_keeps_its_content():
    with mmap.mmap(-1, 4 * PAGE_BYTES, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS) as memory:
        content = bytes(range(256)) * (len(memory) // 256)
        memory[:] = content
        moved = use_huge_pages()
        assert moved % PAGE_BYTES == 0
        assert memory[:] == content


@pytest.mark.slow
def test_no_more_than_a_limit_is_moved():
    size = 2 * MOVED_BYTES_MAX
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS) as memory:
        for at in range(0, size, mmap.PAGESIZE):
            memory[at] = 1
        assert use_huge_pages() <= MOVED_BYTES_MAX
