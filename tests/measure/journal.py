"""Measures the cost of a journal: `python tests/measure/journal.py [RECORDS]`.

Prints seconds of processor time, which a busy machine affects less than wall time.
"""

import sys
import tempfile
import time
from functools import partial

import trio

from cluster.core.journal.frames import START, framed
from cluster.core.journal.replay import Moment, SegmentHead
from cluster.core.storage.clock import stamp
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Unsaved
from cluster.services.journal.contents import packed, packed_head
from cluster.services.journal.files import Directory
from cluster.services.journal.journal import WRITTEN_AT_ONCE
from cluster.services.journal.loading import load_journal

PARTITIONS = 1024
AT_ONCE = 1000


def filled(records, *, journalled):
    table = RecordTable(PARTITIONS)
    table.unsaved = Unsaved(PARTITIONS) if journalled else None
    for start in range(0, records, AT_ONCE):
        numbers = range(start, start + AT_ONCE)
        keys = [b"key-%012d" % number for number in numbers]
        table.apply_many(keys, [stamp(number, 1) + b"\x01" + bytes(100) for number in numbers])
    return table


async def save(table, directory):
    head = SegmentHead(
        number=1, cluster="c", node_id="n", boot=1, partitions=PARTITIONS, before_bytes=0
    )
    await directory.create(1, START + framed(packed_head(head), 0))
    table.unsaved.begin()
    waiting = bytearray()
    for portion in table.unsaved.portions(table):
        waiting += framed(packed(Moment(), portion), 0)
        if len(waiting) >= WRITTEN_AT_ONCE:
            await directory.append(1, bytes(waiting))
            waiting.clear()
    await directory.append(1, bytes(waiting))
    await directory.sync(1)


def timed(what, function):
    began_s = time.process_time()
    result = function()
    sys.stdout.write(f"{time.process_time() - began_s:6.2f} s  {what}\n")
    return result


def main(records):
    sys.stdout.write(f"{records:,} records of 16 and 117 bytes\n")
    timed("write them without a journal", partial(filled, records, journalled=False))
    table = timed("note what has changed as well", partial(filled, records, journalled=True))
    with tempfile.TemporaryDirectory() as path:
        directory = Directory(path)
        timed("save them", partial(trio.run, save, table, directory))
        who = {"cluster": "c", "node_id": "n", "partitions": PARTITIONS}
        load = partial(load_journal, directory, **who, replication_factor=3, warn=print)
        timed("load them", partial(trio.run, load))
        directory.close()


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 1_000_000)
