"""Compares the rows of the owners by their digests, and replaces those of a minority.

Invariant: rows are discarded only if a majority of the owners, including a member, has the same
other rows at the same position. So the majority's version and all commits survive.

Example: n1 has undone a change wrongly, and leads again. n2 reports another digest for entry 9 than
n1 has. n1 executes nothing more, and asks all owners for their digests at its last entry. n2 and n3
agree, so n1 discards its rows and ends its term. The next leader sends it a copy.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Final

from cluster.core.log.flows import Flow
from cluster.core.log.host import LogHost
from cluster.core.log.messages import LogStatus
from cluster.core.log.owners import has_majority
from cluster.core.log.register_store import StoreFailedError
from cluster.core.log.replica import LogReplica
from cluster.core.log.reports import LogEvent
from cluster.core.log.scheduler import FlowScheduler
from cluster.core.reserved_keys import database_label
from cluster.core.types import NodeId

DIGESTS_KEPT: Final = 1024
"""An owner that is further behind is compared once it has caught up."""
VOTE_S: Final = 0.5
VOTE_PAUSE_S: Final = 0.02
"""How long a leader waits for the digests of all owners, and the pause between its requests."""
VOTE_AGAIN_S: Final = 30.0
"""After a vote without a majority, the same owners cause no further one for so long."""


class RowComparison:
    """The comparisons of one leader.

    Attributes:
        suspects: the owners that have differed from the leader since the last vote.
        outvoted: by owner, the life in which it has to discard its rows.
        copied: by owner, the index of a copy from this leader that no other owner has confirmed.
            That copy would only repeat the leader's vote.
    """

    def __init__(self, scheduler: FlowScheduler, host: LogHost, replica: LogReplica) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._replica: Final = replica
        self._log: Final = replica.log
        self.suspects: Final = set[NodeId]()
        self.outvoted: Final[dict[NodeId, int]] = {}
        self.copied: dict[NodeId, int] = {}
        self._digests: Final[dict[int, int | None]] = {}
        """The leader's own, by index."""
        self._statuses: Final[dict[NodeId, LogStatus]] = {}
        self._vote_at: dict[NodeId, float] = {}

    def note_commit(self) -> None:
        """Keep the leader's digest for the owners that apply this entry later."""
        log, index = self._log, self._log.applied.index
        self._digests[index] = log.table.digest if log.lent else log.digest
        self._digests.pop(index - DIGESTS_KEPT, None)

    def on_status(self, node: NodeId, status: LogStatus) -> None:
        """Compare an owner's digest with the leader's at the same index."""
        index, log = status.digest_index, self._log
        if not index or self.outvoted.get(node) == status.life:
            return
        self._statuses[node] = status
        own = log.digest if index == log.applied.index else None
        if own is None and (own := self._digests.get(index)) is None:
            return
        if own != status.digest:
            if node not in self._vote_at or self._vote_at[node] <= self._scheduler.now:
                self.suspects.add(node)
        elif self.copied:
            self.copied = {x: at for x, at in self.copied.items() if x == node or at > index}

    def resolve(self, ask_all: Callable[[], Flow[None]]) -> Flow[None]:
        """If there are suspects, hold a vote. Raises `StoreFailedError` if the leader loses it."""
        host, log = self._host, self._log
        if not self.suspects or log.applied != log.last or (own := log.digest) is None:
            return
        until = self._scheduler.now + VOTE_S
        self._statuses.clear()
        while True:
            yield from ask_all()
            statuses = self._statuses.items()
            votes = {x: each.digest for x, each in statuses if each.digest_index == log.last.index}
            votes[host.node] = own
            awaited = {*host.owners(self._replica.database).everyone} - votes.keys()
            winner = self._winner(votes)
            is_decided = winner is not None and not awaited & self.suspects
            if is_decided or not awaited or self._scheduler.now >= until:
                break
            yield from self._scheduler.sleep(VOTE_PAUSE_S)
        losers = [x for x in votes if winner not in (None, votes[x])]
        if winner is None:
            self._vote_at |= dict.fromkeys(votes, self._scheduler.now + VOTE_AGAIN_S)
        self._report(losers)
        self.suspects.clear()
        if host.node in losers:
            self._replica.discard()
            raise StoreFailedError("its rows differ from those of the majority")
        self.outvoted.update({x: self._statuses[x].life for x in losers})
        yield from ask_all()

    def _winner(self, votes: Mapping[NodeId, int]) -> int | None:
        """Return the digest that a majority has, if there is one."""
        owners, own = self._host.owners(self._replica.database).current, votes[self._host.node]
        for digest in votes.values():
            voters = {x for x in votes if votes[x] == digest}
            voters.difference_update(self.copied if digest == own else ())
            if has_majority(owners, voters) and voters.intersection(self._replica.members):
                return digest
        return None

    def _report(self, losers: Collection[NodeId]) -> None:
        """Without losers, either side may be wrong, or later commits have hidden the difference."""
        host, database = self._host, self._replica.database
        nodes = sorted(losers or {*self.suspects, host.node})
        for node in nodes:
            host.record_event(database, LogEvent.ROWS_DIFFER, node)
        outcome = "a copy replaces them" if losers else "no majority shows which are right"
        text = f"the rows of {' and '.join(nodes)} differ at entry {self._log.last.index}"
        host.outbox.log("error", f"database {database_label(database)}: {text}, and {outcome}")
