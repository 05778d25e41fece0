"""The model of `purge_world`, with keys that are changed at level LINEARIZABLE and ordinarily.

Operations follow each other; their messages are lost or late. An answered operation is the newest
from then on: no two owners together may show an earlier one. If an owner refuses an ordinary write,
it is executed as an atomic operation, unless a majority has accepted it before.
"""

import itertools

import attrs

from cluster.core.messages.operations import Origin
from cluster.core.replicator.purging.retired_register_gc import RetiredRegisterGc
from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, hlc_of, stamp
from cluster.core.storage.table import RecordTable
from tests.core.replicator.purging import purge_world
from tests.core.replicator.purging.purge_world import NAMES, VALID_MS, ReturnedError

BODY = b"\x01v"
SLOW_MS = 300_000
"""How far the clocks of some coordinators are behind."""


@attrs.define
class Rules(purge_world.Rules):
    """Rules that can be left out."""

    gives_up: bool = True
    """If False, owners purge registers like ordinary records, each at its own time."""
    settles: bool = True
    """If False, retired registers are removed without a second wait."""
    bars: bool = True
    """If False, lower ballots are accepted in place of retired registers."""


class Register:
    """A key: the number of each operation by stamp, and the last one that was answered."""

    def __init__(self):
        self.numbers = {b"": 0}
        self.done = 0
        self.is_ended = True


