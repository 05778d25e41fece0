"""An owner of one database on a simulated disk, with a model of what a restart must find."""

import errno
import random
from contextlib import asynccontextmanager
from types import SimpleNamespace

import attrs
import msgpack
import trio

from cluster.core.journal.startup_state import FoundJournal
from cluster.core.journal.upkeep import Upkeep
from cluster.core.log.changes import CLEAR, apply_chunk
from cluster.core.log.entries import START, Image, LogEntry, Position
from cluster.core.log.table import RowTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.journal.loading import LoadedJournal
from cluster.services.log_files.series import load_logs, series_name
from cluster.services.log_files.writer import SMALL_LIMITS, LogWriter

DATABASE = 16
SERIES = series_name(DATABASE)
EMPTY = 0, START, {}


async def load(disk, node="n1"):
    """Return the series of the database, and the warnings."""
    warnings = []
    journal = LoadedJournal(FoundJournal(), Upkeep({}), disk)
    return (await load_logs(journal, "c", node, warnings.append))[DATABASE], warnings


def table_of(rows):
    table = RowTable()
    table.change(rows)
    return table


def state_of(log):
    """Return the origin, the last position and the rows there."""
    table = log.table.copy()
    for entry in log.entries_after(log.applied):
        for chunk in entry.chunks:
            apply_chunk(table, chunk)
    rows = {k: v for leaf in table.packed_leaves() for k, v in msgpack.unpackb(leaf).items()}
    return log.origin, log.last, rows


class Owner:
    """Uses a `LogWriter` as a replica does.

    Attributes:
        states: those that a restart may find, oldest first. The first one was reported last.
    """

    def __init__(self, series, rng, limits=SMALL_LIMITS):
        self.series, self.log, self.rng, self.limits = series, series.log, rng, limits
        self.states = [state_of(self.log)]
        self.term, self.queued_elsewhere = self.log.last.term, 0
        self.reported, self.lines, self.registry = None, [], Registry()

    @asynccontextmanager
    async def running(self):
        """Run a new writer, like one incarnation of the actor."""
        async with trio.open_nursery() as nursery:
            self.tasks = nursery
            ctx = SimpleNamespace(
                now=trio.current_time,
                start_task=nursery.start_soon,
                ref=SimpleNamespace(hand_over=self._hand_over),
            )
            node = SimpleNamespace(
                refs=SimpleNamespace(journal=None),
                node_id="n1",
                registry=self.registry,
                log=lambda *line: self.lines.append(line),
                environment=SimpleNamespace(wall_ms=lambda: int(1000 * trio.current_time()) + 1),
            )
            self.writer = LogWriter(
                ctx,
                node,
                "c",
                self.series,
                self._on_report,
                self.limits,
                lambda: self.queued_elsewhere + self.writer.queued_bytes,
            )
            self._give_image()
            yield self
            nursery.cancel_scope.cancel()

    def _hand_over(self, _news, **_):
        """Like an actor, which is sometimes busy."""

        async def later():
            await trio.sleep(0.002)
            self.writer.deliver()

        if self.rng.random() < 0.2:
            self.tasks.start_soon(later)
        else:
            self.writer.deliver()

    def _on_report(self, position):
        if position is None:
            self._give_image()
            return
        self.reported = position
        found = [state[:2] for state in self.states].index((self.log.origin, position))
        del self.states[:found]

    def _give_image(self):
        log = self.log
        if self.writer.wants_image and log.origin:
            image = Image(log.origin, log.applied, log.table.copy())
            entries = [*log.entries_after(log.applied)]
            self.writer.begin(attrs.evolve(image, entries=entries), continues=True)

    def rows(self, count):
        rng = self.rng
        keys = (b"key %d" % rng.randrange(120) for _ in range(count))
        return {key: rng.randbytes(rng.randrange(1, 20)) for key in keys}

    def copy(self, origin=None, count=110, rows=None):
        """Replace the log, as by a copy from a leader."""
        self.term += 1
        position = Position(self.term, self.log.last.index + 5)
        image = Image(origin or self.log.origin or 1, position, table_of(rows or self.rows(count)))
        self.log.install(attrs.evolve(image, table=image.table.copy()))
        self.states.append(state_of(self.log))
        self.writer.begin(image, continues=False)

    def commit(self, chunks=None, *, replaces=False):
        """Append an entry, maybe in place of an uncommitted one."""
        log, rng, previous = self.log, self.rng, self.log.last
        if replaces and log.applied != log.last:
            self.term += 1
            previous = log.applied
        if chunks is None:
            counts = rng.choices((1, 3, 9), k=rng.choice((0, 1, 1, 1, 4)))
            chunks = [msgpack.packb(self.rows(n) | dict.fromkeys(self.rows(1))) for n in counts]
            chunks = [CLEAR, *chunks] if rng.random() < 0.01 else chunks
        entry = LogEntry(previous, Position(self.term, previous.index + 1), previous.index, chunks)
        assert log.accept(entry)
        while log.apply_some():
            pass
        self.states.append(state_of(log))
        self.writer.append(entry)

    def delete(self):
        self.log.install(Image(0, START, RowTable()))
        self.states.append(EMPTY)
        self.writer.delete()

    async def saved(self):
        with trio.fail_after(30):
            while self.reported != self.log.last or self.writer.failure:  # noqa: ASYNC110
                await trio.sleep(0.001)

    async def check_power_cut(self, disk):
        """Load a copy of the disk as a power cut would leave it now."""
        states, copy = [*self.states], disk.after_crash(self.rng)
        copy.latency_s = 0.0
        series, warnings = await load(copy)
        assert not warnings, "a power cut is no damage"
        # While a log is deleted, an earlier state may remain. This node is not an owner then.
        assert state_of(series.log) in states or EMPTY in states[1:], "a reported entry is lost"

    async def act(self, disk):
        """Do one random thing to the log or the disk."""
        rng = self.rng
        draw = rng.random()
        if not self.log.origin or draw < 0.02:
            self.copy(rng.choice((None, None, self.term + 2)))
        elif draw < 0.025:
            self.delete()
        elif draw < 0.06:
            fault = rng.choice(((0, errno.EIO), (0, errno.ENOSPC), (0.2, 0), (0.002, errno.EIO)))
            self.faults.start_soon(_break, disk, fault, rng.choice((0.001, 0.004, 0.1)))
        else:
            self.commit(replaces=draw < 0.15)
        await trio.sleep(rng.choice((0, 0.001, 0.003, 0.01)) if rng.random() < 0.96 else 1)


