"""Members that become void while they are away, and get their replicas back.

The steps `ring n1 void3` and `ring n3 return` stand in for `AbsenceWatch`, at any moment: the
member may well be running, and hear of some rings only. Users must notice nothing, so the judge
knows nothing of it.
"""

import random
from collections.abc import Hashable, Iterator

from chaos._selftest.explore.calls import PARTITION_OF, value_in
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import WorldPart

_CALLS = ("set", "set", "delete", "delete", "get", "incr")


class Absence(WorldPart):
    """Draws the moves of a long absence. It needs the part `purging` beside it."""

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Take the next stage: an owner of `x` leaves, the others purge, or it returns."""
        view = self.world.view
        if view.is_changing:
            yield from self._end_change(rng)
        elif not view.void:
            leave = self._leave if rng.randrange(8) else self._leave_with_late_write
            yield from leave(rng, rng.choice(view.holders[PARTITION_OF["x"]]))
        elif not rng.randrange(5):
            yield from self._return_unnoticed(rng, min(view.void))
        elif not rng.randrange(5):
            yield from self._return_and_forget(rng, min(view.void))
        elif not rng.randrange(6):
            yield from self._restart_holder(rng)
        elif rng.randrange(2):
            yield from self._purge(rng)
        else:
            yield from self._return(rng, min(view.void))

    def _call(self, rng: random.Random, callers: list[str], kind: str = "") -> Iterator[Step]:
        kind = kind or rng.choice(_CALLS)
        yield kind, rng.choice(callers), "x", "L" if kind == "incr" else rng.choice("QQL")

    def _others(self, absent: str) -> list[str]:
        return [name for name in self.world.names if name != absent]

    def _on_all_links(self, how: str, absent: str) -> Iterator[Step]:
        """Play `suspect` or `trust` between a node and all others."""
        for name in self._others(absent):
            yield from ((how, name, absent), (how, absent, name))

    def _leave(self, rng: random.Random, absent: str) -> Iterator[Step]:
        """Let an owner have a record that another one may lack, and begin to make it void."""
        others = self._others(absent)
        missing = rng.choice(others)
        yield from [("suspect", absent, missing)] * rng.randrange(2)
        yield from self._call(rng, [absent], "set")
        cut_off = [*self._on_all_links("suspect", absent)]
        stays_connected: list[Step] = []  # as with a full disk
        leaves = rng.choice(([("kill", absent)], cut_off, cut_off, cut_off, stays_connected))
        begins = ("ring", rng.choice(others), "void" + absent[1])
        yield from [*leaves, begins] if rng.randrange(3) else [begins, *leaves]
        if rng.randrange(4):
            yield from self._end_change(rng)

    def _leave_with_late_write(self, rng: random.Random, absent: str) -> Iterator[Step]:
        """Send a write to an owner as it becomes void; purge its delete, and let it return."""
        others = self._others(absent)
        driver = rng.choice(others)
        yield "ring", driver, "void" + absent[1]
        yield from (("pull", name) for name in others)
        yield from (("gather",), ("set", driver, "x", "O"), ("ring", driver, "finish"))
        yield "delete", driver, "x", "Q"
        yield from self._compare_and_purge(self.world.owners_of("x"))
        yield from (("ring", absent, "return"), ("pull", absent))

    def _compare_and_purge(self, holders: list[str]) -> Iterator[Step]:
        digits = "".join(name[1] for name in holders)
        yield from [("age",), ("compare", digits)] * 2
        yield "purge", digits

    def _end_change(self, rng: random.Random) -> Iterator[Step]:
        """Pull and finish, perhaps with a call or a restart in between; or cancel."""
        world = self.world
        target = [each.id for each in world.view.target if not each.is_void]
        if not target:
            return
        for name in rng.sample(target, len(target)):
            if not rng.randrange(4):
                yield from self._call(rng, world.names)
            yield "pull", name
        if not rng.randrange(6):
            yield from self._restart(rng.choice(target))
        driver = rng.choice(target)
        if not rng.randrange(4):  # its messages are made for this ring, and leave in the next one
            yield from (("gather",), ("set", driver, "x", "O"))
        yield "ring", driver, "finish" if rng.randrange(8) else "cancel"
        if rng.randrange(2):
            yield from self._restart_holder(rng)

    def _restart(self, name: str) -> Iterator[Step]:
        yield from (("kill", name), ("start", name), ("pull", name))

    def _restart_holder(self, rng: random.Random) -> Iterator[Step]:
        """Let an owner of `x` lose its memory, so that the others have to have each write."""
        holders = list(self.world.view.holders[PARTITION_OF["x"]])
        yield from self._restart(rng.choice(holders))
        yield from self._call(rng, holders, "get")

    def _purge(self, rng: random.Random) -> Iterator[Step]:
        """Let the remaining owners purge a delete; the void member may return then."""
        holders = list(self.world.view.holders[PARTITION_OF["x"]])
        yield from self._call(rng, holders, "delete")
        for _ in range(rng.choice((1, 2))):
            yield from self._compare_and_purge(holders)
        if rng.randrange(2):
            yield from self._return(rng, min(self.world.view.void, default=holders[0]))

    def _return(self, rng: random.Random, absent: str) -> Iterator[Step]:
        """Let the void member return and take its place, perhaps while another owner is away."""
        others = self._others(absent)
        yield "start", absent
        if not rng.randrange(3):
            yield from self._call(rng, [absent])
        yield from self._on_all_links("trust", absent)
        yield from self._call(rng, [absent], "get")
        driver, second = rng.sample(others, 2)
        is_second_away = not rng.randrange(3)
        if is_second_away:
            yield from self._call(rng, others, "set")
            yield from self._on_all_links("suspect", second)
        if rng.randrange(2 if is_second_away else 4):
            yield "ring", absent, "return"
            yield from self._call(rng, [absent, *others])
            yield "pull", absent
        else:  # by a change, which a saved ring may contain
            yield "ring", driver, "void" + second[1] * is_second_away
            yield from self._end_change(rng)
        if not rng.randrange(3):
            yield from self._restart(driver)
        yield from (("repair", absent, name, "x") for name in others if not rng.randrange(3))
        yield from self._call(rng, [absent], "get")

    def _return_and_forget(self, rng: random.Random, absent: str) -> Iterator[Step]:
        """Let the member return, take a write and restart, perhaps with the ring before."""
        others = self._others(absent)
        bystanders = [name for name in others if name not in self.world.owners_of("x")]
        unaware = bystanders[: rng.choice((0, 1, 1))]
        aware = [name for name in others if name not in unaware]
        partner, missing = rng.sample(aware, 2)
        yield "start", absent
        yield from self._on_all_links("trust", absent)
        yield from (("pause", name) for name in unaware)
        yield from (("ring", absent, "return"), ("pull", absent), ("suspect", partner, missing))
        yield from self._call(rng, [partner], "set")
        yield from (("kill", absent), ("start", absent, *unaware))
        yield from (("suspect", absent, partner), ("pull", absent))
        yield from self._call(rng, [absent], "get")
        yield from (("resume", name) for name in unaware)

    def _return_unnoticed(self, rng: random.Random, absent: str) -> Iterator[Step]:
        """Let a write span the return, and the others purge its delete before they hear of that."""
        others = self._others(absent)
        yield "start", absent
        yield from self._on_all_links("trust", absent)
        yield from (("hold", name, absent, "1") for name in others)  # the stamps are read first
        yield "set", absent, "x", "Q"
        yield from (("hold", absent, name) for name in others)
        yield "ring", absent, "return"
        yield from self._on_all_links("suspect", absent)
        holders = [name for name in self.world.owners_of("x") if name != absent]
        yield from (("get", holders[0], "x", "Q"), ("delete", holders[0], "x", "Q"))
        yield from self._compare_and_purge(holders)
        yield from (("heal",), ("pull", absent))
        yield from self._call(rng, [absent], "get")

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name the stage. It is dangerous if a void member has a value that the owners lack."""
        world, view = self.world, self.world.view
        if not view.placeholders:
            return
        holders = [world.nodes.get(name) for name in view.holders[PARTITION_OF["x"]]]
        is_purged = all(node is not None and not node.record("x") for node in holders)
        void = [node for name, node in world.nodes.items() if name in view.void]
        has_value = any(value_in(node.record("x")) for node in void)
        lag = max((view.epoch - node.view.epoch for node in void), default=0)
        stage = ("void", view.is_changing, len(view.void), is_purged, has_value, min(lag, 3))
        yield stage, 2 + is_purged + 2 * (is_purged and has_value)
