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

    def early(writer, number, contents):
        if (tail := writer._intact_tail()) and tail.entries:
            writer._report(tail.entries[0].position)
        yield from append(writer, number, contents)

    patch.setattr(LogWriter, "_append", early)


def reports_before_the_end_mark(patch):
    extend = LogWriter._extend

    def early(writer, draft, contents):
        yield from extend(writer, draft, contents)
        if draft is writer._draft and writer._tail is None:
            writer._report(draft.backlog.position)

    patch.setattr(LogWriter, "_extend", early)


def deletes_before_the_end_mark(patch):
    create = LogWriter._create

    def early(writer, draft):
        writer._series.chain, writer._tail = [], None
        yield from create(writer, draft)

    patch.setattr(LogWriter, "_create", early)


def ends_a_draft_without_the_reported_entries(patch):
    extend = LogWriter._extend

    def hasty(writer, draft, contents):
        if tail := writer._intact_tail():
            draft.backlog.note_saved(max(0, len(draft.backlog.entries) - len(tail.entries)))
        yield from extend(writer, draft, contents)

    patch.setattr(LogWriter, "_extend", hasty)


def continues_without_a_repair(patch):
    patch.setattr(LogSeries, "repair", LogSeries.remove_drafts)


@pytest.mark.slow
@pytest.mark.parametrize(
    "plant",
    [
        reports_before_the_sync,
        reports_before_the_end_mark,
        deletes_before_the_end_mark,
        ends_a_draft_without_the_reported_entries,
        continues_without_a_repair,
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
