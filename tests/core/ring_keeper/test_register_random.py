"""Rings that change again and again while messages are late and nodes restart.

The model (`register_model`) has one decision; here one follows the other, with other members each
time. A restarted node hears of any earlier ring first.
"""

import random

import pytest

from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring.messages import RingAccept, RingPrepare
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.values import quorum
from tests.core.ring_keeper import left_out
from tests.core.ring_keeper.register_model import UnsoundError, founded, member

NAMES = "abcde"
STEPS = 600
SETTLING_ROUNDS_MAX = 400
LATE_MAX = 60
"""The most late messages that are kept for a later delivery."""


class Play:
    """A random schedule, drawn from a seed."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        ring = founded(NAMES[: self.rng.randint(1, 4)])
        self.history = {1: ring}
        self.boots = 0
        self.epoch_before_restart = dict.fromkeys(NAMES, 0)
        self.nodes = {name: self.start_node(name, ring, founder=True) for name in NAMES}
        self.late = []

    def start_node(self, name, ring, *, founder=False):
        self.boots += 1
        register = RingConsensus(name, self.boots)
        register.enter(ring, founded=founder)
        return register

    # ------------------------------------------------------------------ what happens

    def step(self):
        """Let one random thing happen; the rarest ones end a start or restart a node."""
        name = self.rng.choice(NAMES)
        register = self.nodes[name]
        draw = self.rng.random()
        if draw < 0.65:
            self.deliver()
        elif draw < 0.85:
            self.ask(register)
        elif draw < 0.93:
            self.propose_if_idle(register)
        elif draw < 0.97:
            self.pass_on_ring(register, self.nodes[self.rng.choice(NAMES)])
        elif draw < 0.98:
            self.catch_up(register)
        elif self.may_restart(name):
            self.epoch_before_restart[name] = max(
                self.epoch_before_restart[name], register.ring.epoch * register.confirmed
            )
            self.nodes[name] = self.start_node(name, self.rng.choice(list(self.history.values())))
        self.check_and_adopt_decisions()

    def ask(self, register):
        if register.is_preempted and self.rng.random() < 0.3:
            register.retry()
        for to, question in register.questions():
            self.send(register, to, question)

    def send(self, sender, to, message):
        """Queue a message for a later delivery; one in five is lost."""
        if self.rng.random() < 0.8:
            self.late.append((sender.own, sender.boot, to, message))
        if len(self.late) > LATE_MAX:
            self.late.pop(self.rng.randrange(LATE_MAX))

    def deliver(self):
        if not self.late:
            return
        at = self.rng.randrange(len(self.late))
        sender, boot, to, message = self.late[at]
        if self.rng.random() < 0.9:  # else it arrives again later
            self.late.pop(at)
        register, sending_node = self.nodes[to], self.nodes[sender]
        if message.epoch < register.ring.epoch:
            self.pass_on_ring(register, sending_node)
        elif isinstance(message, RingPrepare | RingAccept):
            answer = register.answer(sender, boot, message)
            if answer is not None:
                self.send(register, sender, answer)
        else:
            register.on_answer(sender, message)

    def pass_on_ring(self, register, other):
        other.enter(register.ring)

    def propose_if_idle(self, register):
        ring = register.ring
        if not register.confirmed or register.proposal is not None:
            return
        if ring.is_changing:
            register.propose(self.rng.choice([finish, cancel])(ring))
        else:
            names = self.rng.sample(NAMES, self.rng.randint(1, 4))
            register.propose(begin(ring, map(member, names)))

    def catch_up(self, register):
        """Let a node adopt the latest ring and end its wait at the start."""
        register.enter(self.history[max(self.history)])
        register.end_startup_wait()

    def may_restart(self, name):
        """Whether enough other members remember the votes on the last two rings."""
        return all(
            sum(each.id != name and self.nodes[each.id].has_read for each in ring.members)
            > len(ring.members) - quorum(len(ring.members))
            for ring in list(self.history.values())[-2:]
        )

    # ------------------------------------------------------------------ what must hold

    def check_and_adopt_decisions(self):
        for name, register in self.nodes.items():
            decided = register.decided
            if decided is not None:
                known = self.history.setdefault(decided.epoch, decided)
                if known.digest != decided.digest:
                    raise UnsoundError(f"two rings of epoch {decided.epoch}")
                register.enter(decided)
            if register.confirmed and register.ring.epoch < self.epoch_before_restart[name]:
                raise UnsoundError(f"{name} works by a ring from before its restart")

    def settle(self):
        """End all losses, and let all nodes exchange messages until they agree."""
        self.late.clear()
        for register in self.nodes.values():
            self.catch_up(register)
        for _ in range(SETTLING_ROUNDS_MAX):
            for register in self.nodes.values():
                self.ask(register)
                while self.late:
                    self.deliver()
                    self.check_and_adopt_decisions()
                for other in self.nodes.values():
                    self.pass_on_ring(register, other)
            if all(each.confirmed and each.proposal is None for each in self.nodes.values()):
                return
        raise UnsoundError("it does not come to an end")


def play(seed):
    """Play one schedule, and check that all nodes agree. Returns the number of its rings."""
    world = Play(seed)
    for _ in range(STEPS):
        world.step()
    world.settle()
    assert len({register.ring.digest for register in world.nodes.values()}) == 1
    return len(world.history)


@pytest.mark.slow
def test_rings_follow_each_other():
    """`play` checks the rules. The sum shows that the schedules do decide many rings."""
    assert sum(play(seed) for seed in range(60)) > 200


@pytest.mark.nightly
@pytest.mark.swarm
def test_rings_follow_each_other_in_many_schedules():
    assert sum(play(seed) for seed in range(100, 600)) > 1_600


@pytest.mark.slow
@pytest.mark.parametrize(
    "rule",
    [left_out.who_starts_reads_first, left_out.promises_bind, left_out.the_latest_ring_is_proposed],
)
def test_rules_that_are_left_out_are_noticed(rule):
    with rule(), pytest.raises(UnsoundError):
        [play(seed) for seed in range(1000)]