class RegisterWorld(purge_world.World):
    keys = (b"register 0", b"register 1")

    def __init__(self, seed, rules=None):
        self.registers = {key: Register() for key in self.keys}
        self.promised_ms = {}
        super().__init__(seed, rules or Rules())

    def start(self, name):
        owner = super().start(name)
        owner.acceptor = owner.coordinator.acceptor
        if not self.rules.gives_up:
            owner.purge._promises = OneByOne(owner.table)
        if not self.rules.settles:
            owner.purge._retired_gc = RetiredRegisterGc(owner.table, 0, self.is_current)
        if not self.rules.bars:
            owner.acceptor._given_up = RecordTable(256).retired_registers
        return owner

    def run(self, steps):
        for _ in range(steps):
            step = self.rng.choices(
                (self.write, self.change, self.read, self.arrive, self.hint, self.begin,
                 self.finish, self.compare_all, self.work, self.wait, self.settle_promises,
                 self.restart),
                (3, 3, 2, 3, 1, 2, 2, 9, 6, 6, 1, 0.2),
            )[0]  # fmt: skip
            step()
            for owner in self.owners.values():
                owner.look(self.wall_ms)
            self.check()

    # ------------------------------------------------------------------ operations

    def reading(self, behind_ms=0):
        self.count += 1
        return (self.wall_ms - behind_ms) << 16 | self.count & 0xFFFF

    def record(self, stamped):
        soon_ms = self.wall_ms + self.rng.choice((1_000, 1_000, 30_000))
        made = (r.tombstone(stamped), r.make(stamped, BODY), r.make(stamped, BODY, soon_ms))
        return self.rng.choice(made)

    def write(self):
        """Write an ordinary record; if owners refuse it, continue with an atomic operation."""
        key = self.rng.choice(self.keys)
        record = self.record(stamp(self.reading(), 1))
        self.registers[key].numbers[record[:16]] = number = self.count
        reached = [name for name in NAMES if self.rng.random() < 0.7]
        taken = [name for name in reached if self.bring(name, key, record, Origin.CLIENT)]
        if len(taken) > 1:
            self.answered(key, record)
        for name in NAMES:
            if name not in reached:
                self.late(name, key, record, Origin.CLIENT)
                if len(taken) > 1 and self.rng.random() < 0.5:
                    self.hints.append((name, key, record))
        if len(taken) < min(2, len(reached)):
            self.propose(key, lambda stamped, _held: stamped + record[16:], number=number)

    def change(self):
        """Change a key by an atomic operation that overwrites its value."""
        key = self.rng.choice(self.keys)
        self.propose(key, lambda stamped, _held: self.record(stamped))

    def propose(self, key, made, chance=0.8, number=0):
        reading = self.reading(self.rng.choice((0, 0, 0, SLOW_MS)))
        number = number or self.count
        for _ in range(2):
            stamped = ballot(reading, 1)
            answers = {
                name: self.owners[name].acceptor.prepare(key, stamped)
                for name in NAMES
                if self.rng.random() < chance
            }
            held = [held for promised, held in answers.values() if promised <= stamped]
            for name, (promised, _) in answers.items():
                if promised <= stamped:
                    self.promised_ms[name, key] = self.wall_ms
            if len(held) > 1:
                break
            reading = max([reading, *(hlc_of(each) for each, _ in answers.values() if each)]) + 512
        else:
            return
        record = made(stamped, max(held))
        numbers = self.registers[key].numbers
        numbers.setdefault(record[:16], number)
        taken = 0
        for name in NAMES:
            if self.rng.random() < chance:
                taken += not self.owners[name].acceptor.accept(key, record, b"")
            else:
                self.late(name, key, record, None)
        if taken > 1:
            self.answered(key, record)

    def settle_promises(self, chance=0.8):
        """Let owners with old open promises write the newest record again."""
        for name, key in itertools.product(NAMES, self.keys):
            owner = self.owners[name]
            since_ms = self.promised_ms.get((name, key), 0)
            if owner.context.promises.open_promise(key) and self.wall_ms > since_ms + VALID_MS:
                self.propose(key, lambda new, held, key=key: self.renewed(key, new, held), chance)

    def renewed(self, key, stamped, held):
        """Return the same operation under another stamp; a delete if there is no record."""
        if not held:
            return r.tombstone(stamped)
        self.registers[key].numbers[stamped] = self.registers[key].numbers[held[:16]]
        return stamped + held[16:]

    def answered(self, key, record):
        known = self.registers[key]
        number = known.numbers[record[:16]]
        if number >= known.done:
            known.done, known.newest = number, record

    # ------------------------------------------------------------------ messages

    def bring(self, name, key, record, origin):
        """Deliver a record and return whether the owner took it. Without an origin it is a late
        accept.
        """
        owner = self.owners[name]
        if origin is None:
            return not owner.acceptor.accept(key, record, b"")
        return not owner.context.promises.apply([key], [record], origin)

    def deliver(self, name, key, record, origin, sender):
        if origin == Origin.HINT:
            super().deliver(name, key, record, origin, sender)
        else:
            self.bring(name, key, record, origin)

    def restart(self):
        """Restart an owner with empty memory; it also recovers open promises and retired
        registers.
        """
        before = dict(self.owners)
        super().restart()
        (name,) = (name for name in NAMES if self.owners[name] is not before[name])
        fresh = self.owners[name]
        for other in NAMES:
            if other != name:
                owner = self.owners[other]
                for key in self.keys:
                    if given_up := owner.table.retired_registers.of(key):
                        fresh.table.recover_retired(key, given_up)
                    if promised := owner.context.promises.open_promise(key):
                        fresh.context.promises.recover(key, promised)
                        self.promised_ms[name, key] = self.wall_ms

    # ------------------------------------------------------------------ what must hold

    def check(self):
        for key, known in self.registers.items():
            held = [owner.table.get(key) or b"" for owner in self.owners.values()]
            for record in held:
                if sum(record[:16] == each[:16] for each in held) > 1:
                    self.answered(key, record)
            if not known.done:
                continue
            is_ended = not r.is_visible(known.newest, self.wall_ms)
            for one, other in itertools.combinations(held, 2):
                shown = max(one, other)
                if known.numbers[shown[:16]] < known.done and not (
                    is_ended and (not shown or not r.is_visible(shown, self.wall_ms))
                ):
                    raise ReturnedError(f"{key!r}: {shown!r} is shown, {known.newest!r} was done")

    def settle(self):
        """Delete all keys, and let all owners compare for long enough to purge."""
        self.in_flight.clear()
        self.hints.clear()
        self.wall_ms += VALID_MS + 1
        for key in self.keys:
            self.propose(key, lambda stamped, _held: r.tombstone(stamped), chance=1)
        for _ in range(4):
            super().settle()
            self.settle_promises(chance=1)


class OneByOne:
    """Promises that remove a register like any other record instead of retiring it."""

    def __init__(self, table):
        self._table = table

    def open_promise(self, _key):
        return b""

    def retire_register(self, key):
        self._table.remove(key)
