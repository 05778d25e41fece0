"""Works out the state of a cluster from the answers of all nodes, before any check advises.

To a single node, a peer that has exited looks like one behind a broken link. But restarting a peer
that still runs can lose writes. So this module combines all answers once, and finds the nodes that
are down, the links that are cut, and the nodes that may hold the last replicas of writes. The
checks advise from that alone.
"""

import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from math import inf
from statistics import median_low
from typing import Any, Final

import attrs

from cluster.client.control.answers import replicas_per_key
from cluster.core.owners.memory_sizes import LARGER_FACTOR
from cluster.core.telemetry.load import RECENT
from cluster.core.values import quorum
from cluster.management.active_faults import merged
from cluster.management.diagnosis.answers import ALIVE, Answer
from cluster.management.diagnosis.findings import Survey
from cluster.management.diagnosis.late_probes import LatePlace, late_places
from cluster.management.diagnosis.node_answers import BUSY_SHARE, NodeAnswers
from cluster.net.dial_causes import DialCause

SUSPECT: Final = "suspect"
DEAD: Final = "dead"
BEHIND_S: Final = 30.0
"""Age of changes that are not on the disk from which on that is wrong."""
SLOW_S: Final = 0.2
"""A healthy node answers much faster than this, including the connection for each question."""
SYNC_S_MAX: Final = 0.05
"""How long a usual sync may take. A hard disk needs a fifth of that."""
LOW_LIMIT_SHARE: Final = 0.8
"""Share of the usual `--memory-max` below which the limit of a node counts as low."""
DISTANT_S: Final = 0.03
ALWAYS_LATE_S: Final = 0.15
"""Round-trip times from which a link is distant, and from which that explains its late probes."""
ONE_WAY_PROBES_MIN: Final = 2
CRASHES_MIN: Final = 2
"""With this many recent crashes, a member is taken to crash again."""


class Presence(enum.Enum):
    """What is known about a member that has not answered."""

    HIDDEN = enum.auto()
    """It runs, since another node reaches it, or it has refused for lack of capacity."""
    STALLED = enum.auto()
    """It runs, and has reported that an essential actor does not respond."""
    REFUSING = enum.auto()
    """It runs, but it and the other nodes refuse each other, as with another cluster name."""
    DOWN = enum.auto()
    """Its process has exited: its machine refuses connections, or another node has its address."""
    SILENT = enum.auto()
    """It may be frozen, cut off from all, or gone with its machine. Only a look there can tell."""
    DISMISSED = enum.auto()
    """It owns no keys, and no node reaches it. The others forget it soon."""


_RUNNING: Final = (Presence.HIDDEN, Presence.REFUSING)


@attrs.frozen
class Cut:
    """A node that cannot reach another one, or one of its seeds."""

    source: str
    target: str
    reason: str
    cause: DialCause

    @classmethod
    def of(cls, source: NodeAnswers, target: str, address: str, silence: str = "") -> "Cut":
        """Describe a cut by the failed dial of its source; without one, by the text `silence`."""
        cause = source.dial_cause(address) or DialCause.NO_ANSWER
        return cls(source.id, target, source.dial_failure(address) or silence, cause)


