"""The message family shared by clients and nodes, with its parallel lists and optional fields."""

from typing import Final

from cluster.core.messages import operations as op
from cluster.wire.client_messages import CLIENT_MESSAGES, RingRequest
from cluster.wire.family import MessageFamily
from cluster.wire.formats.values import Columns

CLIENT_FAMILY: Final = MessageFamily(
    types=CLIENT_MESSAGES,
    columns={
        op.Write: Columns(("keys", "bodies")),
        op.Atomic: Columns(("keys", "bodies", "conditions"), may_lack=True),
        op.AtomicReply: Columns(("stamps", "records")),
        op.Read: Columns(("keys", "known"), may_lack=True),
        op.DirectRead: Columns(("keys", "known"), may_lack=True),
        op.DirectWrite: Columns(("keys", "records")),
        op.ReplicaReadReply: Columns(("indices", "records")),
    },
    rare={
        RingRequest: "unreached",
        op.CallReport: "reason",
        op.Write: "trace",
        op.Delete: "trace",
        op.Read: "trace",
        op.Touch: "trace",
        op.Expire: "trace",
        op.Atomic: "trace",
        op.DirectRead: "known",
        op.WriteReply: "contended",
        op.ReadReply: "whole_since_ms",
        op.TouchReply: "contended",
        op.Refused: "detail",
        op.ReplicaWriteReply: "warming",
        op.ReplicaReadReply: "boots",
    },
)
