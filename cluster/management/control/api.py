"""Answers the control topics: questions and orders to this node.

Websocket sessions, HTTP and simulations all use `ControlApi`, so they get the same bodies. Each
answer is gathered from the actors; nothing is cached here. Bodies are JSON-like: None, bool, int,
float, str, lists and mappings. Bytes that are not UTF-8 become `{"b64": ...}`.

The method of each topic describes its answer.
"""

from collections.abc import Callable, Mapping
from functools import cached_property, partial
from typing import Any, Final, TypeAlias, cast

import attrs
import trio

from actors import ActorSystem, AskFailed, Ref
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.core.failure_detector.members import ObservedState
from cluster.core.identity.identity import UNRESTRICTED, Identity
from cluster.core.journal.ledger import BEHIND_S
from cluster.core.membership.restart import (
    LASTING,
    NOT_ASKED,
    known_fitness,
    needed_members,
    obstacles,
)
from cluster.core.messages.operations import FailureDetail
from cluster.core.owners.availability import is_cut_off
from cluster.core.ring.placement.limits import PLACEMENT_VERSION
from cluster.core.ring.ring import RingView
from cluster.core.ring.waiting import return_text
from cluster.core.storage.memory.sizing import memory_max_within
from cluster.core.telemetry.events import EventLog
from cluster.core.telemetry.history import total_of
from cluster.core.telemetry.metrics import Registry
from cluster.errors import ClusterError, InternalError, InvalidValue, Timeout
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.gateway.access.host_check import WebNames
from cluster.gateway.access.permissions import permission_of_topic
from cluster.gateway.access.permissive_mode import PermissiveMode
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import (
    EVENT_NUMBER_MAX,
    event_body,
    latency_body,
    members_body,
    silent_rows,
    stats_body,
)
from cluster.gateway.topics import ARGUMENTS, AbandonTopic, AnswerTopic, Topic
from cluster.management.active_faults import fault_text
from cluster.management.control.actor_health import ActorHealth, actor_families, tree_body
from cluster.management.control.actor_topic import actor_topic
from cluster.management.control.drain_topic import DrainTopic
from cluster.management.control.fault_topic import FaultsTopic, NodeFaults
from cluster.management.control.forwarding import MEMBER, as_own, pass_on
from cluster.management.control.large_writes import large_writes_topic
from cluster.management.control.live_topics import LiveTopics, client_family, scraped_clients
from cluster.management.control.node_reports import ANSWER_SHARE
from cluster.management.control.overview import Overview
from cluster.management.control.owner_fitness import ask_fitness
from cluster.management.control.record_topics import RecordTopics
from cluster.management.control.ring_bodies import ring_head
from cluster.management.control.ring_topics import RingTopics
from cluster.management.control.sequence import SequenceTopic, trace_body
from cluster.management.control.shared_options import shared_options
from cluster.management.control.story import recent_events, story_body
from cluster.management.diagnosis.actor_checks import problem_text
from cluster.net.throttled_log import ThrottledLog
from cluster.net.tls.certificates import Certificates
from cluster.parsing.option_table import options_of, release
from cluster.redis.channels import Channels
from cluster.redis.core.event_setting import setting_of, text_of
from cluster.redis.messages import GetLogs, ordered_ref, redis_port_ref
from cluster.redis.ordered.log_reports import log_body
from cluster.redis.topics.queues import queue_families, queues_topic, scrape
from cluster.redis.topics.reading import OrderedTopics
from cluster.redis.topics.storing import OrderedImport
from cluster.services.asking import ask
from cluster.services.messages.anti_entropy import SyncNow
from cluster.services.messages.hint_queue import GetHints, HintStatus, WaitDrained
from cluster.services.messages.journal import GetJournal
from cluster.services.messages.peers import (
    STATE_ALIVE,
    ChannelsHeard,
    GetMembers,
    GetUnreachable,
    Members,
    UnreachableAddress,
)
from cluster.services.messages.replicator import (
    AcknowledgeLoss,
    GetLargestState,
    GetRecovery,
    GetReplicatorStatistics,
    RecoveryStatus,
)
from cluster.services.messages.ring_keeper import GetRing, RingStatus
from cluster.services.node_context import NodeContext
from cluster.wire.handshake import PROTOCOL_VERSION

