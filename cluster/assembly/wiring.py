"""The objects that a node's actors share: configuration, environment, logging and actor refs."""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any, Final

import attrs
from loguru import logger

from actors import Ref, TraceLog
from cluster.assembly.client_budget import ClientBudget
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.storage.memory.sizing import MachineMemory
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.events import EventLog
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.core.telemetry.metrics import Registry
from cluster.core.telemetry.plugin_failures import PluginFailures
from cluster.core.telemetry.spans import EndedSpan
from cluster.core.types import BootId
from cluster.environment import Environment
from cluster.gateway.access.access_control import AccessControl
from cluster.gateway.access.identity_file import Identities
from cluster.gateway.request_gate import RequestGate
from cluster.gateway.scheduling.buffer_limit import KeptBytes
from cluster.net.addresses import format_address, parse_address
from cluster.parsing.plugin_classes import plugin_of
from cluster.parsing.values import host_of, is_wildcard
from cluster.plugins import SeedSource, StreamTransport
from cluster.redis.core.ordered.budget import BudgetAccess
from cluster.services.inboxes import NodeRefs
from cluster.services.node_clock import NodeClock
from cluster.services.node_context import NodeContext
from cluster.services.spans import Spans
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import LocalNode


@attrs.frozen
class NodePlugins:
    """The `--transport` and `--seed-source` plug-ins (None if unset), which outlive restarts."""

    transport: StreamTransport | None
    seed_source: SeedSource | None
    failures: PluginFailures = attrs.field(factory=PluginFailures)


def plugins_of(config: Config) -> NodePlugins:
    """Instantiate the configured plug-ins. Raises `ConfigError` if that fails."""
    return NodePlugins(
        plugin_of(StreamTransport, "--transport", config.transport),
        plugin_of(SeedSource, "--seed-source", config.seed_source),
    )


