"""Performs the requests, merges and deliveries of repair sessions for the anti-entropy actor.

A session ends if the local replicator does not reply, or if the peer sends an invalid record. A
later session continues the repair.
"""

from collections.abc import Callable
from typing import Final

from actors import AskError, AskFailed, Context
from cluster.core.anti_entropy.digest_queries import (
    Action,
    AskOwn,
    AskPeer,
    MergeHere,
    OtherRingError,
    PushThere,
)
from cluster.core.anti_entropy.repair_session import RepairSession
from cluster.core.messages.digests import Question
from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.storage.memory.limit import NoRoomError
from cluster.core.types import CoreError
from cluster.services.hops import REPAIR, write_ids
from cluster.services.key_events import trace_records
from cluster.services.messages.replicator import (
    Deliver,
    Delivered,
    DigestQuestion,
    MergeRecords,
)
from cluster.services.node_context import NodeContext

OWN_TIMEOUT_S: Final = 10.0
"""Timeout for the local replicator. Under load, digests of many records can take seconds."""
DELIVER_TIMEOUT_S: Final = 5.0


class RepairActions:
    """Performs the actions that sessions return."""

    def __init__(
        self,
        node: NodeContext,
        send: Callable[[str, Question], None],
        on_refused: Callable[[], None],
    ) -> None:
        """Store the node and the callbacks.

        Args:
            node: the node whose replicator is asked.
            send: sends a message to a peer's replicator.
            on_refused: called when a peer has sent an invalid record.
        """
        self._node: Final = node
        self._send: Final = send
        self._on_refused: Final = on_refused
        self._pushes: dict[int, str] = {}
        """The peer of each delivery in flight, by token."""

    async def do(
        self, ctx: Context[Delivered], session: RepairSession, actions: list[Action]
    ) -> None:
        """Perform these actions and their follow-ups, until the session has to wait or ends."""
        while actions and not session.has_ended:
            action, *actions = actions
            if isinstance(action, AskPeer):
                if hops := self._node.trace.hops:
                    hops.lead(session.id, action.request.exchange_id)
                self._send(session.peer, action.request)
            elif isinstance(action, AskOwn):
                actions += await self._ask_own(session, action)
            elif isinstance(action, MergeHere):
                actions += await self._merge(session, action)
            else:
                self._push(ctx, session, action)

    async def delivered(
        self, ctx: Context[Delivered], session: RepairSession, done: Delivered
    ) -> None:
        """Tell a session that a delivery to its peer has ended."""
        reason = "" if done.ok else done.reason
        if done.code == FailureCode.FULL:
            actions = session.on_full(done.token, reason, here=False)
        else:
            actions = session.on_pushed(done.token, done.keys, done.bytes, reason)
        await self.do(ctx, session, actions)

    def whose(self, token: int) -> str:
        """Forget a finished delivery and return its peer, or "" if the token is unknown."""
        return self._pushes.pop(token, "")

    async def _ask_own(self, session: RepairSession, action: AskOwn) -> list[Action]:
        """Send a session's request to the local replicator, and return the next actions."""
        asked = DigestQuestion(session.peer, action.request, session.ring)
        if hops := self._node.trace.hops:
            hops.lead(session.id, action.request.exchange_id)
            hops.carry(session.id, type(action.request).__name__)
        try:
            answer = await self._node.refs.replicator.ask(asked, timeout_s=OWN_TIMEOUT_S)
        except AskError as error:
            session.end("refused", f"the replicator of this node: {error}")
            return []
        return session.on_own(answer)

    async def _merge(self, session: RepairSession, action: MergeHere) -> list[Action]:
        """Have the local replicator merge the peer's records, and return the next actions."""
        merge = MergeRecords(action.keys, action.records, session.ring)
        if hops := self._node.trace.hops:
            for write in write_ids(action.records):
                hops.lead(write, session.id)
            hops.carry(session.id, f"{REPAIR} from {session.peer}")
        try:
            new_count = await self._node.refs.replicator.ask(merge, timeout_s=OWN_TIMEOUT_S)
        except AskError as error:
            cause = error.error if isinstance(error, AskFailed) else None
            if isinstance(cause, NoRoomError):
                return session.on_full(action.exchange_id, str(cause), here=True)
            if isinstance(cause, OtherRingError):
                session.end("stopped", str(cause))
            elif isinstance(cause, CoreError):
                self._on_refused()
                session.end("invalid", f"{session.peer} sent an invalid record: {cause}")
            else:
                session.end("refused", f"the replicator of this node: {error}")
            return []
        if log := self._node.trace.keys:
            trace_records(
                log, REPAIR, action.keys, action.records, chain=session.id, by=session.peer
            )
        return session.on_merged(action.exchange_id, new_count)

    def _push(self, ctx: Context[Delivered], session: RepairSession, action: PushThere) -> None:
        """Have the replicator deliver the records that are newer here to the session's peer."""
        token = action.exchange_id
        deliver = Deliver(
            reply_to=ctx.ref,
            token=token,
            node_id=session.peer,
            keys=action.keys,
            records=None,  # the replicator sends its current records
            origin=Origin.REPAIR,
            timeout_s=DELIVER_TIMEOUT_S,
            ring=session.ring,
            session_id=session.id,
        )
        if self._node.refs.replicator.tell(deliver):
            self._pushes[token] = session.peer
        else:
            session.end("refused", "the replicator of this node is overloaded")