FAULTS: Final = "faults"
"""The topic that exists only on nodes started with `--chaos`."""
NO_HINTS: Final = HintStatus(0, 0, 0.0, {})
"""The hints of a node that keeps none."""
SYNC_WAIT_SHARE: Final = 0.8
"""Share of its timeout after which `sync` answers with the results so far."""
LATE_S: Final = 1.0
"""How long after its timeout `control` may report why a topic has failed."""
DELAYED_SHARE: Final = 0.25
"""Share of its timeout that a status topic waits for delayed actors. `overview` may wait twice."""
REDIS_ACTORS: Final = ("resp", "ordered")
"""Load balancers of the Redis ports rely on readiness, so it also depends on these actors."""
_STATUS_ACTORS: Final = ("ring_keeper", "peers", "replicator", "hint_queue", "journal")
STATUS_TOPICS: Final = {
    "status": _STATUS_ACTORS,
    "report": (*_STATUS_ACTORS, "history"),
    "members": ("peers", "replicator"),
    "ring": ("ring_keeper",),
    "stats": ("replicator",),
    "hints": ("hint_queue",),
    "overview": (),
    "actors": (),
    "actor": (),
}
"""The topics that must not hang on a stalled actor, and the actors that each one asks."""


def _records_status(statistics: Mapping[str, int], recovery: RecoveryStatus) -> dict[str, Any]:
    """The fields of `status` that come from the replicator."""
    markers = statistics["records_tombstones"] + statistics["records_gone"]
    return {
        "warming": recovery.recovering,
        "partitions_without_quorum": recovery.without_quorum,
        "keys": max(0, statistics["records"] - markers - statistics["records_reserved"]),
        "ordered_records": statistics["records_reserved"],
        "records": statistics["records"],
        "bytes": statistics["records_bytes"],
        "memory_bytes": statistics["records_held_bytes"],
        "row_bytes": statistics["records_row_bytes"],
        "row_bytes_max": statistics["row_bytes_max"],
        "is_limited_by_disk": bool(statistics["is_limited_by_disk"]),
        "too_small": recovery.is_too_small,
        "tombstone_bytes": statistics["records_marker_bytes"],
        "protected_bytes": statistics["records_protected_bytes"],
        "protected_bytes_max": statistics["protected_bytes_max"],
        "loss": attrs.asdict(recovery.loss) if recovery.loss else None,
    }


def _disk_trouble(disk: Mapping[str, Any], interval_s: float) -> str:
    """Why a disk lacks changes that it should have by now; empty if it keeps up."""
    is_slow = disk["behind_s"] > interval_s + BEHIND_S
    return str(disk["failure"] or ("its disk is too slow" if is_slow else ""))


ToControl: TypeAlias = ChannelsHeard | AnswerTopic | AbandonTopic


def control_ref(node: NodeContext) -> Ref[ToControl]:
    """The actor `control`, with the part of its inbox that the store does not know."""
    return cast("Ref[ToControl]", node.refs.control)


@attrs.frozen
class Standby:
    """Lets a port answer `STATUS_TOPICS` itself while the actor `control` is stalled.

    Each request gets a new `ControlApi`, because actors must not share the state of topics.
    """

    health: ActorHealth
    new_api: Callable[[], "ControlApi"]