@attrs.frozen
class Situation:
    """The state of a cluster; see the module."""

    survey: Survey
    nodes: Sequence[NodeAnswers]
    """The nodes that have answered."""
    ring: Mapping[str, Any]
    """The latest answer to `ring` from the cluster; empty if no node has one."""
    strays: Sequence[NodeAnswers]
    """The nodes with the ring of another bootstrap: they are a second, smaller cluster."""
    absent: Mapping[str, Presence]
    """The members that have not answered, by id."""
    cuts: Sequence[Cut]
    """The nodes that cannot reach members whose machines are up."""

    @classmethod
    def of(cls, survey: Survey) -> "Situation":
        """Put the answers of all nodes together."""
        nodes = [NodeAnswers.of(survey, each) for each in survey.statuses if each.body is not None]
        strays = _strays(nodes)
        main_cluster = [each for each in nodes if each not in strays]
        rings = [each.ring for each in main_cluster if each.ring.get("digest")]
        ring = max(rings, key=lambda each: each["epoch"], default={})
        silent = [each for each in survey.statuses if each.body is None]
        absent = {each.member.id: _presence(each, nodes, ring) for each in silent}
        return cls(survey, nodes, ring, strays, absent, list(_cuts(main_cluster, absent)))

    def that_are(self, presence: Presence) -> list[str]:
        """Return the ids of the absent members of one kind."""
        return [node_id for node_id, each in self.absent.items() if each is presence]

    def address_of(self, node_id: str) -> str:
        """Return the address that a member advertises."""
        return next(x.member.address for x in self.survey.statuses if x.member.id == node_id)

    def successor_of(self, node_id: str) -> str:
        """Return the id of the node that runs at the address of an absent member; empty: none."""
        address = self.address_of(node_id)
        return next((each.id for each in self.nodes if each.address == address), "")

    @property
    def _statuses(self) -> list[Mapping[str, Any]]:
        """All answers to `status`, including the partial ones of nodes with a stalled actor."""
        return [
            x.partial or x.body or {} for x in (*self.survey.unreachable, *self.survey.statuses)
        ]

    @property
    def actor_problems(self) -> dict[str, Sequence[Mapping[str, Any]]]:
        """The unhealthy actors of each node that has any."""
        return {x["node"]: x["actor_problems"] for x in self._statuses if x.get("actor_problems")}

    @property
    def faults(self) -> list[dict[str, Any]]:
        """The injected faults that are in force."""
        return merged(self._statuses)

    @property
    def recent_faults(self) -> list[dict[str, Any]]:
        """The injected faults that have ended in the last minutes, latest first."""
        rows = (row for each in self._statuses for row in each.get("recent_faults", ()))
        return sorted(rows, key=lambda row: row["ago_s"])

    @property
    def with_ring(self) -> list[NodeAnswers]:
        """The nodes that have answered, and have a ring of this cluster."""
        return [each for each in self.nodes if each.has_ring and each not in self.strays]

    @property
    def recovering(self) -> list[str]:
        """The ids of the owners that run, and have not got all their replicas back yet."""
        void = self.void
        return [x.id for x in self.with_ring if x.status.get("warming") or x.id in void]

    @property
    def void(self) -> list[str]:
        """The ids of the members whose replicas no longer count, after a long absence."""
        return [each["id"] for each in self.ring.get("nodes", ()) if each.get("void")]

    @property
    def idle(self) -> list[str]:
        """The ids of the nodes that run, own no keys, and are not joining."""
        joining = (self.ring.get("change") or {}).get("join", ())
        return [x.id for x in self.with_ring if not x.is_owner and x.id not in joining]

    @property
    def missed(self) -> list[str]:
        """The ids of the owners that are down or silent."""
        return self.that_are(Presence.DOWN) + self.that_are(Presence.SILENT)

    @property
    def replaceable(self) -> str:
        """The id of the only missed owner, if it can be replaced without loss; else empty."""
        members = len(self.ring.get("nodes", ()))
        has_majority_without_it = members - 1 >= quorum(max(1, members))
        is_busy = self.ring.get("change") or self.recovering
        has_other_faults = self.strays or self.cuts or self.failing_disks
        if len(self.missed) != 1 or is_busy or has_other_faults:
            return ""
        return self.missed[0] if has_majority_without_it and self.replicas > 1 else ""

    @property
    def leaders(self) -> set[str]:
        """The ids of the nodes that lead ordered databases."""
        return {each.id for each in self.nodes if each.metric("ordered_led")}

    @property
    def crashing(self) -> dict[str, int]:
        """By member that crashes again and again: the most crashes that another node has seen."""
        seen = [each.by_label("member_recent_crashes", "node") for each in self.nodes]
        members = [each.member.id for each in self.survey.statuses]
        counts = {
            node_id: int(max((each.get(node_id, 0) for each in seen), default=0))
            for node_id in members
        }
        return {
            node_id: count
            for node_id, count in counts.items()
            if count >= CRASHES_MIN and self.absent.get(node_id) is not Presence.DISMISSED
        }

    @property
    def short_of_cpu(self) -> list[NodeAnswers]:
        """The `delayed` nodes whose load explains that."""
        return [each for each in self.delayed if each.peak_busy >= BUSY_SHARE]

    @property
    def stalling(self) -> list[NodeAnswers]:
        """The other `delayed` nodes. Late timers, and the refusals after them, show no shortage."""
        return [each for each in self.delayed if each.peak_busy < BUSY_SHARE]

    @property
    def delayed(self) -> list[NodeAnswers]:
        """The nodes whose timers fire late, or that recently had to wait for a core.

        Timer lag is counted since the start, so on an old node it does not reveal a new shortage.
        A running node that is too slow to answer is judged by its earlier reports, if recent.
        """
        samples = self.survey.samples
        newest = max((each[-1].number for each in samples.values() if each), default=0)
        unanswered = [
            NodeAnswers(node_id, {}, {}, {}, {}, kept)
            for node_id in self.that_are(Presence.HIDDEN)
            if (kept := samples.get(node_id)) and kept[-1].number >= newest - RECENT
        ]
        return [
            each
            for each in (*self.nodes, *unanswered)
            if each.has_late_timers or each.cpu_wait_share >= BUSY_SHARE
        ]

    def by_link(
        self, metric: str, combine: Callable[[list[float]], float]
    ) -> dict[tuple[str, ...], float]:
        """Combine what both ends report, for the links between nodes that are not busy.

        A node that surveys only itself cannot know whether its peers are busy.
        """
        asked = {each.member.id for each in self.survey.statuses}
        calm = {each.id: each for each in self.nodes if not each.is_busy}
        values: dict[tuple[str, ...], list[float]] = {}
        for node in calm.values():
            for peer, value in node.by_label(metric, "node").items():
                if peer in calm or (peer not in asked and node.state_of(peer) == ALIVE):
                    values.setdefault(tuple(sorted((node.id, peer))), []).append(value)
        return {link: combine(values[link]) for link in sorted(values)}

    @property
    def distant_links(self) -> dict[tuple[str, ...], float]:
        """The round-trip times of the links that are long although neither end is busy."""
        times_s = self.by_link("peer_round_trip_seconds", min)
        return {link: each for link, each in times_s.items() if each >= DISTANT_S}

    @property
    def answer_times_s(self) -> dict[str, float]:
        """How long each node took for its fastest answer in this survey."""
        took_s: dict[str, float] = {}
        for answer in (*self.survey.statuses, *self.survey.members, *self.survey.rings):
            if answer.body is not None:
                node_id = answer.member.id
                took_s[node_id] = min(answer.took_s, took_s.get(node_id, answer.took_s))
        return took_s

    @property
    def slow_answers(self) -> dict[str, float]:
        """The `answer_times_s` that are longer than those of a healthy node."""
        return {node_id: each for node_id, each in self.answer_times_s.items() if each > SLOW_S}

    @property
    def late_places(self) -> list[LatePlace]:
        """The nodes and links at which probes were late, unless distance explains that."""
        distant = self.distant_links
        late = {
            (each.id, member): int(count)
            for each in self.nodes
            for member, count in each.by_label("member_recent_late_probes", "node").items()
            if distant.get(tuple(sorted((each.id, member))), 0.0) < ALWAYS_LATE_S
        }
        slow = () if self.survey.asker else self.slow_answers  # a node's own link may be the cause
        return late_places(late, ends=min(2, len(self.survey.statuses)), slow=slow)

    @property
    def is_late_everywhere(self) -> bool:
        """Whether there are several `late_places`, which involve at least half of all members."""
        places = self.late_places
        involved = {node_id for each in places for node_id in each.nodes}
        return len(places) > 1 and 2 * len(involved) >= len(self.survey.statuses)

    @property
    def has_slow_cuts(self) -> bool:
        """Whether all cuts are links whose last answers were slow, and where no dial has failed."""
        by_id = {each.id: each for each in self.nodes}
        return bool(self.cuts) and all(
            by_id[x.source].by_label("peer_round_trip_seconds", "node").get(x.target, 0)
            >= DISTANT_S
            and not by_id[x.source].dial_failure(self.address_of(x.target))
            for x in self.cuts
        )

    @property
    def refusals(self) -> list[Cut]:
        """The cuts at which the network is well, and the handshake is refused."""
        return [each for each in self.cuts if each.cause.is_refusal]

    @property
    def without_room(self) -> list[str]:
        """The ids of the members that have refused a connection for lack of capacity."""
        ids = [each.member.id for each in self.survey.statuses if each.cause is DialCause.NO_ROOM]
        return sorted({*ids, *(x.target for x in self.cuts if x.cause is DialCause.NO_ROOM)})

    @property
    def failed_seeds(self) -> list[Cut]:
        """The seeds that nodes cannot connect to, without the addresses of known members."""
        members = {each.member.address for each in self.survey.statuses}
        return [
            Cut.of(node, row["address"], row["address"])
            for node in self.nodes
            for row in node.status.get("silent", ())
            if row["seed"] and row["address"] not in members
        ]

    @property
    def replicas(self) -> int:
        """How many nodes own each key; 0 if no node has a ring."""
        return replicas_per_key(self.ring) if self.ring else 0

    @property
    def has_disks(self) -> bool:
        """Whether any node that has answered was started with `--data-dir`."""
        return any(each.has_disk for each in self.nodes)

    @property
    def failing_disks(self) -> list[str]:
        """The ids of the nodes whose disks take no changes: a ring change would wait for them."""
        return [each.id for each in self.nodes if (each.status.get("disk") or {}).get("failure")]

    @property
    def low_limits(self) -> list[str]:
        """The ids of the nodes whose `--memory-max` is well below that of most owners."""
        return [each.id for each in self._with_memory_below(LOW_LIMIT_SHARE)]

    @property
    def too_small(self) -> list[str]:
        """The ids of the undersized owners that lack replicas, since they have no room for them."""
        recovering = self.recovering
        return [
            each.id
            for each in self._with_memory_below(1 / LARGER_FACTOR)
            if each.id in recovering and each.metric("full_refusals_total")
        ]

    def _with_memory_below(self, share: float) -> list[NodeAnswers]:
        """Return the nodes that have less than this share of the memory of most other owners."""
        sizes = {each.id: each.memory_size_bytes or inf for each in self.nodes}
        owners = [each.id for each in self.nodes if each.is_owner]

        def usual_beside(node_id: str) -> float:
            return median_low([sizes[each] for each in owners if each != node_id] or [0.0])

        return [each for each in self.nodes if sizes[each.id] < share * usual_beside(each.id)]

    @property
    def late_disks(self) -> list[str]:
        """The ids of the nodes whose disks fail, or have not saved their changes for long."""
        failing = self.failing_disks
        return [
            each.id
            for each in self.nodes
            if each.id in failing or each.metric("journal_behind_seconds") > BEHIND_S
        ]

    @property
    def slow_disks(self) -> dict[str, str]:
        """By node whose syncs are slow: how long they take, in words."""
        return {
            each.id: f"a sync takes about {each.sync_s * 1000:.0f} ms"
            for each in self.nodes
            if each.sync_s > SYNC_S_MAX
        }

    @property
    def one_way_cuts(self) -> dict[str, list[str]]:
        """By member: the nodes that receive its probes, although their own do not reach it."""
        found: dict[str, list[str]] = {}
        for node in self.nodes:
            for member, count in node.by_label("member_recent_one_way_probes", "node").items():
                if count >= ONE_WAY_PROBES_MIN and node.state_of(member) != ALIVE:
                    found.setdefault(member, []).append(node.id)
        return found

    @property
    def is_broken(self) -> bool:
        """Whether a node or the network has a fault that a person has to mend."""
        return bool(self.strays or self.cuts or self.missed)

    @property
    def is_settled(self) -> bool:
        """Whether nothing is broken, all nodes are ready, and no ring change is under way."""
        is_ready = all(each.status["ready"] for each in self.nodes)
        return is_ready and not self.is_broken and not self.ring.get("change")

    @property
    def last_replicas(self) -> list[str]:
        """The ids of the owners whose restart may lose acknowledged writes.

        A write is on a majority of its owners. So an owner may have its last replica if the rest of
        such a majority may have lost theirs. Any members are taken to share some keys.
        """
        owners = {each["id"] for each in self.ring.get("nodes", ()) if each["copies"]}
        unproven = owners - self._with_all_writes()
        rest_of_majority = quorum(max(1, self.replicas)) - 1
        candidates = owners - self._without_writes()
        last = {each for each in candidates if len(unproven - {each}) >= rest_of_majority}
        return sorted(last | self._sole_owners())

    def _with_all_writes(self) -> set[str]:
        """Return the nodes that are known to have every write that they have acknowledged."""
        latest = self.ring.get("digest")
        current = {each.id for each in self.with_ring if each.ring.get("digest") == latest}
        return current.difference(self.recovering)

    def _without_writes(self) -> set[str]:
        """Return the members that are known to have no writes of this cluster in their memory."""
        outside = [each.id for each in self.nodes if each not in self.with_ring]
        return {*self.that_are(Presence.DOWN), *self.void, *outside}

    def _sole_owners(self) -> set[str]:
        """Return the nodes that acknowledge writes alone, by their own ring.

        A first node does so, too, if it has restarted behind a cut: it has its first ring again.
        """
        owners = [each for each in self.nodes if each.is_owner and each.ring]
        return {each.id for each in owners if replicas_per_key(each.ring) == 1}


