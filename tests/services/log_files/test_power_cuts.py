"""A restart finds every reported position, whatever the disk does and whenever the power fails."""

import pytest

from actors.testing import virtual
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files.series import LogSeries
from cluster.services.log_files.writer import LogWriter
from tests.services.log_files.owner import live


@pytest.mark.parametrize(
    "seeds",
    [
        range(1),
        pytest.param(range(1, 6), marks=pytest.mark.slow),
        pytest.param(range(6, 100), marks=pytest.mark.nightly),
    ],
)
@virtual(horizon_s=1e6)
async def test_a_power_cut_at_any_step_keeps_all_reported_entries(seeds):
    for seed in seeds:
        await live(MemoryFiles(latency_s=0.001), seed)


def reports_before_the_sync(patch):
    append = LogWriter._append

    def early(writer, generation, contents):
        if writer._leads_up:
            writer._report(generation.position)
        yield from append(writer, generation, contents)

    patch.setattr(LogWriter, "_append", early)


def reports_before_the_end_mark(patch):
    take = LogWriter._take

    def early(writer, generation):
        writer._leads_up = True
        return take(writer, generation)

    patch.setattr(LogWriter, "_take", early)


def deletes_before_the_end_mark(patch):
    remove = LogSeries.remove_unused
    note = LogWriter._note_progress

    def early(writer, generation, contents):
        if generation.continues:
            writer._series.chain = [writer._series.writing]
            writer._ctx.start_task(writer._beside_writes, lambda: remove(writer._series), name="")
        return note(writer, generation, contents)

    patch.setattr(LogWriter, "_note_progress", early)


def continues_after_a_failure(patch):
    note = LogWriter._note_failure

    def forgetful(writer, error):
        note(writer, error)
        writer._leads_up = bool(writer._series.chain)

    patch.setattr(LogWriter, "_note_failure", forgetful)


@pytest.mark.slow
@pytest.mark.parametrize(
    "plant",
    [
        reports_before_the_sync,
        reports_before_the_end_mark,
        deletes_before_the_end_mark,
        continues_after_a_failure,
    ],
)
@virtual(horizon_s=1e6)
async def test_a_planted_bug_is_caught(plant, monkeypatch):
    async def run_seeds():
        for seed in range(10):
            await live(MemoryFiles(latency_s=0.001), seed)

    plant(monkeypatch)
    with pytest.raises(ExceptionGroup) as caught:
        await run_seeds()
    assert caught.group_contains(AssertionError, match="entry is lost|is no damage")
