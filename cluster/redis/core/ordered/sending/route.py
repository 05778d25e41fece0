"""Knows which node leads a database, and takes over if none does.

The **target** is the node to which batches go. It is only a belief: a wrong one costs time, but no
data, since the register lets only the true leader commit.

| state | ends when | next state |
|---|---|---|
| `SEARCHING` | the register names a node that can be reached, or one takes over | `FOLLOWING` |
| `SEARCHING` | it names no node, this one, the avoided one, or one out of reach | `LEADING` |
| `FOLLOWING` | too many copies of a batch have got no answer | `SILENT` |
| `FOLLOWING` | the target is down, does not lead, or asks this node to lead | `SEARCHING` |
| `SILENT` | the next copy is due, and still nothing was heard | `SEARCHING` |
| `LEADING` | the own leader ends, and a rival has announced itself | `FOLLOWING` |
| `LEADING` | the own leader ends otherwise | `SEARCHING` |
"""

import enum
from math import inf
from typing import Final

import attrs

from cluster.core.backoff import RetryDelays
from cluster.core.types import NodeId
from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.leading.leader import DatabaseLeader
from cluster.redis.core.ordered.leading.shared import SharedLeaderState
from cluster.redis.core.ordered.leading.space import DatabaseSpace
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.sending.checks import LeaderChecks
from cluster.redis.core.ordered.sending.pops import BlockingPops
from cluster.redis.core.ordered.sending.relays import Relays
from cluster.redis.core.ordered.storing import DatabaseStore, StoreFailedError

UNANSWERED_DIRECT: Final = 2
"""After so many copies of a batch without a word from the leader, this node tries relays."""
UNANSWERED_MAX: Final = 6
"""After so many, it takes over."""
PATIENT_UNANSWERED_MAX: Final = 12
PATIENT_S: Final = 10.0
"""For this time after a leader was displaced, it waits for so many. What has held up that leader
may hold up the next one."""
RELAYS_S: Final = 0.5
"""How long relays are tried if the register names a leader to which this node has no link."""
PAUSE_FIRST_S: Final = 0.02
PAUSE_MAX_S: Final = 0.5
"""Random pauses before it looks for a leader again, so that nodes do not displace each other."""


class RouteState(enum.Enum):
    """What this node believes about the leader; the module has the transitions."""

    SEARCHING = enum.auto()
    """There is no target, so the register has to tell."""
    FOLLOWING = enum.auto()
    """The target is another node."""
    SILENT = enum.auto()
    """The target is another node, which has not answered for too long."""
    LEADING = enum.auto()
    """The target is this node."""


@attrs.define
class _Target:
    """What is known about one target. All of it is forgotten when the target changes.

    Attributes:
        node: its id; None: there is no target.
        leader: the leader that this node has started, if it is the target itself.
        term: as its last answer has told it; 0: unknown.
        unanswered: how many copies of batches it was sent since it was last heard.
    """

    node: NodeId | None = None
    leader: DatabaseLeader | None = None
    term: int = 0
    unanswered: int = 0