def _strays(nodes: Sequence[NodeAnswers]) -> list[NodeAnswers]:
    """Return the nodes whose rings conflict with that of the largest cluster."""
    with_ring = [each for each in nodes if each.has_ring]
    if not with_ring:
        return []
    answered = {each.id for each in nodes}
    largest = max(with_ring, key=lambda each: _size_of(each, answered))
    return [each for each in with_ring if _are_in_conflict(each, largest)]


def _size_of(node: NodeAnswers, answered: set[str]) -> tuple[int, bool, int]:
    """Rank a node's cluster by its owners, and then by its records.

    If no owner has answered, the records can be neither counted nor exported, so they rank highest.
    """
    owners = {each["id"] for each in node.ring.get("nodes", ())}
    return len(owners), owners.isdisjoint(answered), node.status["records"]


def _are_in_conflict(one: NodeAnswers, other: NodeAnswers) -> bool:
    """Whether the rings of two nodes differ, and neither is just an earlier one of the other."""
    ring = one.status["ring"]
    other_ring = other.status["ring"]
    if ring["digest"] == other_ring["digest"]:
        return False
    if ring["epoch"] == other_ring["epoch"]:
        return True
    lineages = {each.ring.get("lineage") for each in (one, other)} - {None}  # `ring` may time out
    return len(lineages) > 1


