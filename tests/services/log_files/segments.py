"""Segments of a log, and damaged versions of them."""

import attrs

from cluster.core.journal.frames import START, framed, frames_in
from cluster.core.log.entries import Image
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files.contents import SEAL, FrameKind, image_contents, packed_chunk
from cluster.services.log_files.reading import first_head
from tests.fuzz.changes import spoilt
from tests.services.log_files.owner import SERIES, owner_on, state_of


async def two_segments():
    """Return the segments and the state of a log that 0.11.0 has left in a compaction.

    That release wrote entries only to the new segment, whose head says where the old one ends.
    """
    disk = MemoryFiles(latency_s=0.0001)
    async with owner_on(disk) as owner:
        for _ in range(6):
            owner.commit()
            await owner.saved()
        await owner.writer.finish()
        log, old = owner.log, await disk.series(SERIES).read(1)
        image = Image(log.origin, log.applied, log.table.copy())
        owner.commit()
    head = attrs.evolve(first_head(old), number=2, previous=1, previous_bytes=len(old))
    head = attrs.evolve(head, term=image.position.term, index=image.position.index)
    (entry,) = log.entries_after(log.applied)
    chunks = [packed_chunk(FrameKind.CHUNK, entry, n) for n in range(len(entry.chunks) or 1)]
    new = START + framed(head.packed(FrameKind.HEAD), 0)
    for contents in [*chunks, next(image_contents(image, head, 200))], [SEAL]:
        new += b"".join([framed(each, len(new)) for each in contents])
    return {1: old, 2: new}, state_of(log)


def with_nonsense(rng, segment):
    """Spoil one frame of a segment, and give it a valid checksum."""
    frames = [each.content for each in frames_in(segment)]
    at = rng.randrange(1, len(frames))
    frames[at] = spoilt(rng, frames[at], frames)
    return START + b"".join(framed(each, 0) for each in frames)