class LeaderRoute:
    """The way from this node to the leader of one database.

    Attributes:
        obstacle: the reason that a client is told if its transaction is given up now.
    """

    def __init__(
        self,
        scheduler: FlowScheduler,
        host: OrderedHost,
        shared: SharedLeaderState,
        database: int,
        relays: Relays,
        pops: BlockingPops,
        checks: LeaderChecks,
    ) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._shared: Final = shared
        self._database: Final = database
        self._relays: Final = relays
        self._pops: Final = pops
        self._checks: Final = checks
        self._store: Final = DatabaseStore(scheduler, host, database)
        self._space: DatabaseSpace | None = None
        """It is made at the first takeover, and serves all later leaders of this node."""
        self._pauses: Final = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, host.rng)
        self._target = _Target()
        self._avoided: NodeId | None = None
        """This node takes over if the register still names that one."""
        self._rival: NodeId | None = None
        """The last node that has taken over while this one led."""
        self._patient_until = -inf
        self.obstacle = "no node leads the database"

    @property
    def state(self) -> RouteState:
        """The present state, which follows from the target and its silence."""
        if self._target.node is None:
            return RouteState.SEARCHING
        if self._target.node == self._host.node:
            return RouteState.LEADING
        is_patient = self._scheduler.now < self._patient_until
        limit = PATIENT_UNANSWERED_MAX if is_patient else UNANSWERED_MAX
        return RouteState.SILENT if self._target.unanswered >= limit else RouteState.FOLLOWING

    @property
    def target(self) -> NodeId | None:
        """The node to which batches go; None while this node is searching."""
        return self._target.node

    @property
    def leader(self) -> DatabaseLeader | None:
        """The leader of this node, if it has one."""
        return self._target.leader

    @property
    def term(self) -> int:
        """The target's term, to which a batch can be bound; 0: it is unknown, or may have ended."""
        return self._target.term if self._target.unanswered < UNANSWERED_DIRECT else 0

    @property
    def is_relayed(self) -> bool:
        """Whether messages reach the target by a relay."""
        return self.target is not None and bool(self._relays.way_to(self.target))

    def passes(self, node: NodeId) -> bool:
        """Whether a node is the target, or the relay to it."""
        target = self._target.node
        return target is not None and node in (target, self._relays.way_to(target))

    # ------------------------------------------------------------------ the search

    def read_register(self, *, is_newcomer: bool) -> Flow[Head | None]:
        """Pause, and read the head; None if that fails, or a leader announces itself before.

        A newcomer, which has sent no batch yet, makes its first attempt without the pause.
        """
        assert self.state is RouteState.SEARCHING, "a node with a target does not search"
        is_first_attempt = is_newcomer and not self._pauses.failures
        pause_s = self._pauses.next_delay()
        if not is_first_attempt:
            yield from self._scheduler.wait_for(lambda: self.target, pause_s)
        if self.target is not None:
            return None
        try:
            return (yield from self._store.read_head())
        except StoreFailedError as error:
            self.obstacle = str(error)
            self._checks.postpone()
            return None

    def follow_or_take_over(self, named: NodeId) -> Flow[None]:
        """Follow the leader that the register names, or take over if that one is of no use."""
        may_follow = named not in ("", self._avoided, self._host.node)
        if may_follow and named not in self._host.reachable:
            self._probe(named, tries_new_relays=True)
            yield from self._scheduler.wait_for(
                lambda: self.target or self._relays.is_probe_over, RELAYS_S
            )
            may_follow = not self._relays.is_probe_unanswered
        if self.target is not None:
            return  # a new leader has announced itself meanwhile
        if may_follow:
            self._target = _Target(named)
        else:
            self._take_over()

    def _take_over(self) -> None:
        assert self.leader is None, "a node has one leader of a database at most"
        if self._space is None:
            self._space = DatabaseSpace(self._scheduler, self._host, self._store)
        leader = DatabaseLeader(
            self._scheduler, self._host, self._shared, self._database, self._store, self._space
        )
        self._target = _Target(self._host.node, leader)
        self._checks.note_begun()  # the takeover itself shows whether this node can lead

    def _probe(self, node: NodeId, *, tries_new_relays: bool) -> None:
        self._relays.probe(node, self._pops.sleeping_tickets(), tries_new_relays=tries_new_relays)

    def renew(self) -> None:
        """Tell the target which pops sleep. That probe also finds a direct link that is back."""
        if self.target is not None:
            self._probe(self.target, tries_new_relays=False)

    # ------------------------------------------------------------------ the course of a batch

    def note_new_batch(self) -> None:
        """Note that a batch begins, which earlier obstacles do not concern."""
        self.obstacle = "its commit took too long"
        self._checks.note_begun()

    def note_sent(self) -> None:
        """Count a copy of a batch, and look for another way if earlier copies got no answer."""
        assert self._target.node is not None, "a batch is sent to the target"
        if self._target.unanswered >= UNANSWERED_DIRECT:
            self._probe(self._target.node, tries_new_relays=self.state is not RouteState.LEADING)
        self._target.unanswered += 1

    def note_heard(self) -> None:
        """Note that the target has shown that it works for this node."""
        self._target.unanswered = 0

    def note_term(self, node: NodeId, term: int) -> None:
        """Take the term from a node's answer. That of a former target leaves the term unknown."""
        self._target.term = term if node == self._target.node else 0

    def note_committed(self) -> None:
        """Note that a batch was committed, which ends all doubt about a target that is left."""
        self._pauses.reset()
        if self._target.node is not None:
            self._avoided = None
            self._checks.cancel_scheduled()

    # ------------------------------------------------------------------ changes of the leader

    def on_took_over(self, node: NodeId, *, is_newcomer: bool) -> None:
        """Follow a node that says that it has taken over, unless this one leads.

        A newcomer still has to read the register, which has the number for its first batch.
        """
        if self.target not in (None, node):
            self._patient_until = self._scheduler.now + PATIENT_S
        if self.state is RouteState.LEADING:
            self._rival = node
            self._checks.demand()  # a batch tells which takeover came later
        elif not is_newcomer:
            self._target = _Target(node)
        self.expect_new_leader()

    def on_not_leading(self, node: NodeId) -> None:
        """Give up a target that says that it does not lead, which may be this node."""
        if node != self.target:
            return
        if self.state is not RouteState.LEADING:
            self._displace_target(f"{node} could not commit")
        elif self.leader is not None and self.leader.has_ended:  # else an earlier one has said it
            self._displace_target(f"{node} could not commit ({self.leader.failure})")
            if self._rival in self._host.reachable:
                self._target = _Target(self._rival)
                self._rival = None

    def on_down(self, node: NodeId) -> None:
        """Give up the target if it, or the relay to it, cannot be reached any more."""
        cut_off = self._relays.forget(node)
        if self.target in cut_off:
            self._lose_target(f"{self.target}, which led the database, cannot be reached")
        if self.leader is not None:
            self.leader.forget(node)

    def give_up_silent_target(self) -> None:
        """Stop waiting for a target that does not answer."""
        assert self.state is RouteState.SILENT, "a target gets all its copies first"
        self._displace_target(f"{self.target}, which led the database, does not answer")

    def lead_instead(self, node: NodeId) -> None:
        """Take over from a node, if the register still names that one."""
        if self.leader is None or self.leader.has_ended:
            self._target = _Target()
            self._avoided = node
        self._checks.demand()  # it starts the search, or tests the belief that this node leads
        self.expect_new_leader()

    def expect_new_leader(self) -> None:
        """Prepare for a leader that has another term, and does not know the sleeping pops."""
        self._target.term = 0
        self._pops.wake_all()
        self._scheduler.nudge()

    def _displace_target(self, obstacle: str) -> None:
        """Search again, and take over if the register still names the present target."""
        self._avoided = self.target
        self._patient_until = self._scheduler.now + PATIENT_S
        self._lose_target(obstacle)

    def _lose_target(self, obstacle: str) -> None:
        """Search again: at once if there is work, otherwise at the next check."""
        assert self.state is not RouteState.SEARCHING, "there is a target to lose"
        self._target = _Target()
        self.obstacle = obstacle
        self._checks.schedule()
        self.expect_new_leader()
