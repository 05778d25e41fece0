"""Builds a coordinator's components. Each one depends only on components built before it."""

from collections.abc import Callable
from typing import Any, Final, TypedDict

from cluster.core.owners.known_boots import KnownBoots
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.paxos.ballots import Ballots
from cluster.core.replicator.paxos.follow_ups import FollowUp
from cluster.core.replicator.paxos.intake import StepIntake
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.paxos.late_accepts import LateAccepts
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.outcomes import StepOutcomes
from cluster.core.replicator.paxos.proposer import Proposer
from cluster.core.replicator.paxos.rounds import PaxosRound, PaxosRounds
from cluster.core.replicator.replication.admission import Admission
from cluster.core.replicator.replication.full_replica import RoomElsewhere, RoomRound
from cluster.core.replicator.replication.hedging import Hedging
from cluster.core.replicator.replication.mixed_reads import MixedReadRound, MixedReads
from cluster.core.replicator.replication.quorum import ReadRound, Round, WriteRound
from cluster.core.replicator.replication.read_repair import ReadRepair
from cluster.core.replicator.replication.reads import ReadCoordinator
from cluster.core.replicator.replication.rounds import RoundHandler, Rounds
from cluster.core.replicator.replication.stragglers import Stragglers
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.replicator.requests.backlog import Backlog
from cluster.core.replicator.requests.expiries import Expiries
from cluster.core.replicator.requests.push import Pusher
from cluster.core.replicator.requests.undecided_guesses import UndecidedGuesses
from cluster.core.replicator.upkeep.abandoned_promises import PromiseCleaner
from cluster.core.replicator.upkeep.registers import RegisterUpkeep
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.table import RecordTable


class _HandlerArguments(TypedDict):
    """The arguments of `RoundHandler`."""

    rounds: Rounds
    agenda: list[FollowUp]
    settings: Settings
    time: BatchTime
    clock: HybridClock
    routes: Routes
    counters: Counters
    replicas: OwnReplicas


class CoordinatorParts:
    """A coordinator's components. Only the coordinator and its invariant checks see all of them."""

    def __init__(
        self,
        settings: Settings,
        clock: HybridClock,
        table: RecordTable,
        new_id: Callable[[], int],
        memory_limit: MemoryLimit | None,
        known_boots: KnownBoots | None,
    ) -> None:
        # Shared state.
        time = self.time = BatchTime()
        routes = self.routes = Routes(settings.node_id, known_boots)
        counters = self.counters = Counters()
        output = self.output = Output(time, routes, counters)
        agenda = self.agenda = list[FollowUp]()
        rounds = self.rounds = Rounds(settings, time, routes, output, counters, new_id)
        queues = self.key_queues = KeyQueues()
        open_steps = self.open_steps = OpenSteps(agenda)

        # The local replicas.
        upkeep = self.upkeep = RegisterUpkeep(time, clock, counters, queues, open_steps, new_id)
        replicas = self.replicas = OwnReplicas(
            table, memory_limit, routes, counters, upkeep.keep_replaced
        )
        self.acceptor: Final = Acceptor(table, replicas.promises, upkeep.keep_replaced)
        self.promise_cleaner: Final = PromiseCleaner(time, routes, replicas, counters, upkeep)

        # Reads and writes.
        shared = _HandlerArguments(
            rounds=rounds,
            agenda=agenda,
            settings=settings,
            time=time,
            clock=clock,
            routes=routes,
            counters=counters,
            replicas=replicas,
        )
        room: RoomElsewhere[FollowUp] = RoomElsewhere(**shared, output=output)
        self.stragglers: Final = Stragglers(routes, output, counters, rounds)
        writes = self.writes = WriteCoordinator(
            **shared, output=output, room=room, stragglers=self.stragglers
        )
        hedging = Hedging(settings.hedge_max_s, enabled=settings.hedging)
        mixed = self.mixed_reads = MixedReads(**shared, output=output, hedging=hedging)
        reads = self.reads = ReadCoordinator(**shared, output=output, hedging=hedging, mixed=mixed)

        # Records that are sent in the background.
        is_open = rounds.__contains__
        self.pusher: Final = Pusher(settings, time, routes, replicas, output, writes)
        self.repairs: Final = ReadRepair(
            settings, time, routes, replicas, counters, writes.push, is_open
        )
        behind = rounds.peer_latency.behind
        self.late_accepts: Final = LateAccepts(
            settings, time, routes, output, counters, writes.push, is_open, behind
        )

        # LINEARIZABLE operations.
        self.intake: Final = StepIntake(
            settings, time, routes, replicas, counters, queues, open_steps, room
        )
        self.paxos_rounds: Final = PaxosRounds(
            **shared, acceptor=self.acceptor, hedging=hedging, late_accepts=self.late_accepts
        )
        self.proposer: Final = Proposer(
            time,
            clock,
            routes,
            replicas,
            output,
            counters,
            queues,
            open_steps,
            StepOutcomes(clock, counters, open_steps, agenda),
            Ballots(settings, time, clock, counters),
            self.paxos_rounds,
            agenda,
        )

        # Admission, and the steps between a request's stages.
        self.admission: Final = Admission(settings, time, routes, counters)
        self.backlog: Final = Backlog(settings, time, routes, replicas, self.intake.protected_room)
        self.expiries: Final = Expiries(time, routes, replicas, writes, self.intake)
        self.undecided: Final = UndecidedGuesses(time, routes, reads, writes, new_id)

        self.handlers: Final[dict[type[Round], RoundHandler[Any]]] = {
            WriteRound: writes,
            ReadRound: reads,
            MixedReadRound: mixed,
            RoomRound: room,
            PaxosRound: self.paxos_rounds,
        }
        """The handler of each kind of round."""