class ControlAccess:
    """Lets one actor use the control topics, which the actor `control` answers.

    Attributes:
        registry: metrics of the node.
        events: event log of the node.
        access_control: checks permissions.
        web_names: names under which browsers may use this node.
        timeout_s: longest time for requests that set no limit.
        wall_ms: returns the wall clock of the node.
    """

    def __init__(
        self,
        node: NodeContext,
        config: Config,
        events: EventLog,
        access_control: AccessControl,
        faults: NodeFaults | None = None,
        *,
        standby: Standby | None = None,
    ) -> None:
        self._standby: Final = standby
        self._node: Final = node
        self._config: Final = config
        self.registry: Final = node.registry
        self.events: Final = events
        self.timeout_s: Final = config.request_timeout_s
        self.wall_ms: Final = node.environment.wall_ms
        self.access_control: Final = access_control
        self.web_names: Final = WebNames(config)
        self._faults: Final = faults
        self._log: Final = ThrottledLog()

    @cached_property
    def records(self) -> RecordTopics:
        """Answers the topics about the records of this node."""
        return RecordTopics(self._node, self._config.virtual_nodes)

    @cached_property
    def ordered(self) -> OrderedTopics:
        """Reads the ordered databases."""
        return OrderedTopics(self._node, self._config.value_max_bytes, self._forward)

    async def _forward(
        self, member: str, topic: str, given: Mapping[str, Any], timeout_s: float, asker: Identity
    ) -> Any:
        return await pass_on(self._node, topic, {**given, MEMBER: member}, timeout_s, asker)

    async def scrape(self, asker: Identity) -> str:
        """Return the metrics as text, as an identity may see them."""
        busiest = self.access_control.busiest_clients
        clients = scraped_clients(busiest, self._node.environment.now(), asker)
        problems = self._standby.health.problems() if self._standby else ()
        return await scrape(self._node, asker, clients, *actor_families(Registry(), problems))

    async def answer_to(
        self, principal: Principal, topic: str, arguments: Mapping[str, Any], timeout_s: float
    ) -> Any:
        """Answer a topic, for a request from outside the node.

        With the argument `member`, that member answers.

        Raises:
            ClusterError: it is invalid or has failed, see `answer`; nothing else is raised.
            Unauthorized: the credentials are no longer valid.
            Forbidden: the principal lacks the permission.
        """
        try:
            permission = permission_of_topic(topic)
            self.access_control.check_topic(principal, topic, permission, arguments)
            if arguments.get(MEMBER, self._node.node_id) != self._node.node_id:
                return await pass_on(self._node, topic, arguments, timeout_s, principal.identity)
            own = as_own(topic, arguments, principal.identity)
            return await self.answer(topic, own.given, timeout_s, own.asker)
        except ClusterError:
            raise
        except Exception as error:  # noqa: BLE001 - a bug in one topic costs one answer
            text = f"the control topic {topic:.40} failed"
            self._log.say(f"{topic} {type(error).__name__}", text, error, peer=principal.remote)
            raise InternalError(f"{text}; see the node's log for details") from None

    async def answer(
        self,
        topic: str,
        arguments: Mapping[str, Any],
        timeout_s: float,
        asker: Identity = UNRESTRICTED,
    ) -> Any:
        """Ask for the body of a topic; returns and raises as `ControlApi.answer`."""
        if self._standby and topic in STATUS_TOPICS and self._standby.health.delayed(["control"]):
            return await self._standby.new_api().answer(topic, arguments, timeout_s, asker)
        request = AnswerTopic(Arguments(topic, dict(arguments), asker), timeout_s)
        try:
            return await ask(control_ref(self._node), request, timeout_s + LATE_S)
        except InternalError as error:
            if isinstance(error.__cause__, AskFailed):  # a bug in the topic: the caller logs it
                raise error.__cause__.error from None
            raise
        except trio.Cancelled:
            control_ref(self._node).tell_control(AbandonTopic(request))
            raise

    async def readiness(self, timeout_s: float, *, needs_quorum: bool = False) -> str:
        """Why this node cannot serve requests; empty if it can. See also `is_cut_off`.

        Raises:
            Timeout: an actor that knows the answer is stuck.
        """
        # A stuck failure detector is not a reason: if most nodes had one, a load balancer would
        # remove a cluster that still serves requests.
        needed = ("replicator", *(REDIS_ACTORS if self._config.resp_addresses else ()))
        if self._standby and (stuck := next(filter(self._standby.health.is_stuck, needed), "")):
            if stuck == "replicator":
                raise Timeout("actor replicator is stuck").with_detail(FailureDetail.ACTOR_STALLED)
            return f"actor {stuck} is stuck"
        ring = await ask(self._node.refs.ring_keeper, GetRing(), timeout_s)
        recovery = await ask(self._node.refs.replicator, GetRecovery(), timeout_s)
        unreachable = await ask(self._node.refs.peers, GetUnreachable(), timeout_s)
        reason = self._why_not_ready(ring, recovery, unreachable)
        if reason:
            return reason
        assert ring.view is not None, "a node without a ring has a reason"
        # With more replicas, the node serves through the other disks. If those fail too, removing
        # every node from a load balancer would only stop the reads that still work.
        needs_disk = ring.view.has_one_replica and not self._config.fsync_interval_s
        if needs_disk and recovery.disk_trouble:
            return f"this node cannot save writes, because {recovery.disk_trouble}"
        if not needs_quorum:
            return ""
        total = ring.view.virtual_nodes
        if is_cut_off(recovery.without_quorum, total):
            return (
                f"this node cannot reach a quorum for {recovery.without_quorum} of {total} "
                "partitions"
            )
        return ""

    async def learn(self, timeout_s: float) -> bool:
        """Refresh the node ids that fault rules use; returns whether this node has a ring."""
        members = await ask(self._node.refs.peers, GetMembers(), timeout_s)
        if self._faults is not None:
            self._faults.names.clear()
            self._faults.names.update({each.address: each.id for each in members})
            self._faults.members.clear()
            self._faults.members.update(
                {each.id: each.address for each in members if each.state != ObservedState.LEFT}
            )
        return (await ask(self._node.refs.ring_keeper, GetRing(), timeout_s)).view is not None

    def _plugin_failures(self) -> list[dict[str, Any]]:
        return self._node.plugin_failures.recent(self._node.environment.now())

    def _why_not_ready(
        self,
        ring: RingStatus,
        recovery: RecoveryStatus,
        unreachable: tuple[UnreachableAddress, ...],
    ) -> str:
        if self.events.over:
            return "this node is stopping and takes no new requests"
        if ring.view is None:
            wants = (
                f"{ring.expected} expected" if ring.expected else "looking for a cluster to join"
            )
            found = [f"no ring yet: {ring.known} members known, {wants}"]
            found += [ring.conflict, ring.obstacle]
            found += [each["error"] for each in self._plugin_failures()]
            found += [f"no connection to {each.address}: {each.reason}" for each in unreachable]
            return "; ".join(filter(None, found))
        if ring.conflict and ring.yields:
            advice = "start this node again with --seed of the other one"
            return f"the ring is in conflict: {ring.conflict}; {advice}"
        if (own := ring.view.member(self._node.node_id)) and own.is_void:
            waiting = return_text(own, self._node.environment.wall_ms())
            return f"its replicas are void after a long absence: {waiting}"
        if recovery.recovering:
            found = [f"recovering {recovery.recovering} of {recovery.owned} partitions"]
            if not ring.confirmed:  # most members have restarted, so that each of them is needed
                found += [f"no connection to {each.address}: {each.reason}" for each in unreachable]
            return "; ".join(found)
        return "recovering the rows of ordered databases" if recovery.lacks_rows else ""