def _presence(silent: Answer, nodes: Sequence[NodeAnswers], ring: Mapping[str, Any]) -> Presence:
    """Classify a member that has not answered, by what the other nodes know of it."""
    member = silent.member
    if silent.partial:
        return Presence.STALLED
    if silent.cause is DialCause.NO_ROOM or any(x.state_of(member.id) == ALIVE for x in nodes):
        return Presence.HIDDEN
    if not nodes and member.state == ALIVE:  # by the member list, as from behind a load balancer
        return Presence.HIDDEN
    is_owner = member.is_owner
    if ring:
        is_owner = any(each["id"] == member.id for each in ring["nodes"])
    if not is_owner:
        return Presence.DISMISSED
    if any(each.address == member.address for each in nodes):
        return Presence.DOWN
    causes = [cause for each in nodes if (cause := each.dial_cause(member.address))]
    if not silent.cause.is_refusal:  # that would be about the asker's own options
        causes.append(silent.cause)
    return presence_by(causes)


def presence_by(causes: Sequence[DialCause]) -> Presence:
    """Tell by the causes of failed dials what has become of the node at an address."""
    if any(each.is_refusal for each in causes):
        return Presence.REFUSING
    return Presence.DOWN if DialCause.NOT_LISTENING in causes else Presence.SILENT


