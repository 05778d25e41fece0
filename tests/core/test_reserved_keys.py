"""A table knows at all times how many reserved keys have a value."""

import random

import pytest

from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.table import RecordTable

PARTITIONS = 4
KEYS = [start + b"%d" % number for start in (PREFIX, b"a", b"\xff\xff") for number in range(10)]


@pytest.mark.slow
def test_the_count_follows_every_kind_of_change():
    rng, table = random.Random(1), RecordTable(PARTITIONS)
    for now in range(1, 2000):
        stamp, partition = now.to_bytes(8) + bytes(8), rng.randrange(PARTITIONS)
        keys = rng.sample(KEYS, rng.choice((1, 3, 20)))
        values = rec.make(stamp, b"\1v"), rec.make(stamp, b"\1v", now + 2)
        record = rng.choice((*values, rec.tombstone(stamp), rec.absent(stamp, now)))
        table.apply_many(keys, [record] * len(keys))
        match rng.randrange(6):
            case 0:
                table.expire(now, 100)
            case 1:
                table.remove(keys[0])
            case 2:
                records = dict(table.partition(partition))
                table.drop(partition)
                if rng.getrandbits(1):
                    table.restore(partition, records)
        reserved = [key for key in KEYS if key.startswith(PREFIX)]
        held = filter(None, table.get_many(reserved))
        assert table.statistics().reserved == sum(bool(rec.value_of(each)) for each in held)