class Wiring:
    """The shared dependencies from which a node's actors are built.

    `find_actor` looks up an actor by name, and is not called until the tree has been built. `table`
    is only used to size the client memory budget.
    """

    def __init__(
        self,
        config: Config,
        environment: Environment,
        boot: BootId,
        identities: Identities,
        emit_span: Callable[[EndedSpan], None] | None = None,
        *,
        trace: TraceLog,
        find_actor: Callable[[str], Ref[Any]],
        is_stopping: Callable[[], bool],
        table: RecordTable,
        threads: bool,
        plugin_failures: PluginFailures,
        journal: FoundJournal | None = None,
        machine: MachineMemory | None = None,
    ) -> None:
        self.config: Final = config
        self.boot: Final = boot
        self.threads: Final = threads
        self._plugin_failures: Final = plugin_failures
        self.registry: Final = Registry()
        self.events: Final = EventLog()
        replay = None if journal is None else journal.replay
        self._has_journal: Final = journal is not None
        self.journal_boots: Final = () if replay is None else tuple(replay.boots)
        self.has_saved_ring: Final = replay is not None and bool(replay.ring)
        self.journal_ends_ms: Final = () if replay is None else tuple(replay.ends_ms)
        is_whole = journal is not None and journal.is_whole
        self._journal_position: Final = () if replay is None else ((*replay.position, is_whole),)
        self.trace: Final = trace
        self.find_actor: Final = find_actor
        self._is_stopping: Final = is_stopping
        self.limits: Final = FrameLimits(frame_bytes_max=config.frame_max_bytes)
        self.logger: Final = logger.bind(node=config.node_id)
        self._throttle: Final = LogThrottle(all_matter=True)
        self.environment: Final = NodeClock(
            environment, config.node_id, config.clock_offset_max_ms, self.registry, self.log, trace
        )
        self._emit_span: Final = emit_span
        self._spans: Final = emit_span and Spans(
            self._emit, environment.random(f"spans/{config.node_id}"), config.otlp_sample
        )
        self.machine: Final = machine
        budget = self._budget = ClientBudget(
            config,
            machine,
            environment.now,
            held_bytes=lambda: table.held_bytes + table.aside_bytes,
            kept_bytes=lambda: kept.used_bytes,
        )
        kept: KeptBytes = KeptBytes(config.value_max_bytes, budget.size_bytes, environment.buggify)
        kept.add_metrics(self.registry)
        self.access_control: Final = AccessControl(
            config.node_id,
            identities,
            self.environment,
            self.registry,
            threads=threads,
            kept=kept,
            plugin_failures=plugin_failures,
        )

    @cached_property
    def node(self) -> NodeContext:
        """The context passed to every actor."""
        return NodeContext(
            node_id=self.config.node_id,
            boot=self.boot,
            journal_ends=tuple(zip(self.journal_boots, self.journal_ends_ms, strict=True)),
            journal_position=self._journal_position,
            environment=self.environment,
            registry=self.registry,
            refs=NodeRefs.found_by(self.find_actor, self.absent),
            new_id=self.trace.new_id,
            trace=self.trace,
            log=self.log,
            happened=self.happened,
            spans=self._spans,
            token=self.access_control.authority.own_token,
            is_stopping=self._is_stopping,
            plugin_failures=self._plugin_failures,
        )

    @cached_property
    def gate(self) -> RequestGate:
        """The gate through which all ports pass client requests to the replicator."""
        return RequestGate(self.node, self.access_control.turns)

    def budget_access(self) -> BudgetAccess:
        """Return the callbacks through which ordered databases use the client memory budget."""
        kept = self.access_control.kept
        return BudgetAccess(kept.budget, kept.note_ordered, self._budget.reserve_bytes)

    @property
    def absent(self) -> frozenset[str]:
        """The names of the optional actors that are disabled on this node."""
        config = self.config
        optional = {
            "failure_detector": config.membership != "swim",
            "anti_entropy": config.no_anti_entropy,
            "hint_queue": config.no_hints,
            "journal": not self._has_journal,
            "history": not self.threads,  # simulated nodes keep no metric history
            "resp": not config.resp_addresses,
        }
        return frozenset(name for name, is_off in optional.items() if is_off)

    def local(self, bound: str) -> LocalNode:
        """Return this node's description for handshakes, given its bound address."""
        config = self.config
        return LocalNode(
            cluster=config.cluster_name,
            node_id=config.node_id,
            boot=self.boot,
            virtual_nodes=config.virtual_nodes,
            replication_factor=config.replication_factor,
            value_max=config.value_max_bytes,
            frame_max=config.frame_max_bytes,
            takes_any_keys=not config.memory_max_bytes or config.eviction != "none",
            address=advertised(config.advertise, bound),
            machine_ms=self.environment.machine_ms,
            compression="" if config.compression == "none" else config.compression,
            journal_boots=self.journal_boots,
            journal_ends_ms=self.journal_ends_ms,
            journal_position=self._journal_position,
            runs_detector="failure_detector" not in self.absent,
        )

    def happened(self, kind: str, subject: str, text: str) -> None:
        """Add an entry to the event log."""
        self.events.add(self.environment.wall_ms(), kind, subject, text)

    def _emit(self, span: EndedSpan) -> None:
        """Pass a span to the exporter. An exporter error must not crash the calling actor."""
        assert self._emit_span is not None, "else there are no spans"
        try:
            self._emit_span(span)
        except Exception as error:  # noqa: BLE001 - third-party code
            text = f"--otlp: spans are lost: {type(error).__name__}: {error}"
            if self.log("error", text, about="spans are lost"):
                self.happened("spans", self.config.node_id, text)

    def log(
        self, level: str, text: str, about: str = "", *, peer: str = "", depth: int = 1
    ) -> bool:
        """Log a message, throttling repeats; see `telemetry.log_throttle`.

        Args:
            level: `info`, `warning` or `error`.
            text: the message.
            about: throttling key, for messages whose text varies. Defaults to the text.
            peer: id or address of the peer concerned, added as a structured log field.
            depth: the stack frame to report as the source; 1 is the direct caller.

        Returns:
            True if the message was logged, False if it was suppressed as a repeat.
        """
        now = self.environment.now()
        suffix = self._throttle.suffix(f"{level} {about or text}", now, peer)
        if suffix is not None:
            if peer:
                self._log_late(self._throttle.held_about(peer, now))
            log = self.logger.bind(peer=peer) if peer else self.logger
            log.opt(depth=depth).log(level.upper(), "{}{}", text, suffix)
        return suffix is not None

    def log_suppressed(self) -> None:
        """Log the repeat counts of throttled messages that no longer recur. Called every minute."""
        self._log_late(self._throttle.held(self.environment.now()))

    def _log_late(self, lines: list[tuple[str, str]]) -> None:
        for line, suffix in lines:
            level, _, text = line.partition(" ")
            self.logger.log(level.upper(), "{}{}", text, suffix)


def resp_advertised(config: Config, bound: Mapping[PortKind, str]) -> dict[PortKind, str]:
    """Return the addresses at which clients reach the Redis ports.

    A port on a wildcard address, or on the same host as `--bind`, uses the advertised host.
    """
    addresses = {}
    for kind, address in bound.items():
        named = config.resp_addresses.get(kind, address)
        if is_wildcard(named) or host_of(named) == host_of(config.bind):
            named = config.advertise or config.bind
        host, _ = parse_address(named)
        _, port = parse_address(address)
        addresses[kind] = format_address(host, port)
    return addresses


def advertised(wanted: str, bound: str) -> str:
    """Return the address to advertise, which is `wanted` if set and otherwise `bound`.

    Port 0 in `wanted` is replaced by the bound port.
    """
    if not wanted:
        return bound
    host, port = parse_address(wanted)
    if port == 0 and bound:
        port = parse_address(bound)[1]
    return format_address(host, port)
