"""Segments of a log, and damaged versions of them."""

from cluster.core.journal.frames import START, framed, frames_in
from cluster.services.journal.memory_files import MemoryFiles
from tests.fuzz.changes import spoilt
from tests.services.log_files.owner import SERIES, owner_on, state_of


async def two_segments():
    """Return the segments of a log in the middle of a compaction, and its state."""
    disk = MemoryFiles(latency_s=0.0001)
    for count in 6, 1:
        async with owner_on(disk) as owner:
            for _ in range(count):
                owner.commit()
                await owner.saved()
            await owner.writer.finish()
    files = disk.series(SERIES)
    assert owner.series.chain == [1, 2]
    return {number: await files.read(number) for number in (1, 2)}, state_of(owner.log)


def with_nonsense(rng, segment):
    """Spoil one frame of a segment, and give it a valid checksum."""
    frames = [each.content for each in frames_in(segment)]
    at = rng.randrange(1, len(frames))
    frames[at] = spoilt(rng, frames[at], frames)
    return START + b"".join(framed(each, 0) for each in frames)