class ControlApi(ControlAccess):
    """Answers the control topics of one node, within the actor `control`.

    The actors are found by name below the root of the system: `ring_keeper`, `peers`, `replicator`.
    """

    def __init__(
        self,
        node: NodeContext,
        config: Config,
        system: ActorSystem,
        events: EventLog,
        *,
        end: Callable[[], None],
        access_control: AccessControl,
        http_address: str = "",
        resp_addresses: Mapping[PortKind, str] | None = None,
        faults: NodeFaults | None = None,
        certificates: Certificates | None = None,
        stalled: "ControlApi | None" = None,
    ) -> None:
        """Creates the topics of one node.

        Args:
            node: the node.
            config: its options.
            system: its actors; the static ones exist already.
            events: its event log.
            end: begins a clean shutdown, as SIGTERM does.
            access_control: checks permissions.
            http_address: where HTTP is bound; empty if it is off.
            resp_addresses: where clients reach the Redis ports that are open.
            faults: how to inject faults into this node; None if that is off.
            certificates: TLS of its connections; None if they have none.
            stalled: the object that this one replaces for one request; see `Standby`.
        """
        health = stalled.actor_health if stalled else ActorHealth(system)
        standby = Standby(health, lambda: self)
        super().__init__(node, config, events, access_control, faults, standby=standby)
        self._system = system
        self._searching: Final = trio.Lock()
        self.actor_health: Final[ActorHealth] = health
        self.http_address: Final = http_address
        self._resp_addresses: Final = resp_addresses or {}
        self.channels: Final = Channels(node.environment.now, config.clock_offset_max_ms)
        self._started_at: float = node.environment.now()
        self._drain: Final[DrainTopic] = DrainTopic(node, partial(self.answer, "status", {}), end)
        if stalled:
            self._started_at, self._drain.ending = stalled._started_at, stalled._drain.ending  # noqa: SLF001 - same class
        self._ring: Final = RingTopics(node, partial(self.answer, "status", {"local": 1}))
        self._live: Final = LiveTopics(
            node,
            self.answer,
            config.virtual_nodes,
            self.ordered,
            access_control.busiest_clients,
            system=system,
            skipped=self._skipped,
        )
        self._overview: Final = Overview(node, self.answer, config.cluster_name)
        self._sequence: Final = SequenceTopic(node, self.answer)
        self._topics: Final = self._all_topics()
        self._permissive_mode: Final = PermissiveMode(
            config, access_control.authority, certificates, node.registry
        )
        queue_families(node.registry)
        client_family(node.registry)
        actor_families(node.registry)
        node.registry.gauge(
            "hypercache_dist_open",
            "1: other machines can send tokens to this node without TLS. --insecure sets it to 0.",
        ).labels().set(float(bool(config.token_warning())))
        node.registry.gauge(
            "hypercache_dist_backup_max_age_seconds", "--backup-max-age, or 0 without it."
        ).labels().set(config.backup_max_age_s or 0)
        self._last_backup: Final = node.registry.gauge(
            "hypercache_dist_backup_timestamp_seconds",
            "Unix time at which the latest export --keep finished; 0: none since the node started.",
        ).labels()

    async def answer(
        self,
        topic: str,
        arguments: Mapping[str, Any],
        timeout_s: float,
        asker: Identity = UNRESTRICTED,
    ) -> Any:
        """The body of a topic, for the node itself or after permissions were checked.

        Raises:
            InvalidValue: the topic is unknown or an argument is invalid; the message names it.
            InvalidKey: the key is missing, empty or too long.
            Timeout: an actor did not answer in time.
            Overloaded: the mailbox of an actor is full.
            InternalError: an actor failed or has stopped.
        """
        method = self._topics.get(topic)
        if method is None and topic == FAULTS:
            text = f"{topic}: fault injection is off; start the node with --chaos"
            raise InvalidValue(text).with_detail(FailureDetail.UNKNOWN_TOPIC)
        if method is None:
            text = f"unknown topic {topic!r:.80}; known: {', '.join(self._topics)}"
            raise InvalidValue(text).with_detail(FailureDetail.UNKNOWN_TOPIC)
        given = Arguments(topic, arguments, asker)
        if topic != FAULTS:  # it checks them itself, with better messages
            given.allow(*(each.name for each in ARGUMENTS.get(topic, ())))
        try:
            with trio.fail_after(timeout_s):
                if delayed := self.actor_health.delayed(STATUS_TOPICS.get(topic, ())):
                    return await self._answer_despite(delayed, method, given, timeout_s)
                return await method(given, timeout_s)
        except trio.TooSlowError:
            raise Timeout(f"{topic}: no answer within {timeout_s:g} s") from None

    async def _answer_despite(
        self, delayed: list[str], method: Topic, given: Arguments, timeout_s: float
    ) -> Any:
        """Answer without the delayed actors, or fail in time for the caller to ask for that."""
        health = self.actor_health
        if self._skipped(given):
            body = await method(given, timeout_s)
            delayed = sorted({*delayed, *body.get("unanswered", ())})
            gaps = {"unanswered": delayed, "actor_problems": health.problems(delayed)}
            return body | {"node": self._node.node_id} | gaps
        if not any(map(health.is_stuck, delayed)):
            with trio.move_on_after(timeout_s * DELAYED_SHARE):
                return await method(given, timeout_s)
        text = "; ".join(problem_text(x) for x in health.problems(delayed) if x["actor"] in delayed)
        text += "".join(f"; injected fault: {fault_text(each)}" for each in self._active_faults())
        raise Timeout(f"{given.topic}: actor {text}").with_detail(FailureDetail.ACTOR_STALLED)

    def _active_faults(self) -> list[dict[str, Any]]:
        return self._faults.active.report(trio.current_time()) if self._faults else []

    def _skipped(self, given: Arguments) -> list[str]:
        """The actors that a request with `partial` does not ask."""
        is_partial = given.whole("partial", default=0, low=0, high=1)
        return self.actor_health.delayed(STATUS_TOPICS[given.topic]) if is_partial else []

    def _all_topics(self) -> dict[str, Topic]:
        topics: dict[str, Topic] = {
            "status": self._status,
            "members": self._members,
            **self._ring.topics,
            "stats": self._stats,
            "latency": self._latency,
            **self.records.topics,
            **self.ordered.topics,
            "ordered_import": OrderedImport(self._node, self._config.value_max_bytes).answer,
            "queues": partial(queues_topic, self._node),
            "large_writes": partial(
                large_writes_topic, self._node, self.access_control.large_writes
            ),
            "incidents": self._incidents,
            "config": self._configuration,
            "sync": self._sync,
            "drain": self._drain.answer,
            "acknowledge_loss": self._acknowledge_loss,
            "backup_done": self._backup_done,
            "hints": self._hints,
            "hints_drained": self._hints_drained,
            "actors": self._actors,
            "actor": partial(actor_topic, self._system, self.actor_health),
            "trace": self._trace,
            "story": self._story,
            "events": self._events,
            **self._live.topics,
            **self._overview.topics,
            **self._sequence.topics,
            "channels": self._on_channels,
        }
        if self._faults is not None:
            fault_topic = FaultsTopic(self._node.node_id, self._faults, self._system, self.learn)
            topics[FAULTS] = fault_topic.answer
        return topics

    async def _on_channels(self, given: Arguments, timeout_s: float) -> Any:
        """Ask the Redis port, which has the listeners. Without one, there are only numbers."""
        if self._node.refs.resp is None:
            return self.channels.answer(given)
        return await ask(redis_port_ref(self._node), AnswerTopic(given, timeout_s), timeout_s)

    async def _status(self, given: Arguments, timeout_s: float) -> Any:
        """The state of this node: identity, ring, readiness, clock, sizes.

        `keys` counts the keys that readers see, without those of ordered databases, which `logs`
        describes; `records` also counts tombstones and expiry markers. `memory_bytes` is the number
        that `memory_max` limits; 0 there means no limit. It includes `row_bytes`. With a limit it
        leaves out `tombstone_bytes`, the memory of keys that are gone, up to `tombstone_bytes_max`.
        Above `row_bytes_max`, ordered databases refuse pushes. State takes `protected_bytes` of
        `protected_bytes_max`; above half of that, `largest_state` says where it is.
        `disk` is None without `--data-dir`. `loss` is a `PossibleLoss`, or None.
        The `trouble` of a disk says why it holds up answers, and is empty if it does not.
        For `safe_to_restart`, an owner asks the others, except with `local` or `partial`. If it
        has asked, `needed` says for each member why the others cannot do without it, if so.
        """
        refs, skipped = self._node.refs, self._skipped(given)
        body = self._process_status()
        ring = members = recovery = None
        if "ring_keeper" not in skipped:
            ring = await ask(refs.ring_keeper, GetRing(), timeout_s)
            body["role"] = self._role(ring)
            body["ring"] = ring_head(ring.view)
            body["partitions"] = 0 if ring.view is None else ring.view.virtual_nodes
        if "peers" not in skipped:
            members = await ask(refs.peers, GetMembers(), timeout_s)
            silent = await ask(refs.peers, GetUnreachable(), timeout_s)
            body["address"] = next((x.address for x in members if x.id == body["node"]), "")
            body["silent"] = silent_rows(silent)
            body["members"] = len(members)
            body["members_alive"] = sum(each.state == STATE_ALIVE for each in members)
        if "replicator" not in skipped:
            statistics = await ask(refs.replicator, GetReplicatorStatistics(), timeout_s)
            recovery = await ask(refs.replicator, GetRecovery(), timeout_s)
            body |= _records_status(statistics, recovery)
            body["largest_state"] = None
            if 0 < body["protected_bytes_max"] < 2 * body["protected_bytes"]:
                group = await ask(refs.replicator, GetLargestState(), timeout_s)
                body["largest_state"] = group and {"keys": group.name, "advice": group.advice}
            is_used = body["ordered_records"] or body["row_bytes"] or self._config.refuses_ordered
            body["logs"] = await self._logs(timeout_s) if is_used else []
        if "journal" not in skipped:
            body["disk"] = await self._disk(timeout_s)
            if body["disk"] and recovery is not None:
                body["disk"]["trouble"] = recovery.disk_trouble
        reason = f"no answer from its actor {', '.join(skipped)}"
        unsafe, needed = [reason], dict[str, str]()
        if ring is not None and members is not None and recovery is not None:
            reason = self._why_not_ready(ring, recovery, silent)
        body |= {
            "ready": not reason,
            "reason": reason,
            "ending": self._drain.ending or self.events.over,
        }
        if ring is not None and members is not None and recovery is not None and not skipped:
            is_local = any(given.whole(x, default=0, low=0, high=1) for x in ("local", "partial"))
            unsafe, needed = await self._unsafe_reason(
                ring.view, members, recovery, body, timeout_s, is_local=is_local
            )
        return body | {
            "safe_to_restart": not unsafe,
            "unsafe_reason": "; ".join(unsafe),
            "unsafe_lasts": bool(unsafe) and all(each in LASTING for each in unsafe),
            "needed": needed,
            "wall_ms": self._node.environment.machine_ms(),
        }

    @cached_property
    def _shared_options(self) -> dict[str, str]:
        return shared_options(self._config)

    def _process_status(self) -> dict[str, Any]:
        """The fields of `status` that need no actor."""
        return {
            "node": self._node.node_id,
            "boot": self._node.boot,
            "http": self.http_address,
            **{kind.value: self._resp_addresses.get(kind, "") for kind in PortKind},
            "cluster": self._config.cluster_name,
            "release": release(),
            "protocol": PROTOCOL_VERSION,
            "plugin_failures": self._plugin_failures(),
            "actor_problems": self.actor_health.problems(),
            "replication_factor": self._config.replication_factor,
            "options": dict(self._shared_options),
            "keyspace_events": text_of(setting_of(self._config.notify_keyspace_events or "")),
            "memory_max": total_of(self.registry, "memory_limit_bytes"),
            "memory_size": total_of(self.registry, "memory_limit_bytes")
            or memory_max_within(total_of(self.registry, "container_memory_bytes")),
            "tombstone_bytes_max": self._config.tombstone_max_bytes,
            "placement": PLACEMENT_VERSION,
            "founds_alone": self._config.founding.founds_alone,
            "uptime_s": round(self._node.environment.now() - self._started_at, 3),
            "clock_offset_max_ms": self._config.clock_offset_max_ms,
            "identities": not self.access_control.authority.is_open,
            "open": self._config.token_warning(),
            "lenient": self._permissive_mode.texts(),
            **recent_events(self._node.trace),
            "faults": self._active_faults(),
            "recent_faults": self._faults.active.recent(trio.current_time())
            if self._faults
            else [],
        }

    async def _members(self, given: Arguments, timeout_s: float) -> Any:
        """All members that this node knows, as it sees them."""
        if "peers" in (skipped := self._skipped(given)):
            return {}
        members = await ask(self._node.refs.peers, GetMembers(), timeout_s)
        if skipped:
            return {"members": [x | {"warming": None} for x in members_body(members)["members"]]}
        recovery = await ask(self._node.refs.replicator, GetRecovery(), timeout_s)
        recovering = recovery.peers | {self._node.node_id: recovery.recovering}
        return members_body(
            tuple(attrs.evolve(each, recovering=recovering.get(each.id, 0)) for each in members)
        )

    async def _stats(self, given: Arguments, timeout_s: float) -> Any:
        """Every metric."""
        if self._skipped(given):
            return stats_body(self.registry, {})
        held = await ask(self._node.refs.replicator, GetReplicatorStatistics(), timeout_s)
        return stats_body(self.registry, held)

    async def _latency(self, _: Arguments, _timeout_s: float) -> Any:
        """Latency histograms of operations, by op."""
        return latency_body(self.registry)

    async def _incidents(self, _: Arguments, _timeout_s: float) -> Any:
        """The recent `incidents` of applications, with their keys and clients."""
        return {"node": self._node.node_id, "incidents": self._node.incidents.rows(has_names=True)}

    async def _configuration(self, given: Arguments, _timeout_s: float) -> Any:
        """Every option of this node, with the unit in its name; `described`: as rows for people."""
        values = self._config.as_json()
        if not given.whole("described", default=0, low=0, high=1):
            return values
        rows = [
            {
                "flag": each.flag,
                "name": each.field,
                "value": values[each.field],
                "default": each.unset if each.default is None else each.default,
                "is_default": self._config.is_default(each.field),
                "help": each.help,
            }
            for each in options_of(Config)
        ]
        return {"options": rows}

    async def _sync(self, _: Arguments, timeout_s: float) -> Any:
        """Compare replicas with all peers now. Comparisons that take longer continue afterwards."""
        if self._node.refs.anti_entropy is None:
            raise InvalidValue("sync: this node was started with --no-anti-entropy")
        request = SyncNow(timeout_s * SYNC_WAIT_SHARE)
        rows = await ask(self._node.refs.anti_entropy, request, timeout_s)
        return {"node": self._node.node_id, "peers": [attrs.asdict(row) for row in rows]}

    async def _acknowledge_loss(self, _: Arguments, timeout_s: float) -> Any:
        """Stop reporting the writes that may be lost. `loss` is as it was in `status`."""
        loss = await ask(self._node.refs.replicator, AcknowledgeLoss(), timeout_s)
        return {"node": self._node.node_id, "loss": loss and attrs.asdict(loss)}

    async def _backup_done(self, _: Arguments, _timeout_s: float) -> Any:
        """Record that a complete backup has just been saved; answers True."""
        self._last_backup.set(self._node.environment.wall_ms() / 1000)
        return True

    async def _hints(self, _: Arguments, timeout_s: float) -> Any:
        """The hints that this node keeps for peers that missed writes."""
        return attrs.asdict(await self._held_hints(timeout_s))

    async def _hints_drained(self, given: Arguments, timeout_s: float) -> Any:
        """Wait until no hints are left for `node`, or for any peer without it; then answer True."""
        if self._node.refs.hint_queue is not None:
            request = WaitDrained(given.text("node") or None)
            await ask(self._node.refs.hint_queue, request, timeout_s)
        return True

    async def _actors(self, _: Arguments, _timeout_s: float) -> Any:
        """The tree of actors with their states, queues and times."""
        return tree_body(self._system.introspect())

    async def _trace(self, given: Arguments, _timeout_s: float) -> Any:
        """The newest trace records of one request that are in memory.

        `chain` is its id, in any form that is displayed. `anchor_s` added to the times of the
        records is the wall clock. `answers` are the arrivals of the answers to its rounds, which
        belong to no chain. `related` has linked requests, waits and faults, and `holds` the times
        in which this node did no work. Keys are left out.
        """
        async with self._searching:  # other work gets a turn between searches
            return trace_body(self._system.trace, given)

    async def _story(self, _: Arguments, _timeout_s: float) -> Any:
        """The trace records of the latest decisions of this node, with its stalls and restarts."""
        return story_body(self._system.trace)

    async def _events(self, given: Arguments, _timeout_s: float) -> Any:
        """The remembered events with a number above `after`, and the last number."""
        after = given.whole("after", default=0, low=0, high=EVENT_NUMBER_MAX)
        return {
            "events": [event_body(each) for each in self.events.after(after)],
            "last": self.events.last,
        }

    async def _logs(self, timeout_s: float) -> list[dict[str, Any]]:
        """The logs of ordered databases. A stalled actor hides them, but not the whole status."""
        if not self.actor_health.delayed(["ordered"]):
            with trio.move_on_after(timeout_s * DELAYED_SHARE):
                states = await ask(ordered_ref(self._node), GetLogs(), timeout_s)
                return [*map(log_body, states)]
        return []

    async def _disk(self, timeout_s: float) -> dict[str, Any] | None:
        if self._node.refs.journal is None:
            return None
        body = attrs.asdict(await ask(self._node.refs.journal, GetJournal(), timeout_s))
        for name in "size_bytes", "free_bytes", "usable_bytes", "needed_bytes":
            body[name] = total_of(self.registry, f"disk_{name}")
        return body | {"is_full": bool(total_of(self.registry, "disk_full"))}

    async def _held_hints(self, timeout_s: float) -> HintStatus:
        if self._node.refs.hint_queue is None:
            return NO_HINTS
        return await ask(self._node.refs.hint_queue, GetHints(), timeout_s)

    async def _unsafe_reason(
        self,
        view: RingView | None,
        members: Members,
        recovery: RecoveryStatus,
        status: Mapping[str, Any],
        timeout_s: float,
        *,
        is_local: bool,
    ) -> tuple[list[str], dict[str, str]]:
        """Why this node is not safe to restart, if so, and `needed`.

        It asks the other owners only if it knows of no obstacle itself. `status` is its own.
        """
        node, disk = self._node, status["disk"]
        judge = partial(
            obstacles,
            node.node_id,
            view,
            hints=(await self._held_hints(timeout_s)).targets,
            has_disk=disk is not None,
            disk_failure="" if disk is None else _disk_trouble(disk, self._config.fsync_interval_s),
        )
        if view is None or view.member(node.node_id) is None:
            return judge({}), {}
        known = known_fitness(
            view,
            {each.id for each in members if each.state == STATE_ALIVE},
            {peer for peer, partitions in recovery.peers.items() if partitions},
            recovery.without_room,
            node.environment.wall_ms(),
        )
        if (found := judge(known)) or is_local:
            return found or [NOT_ASKED], {}
        fitness = await ask_fitness(node, view, members, known, status, ANSWER_SHARE * timeout_s)
        return judge(fitness), needed_members(view, fitness)

    def _role(self, ring: RingStatus) -> str:
        """`owner` if it owns partitions, `coordinator` if it owns none, `none` without a ring.

        Clients may use a coordinator like any other node.
        """
        if ring.view is None:
            return "none"
        return "coordinator" if ring.view.member(self._node.node_id) is None else "owner"
