"""The message family that only nodes use, with its parallel lists and optional fields."""

from typing import Final

from cluster.core.messages import digests
from cluster.core.messages import operations as op
from cluster.core.messages import paxos as register
from cluster.core.messages.channels import Published
from cluster.core.messages.transfer import TransferReply
from cluster.wire.family import MessageFamily
from cluster.wire.formats.values import Columns
from cluster.wire.messages import NODE_MESSAGES

NODE_FAMILY: Final = MessageFamily(
    types=NODE_MESSAGES,
    columns={
        op.ReplicaWrite: Columns(("keys", "records")),
        op.ReplicaRead: Columns(("keys", "versions"), may_lack=True),
        register.RegisterPrepare: Columns(("keys", "ballots", "versions")),
        register.RegisterPromise: Columns(("promised", "records", "ancestries")),
        register.RegisterAccept: Columns(("keys", "records", "ancestries")),
        digests.RecordsRequest: Columns(("leaves", "key_hashes")),
        digests.RecordsReply: Columns(("keys", "records")),
        Published: Columns(("numbers", "times_ms", "channels", "contents")),
    },
    rare={
        op.ReplicaWrite: "origin",
        op.ReplicaRead: "traces",
        register.RegisterPrepare: "settles",
        register.RegisterPromise: "refused",
        register.RegisterAccept: "traces",
        register.RegisterAccepted: "refused",
        TransferReply: "watermarks",
    },
)