def _cuts(nodes: Sequence[NodeAnswers], absent: Mapping[str, Presence]) -> Iterator[Cut]:
    """Find the nodes that cannot reach one that runs, or the machine of one that is down."""
    running = {each.id for each in nodes}
    running.update(node_id for node_id, each in absent.items() if each in _RUNNING)
    for node in nodes:
        for row in node.members.get("members", ()):
            address = row.get("address", "")
            if row["state"] == SUSPECT and node.dial_cause(address) is None:
                continue  # this may be the gossip of a sick node, and is settled within seconds
            if row["id"] in running and row["state"] != ALIVE:
                yield Cut.of(node, row["id"], address, "no answer")
            elif absent.get(row["id"]) is Presence.DOWN and _gets_no_refusal(node, row, nodes):
                yield Cut.of(node, row["id"], address, "no answer from its machine")


def _gets_no_refusal(
    node: NodeAnswers, row: Mapping[str, Any], nodes: Sequence[NodeAnswers]
) -> bool:
    """Whether a node hears nothing from the machine of a member that is down.

    Its dials time out, or it has never learned that its connection has ended.
    """
    if any(each.address == row.get("address") for each in nodes):
        return False  # another node answers there
    cause = node.dial_cause(row.get("address", ""))
    return cause is DialCause.NO_ANSWER or (row["state"] == DEAD and cause is None)