async def _break(disk, fault, duration_s):
    end = disk.break_down(*fault)
    await trio.sleep(duration_s)
    end()


def before_each_access(files, check):
    async def checked_wait(**options):
        check()
        await wait(**options)

    wait, files._wait = files._wait, checked_wait


async def live(disk, seed, lives=3, steps=60):
    """Run through random events and power cuts, and try a power cut after each disk access."""
    rng = random.Random(seed)
    for _ in range(lives):
        series, warnings = await load(disk)
        assert not warnings
        owner = Owner(series, rng)
        owner.term += 100
        files, wait = series.files, series.files._wait

        async with trio.open_nursery() as owner.faults:

            async def checked_wait(owner=owner, disk=disk, wait=wait, **options):
                owner.faults.start_soon(owner.check_power_cut, disk)
                await wait(**options)

            files._wait = checked_wait
            for _ in range(rng.choice((1, 1, 2))):  # the actor may crash
                async with owner.running():
                    for _ in range(steps):
                        await owner.act(disk)
                    if owner.log.origin and rng.getrandbits(1):
                        await owner.saved()
                        await trio.sleep(3)
                        assert len(await files.sizes()) == 1, "all older segments are removed"
            await owner.check_power_cut(disk)
        disk = disk.after_crash(rng)
    return disk


@asynccontextmanager
async def owner_on(disk, limits=SMALL_LIMITS):
    """Run an owner whose log is saved."""
    series, warnings = await load(disk)
    assert not warnings
    async with Owner(series, random.Random(1), limits).running() as owner:
        if not owner.log.origin:
            owner.copy()
        await owner.saved()
        yield owner
