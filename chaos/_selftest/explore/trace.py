"""The trace of a replay: one line for each step, delivered message and outcome."""

import struct
from collections.abc import Callable
from typing import Any, Final

import attrs

from chaos._selftest.explore.calls import EPOCH_MS, KEYS, value_in
from chaos._selftest.explore.history import KeyOperation
from chaos._selftest.explore.network import START_S, QueuedFrame
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.messages.transfer import WarmBits, WarmBitsHeard
from cluster.core.ring.messages import RingAccept, RingAccepted, RingPrepare, RingPromise
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import STAMP_BYTES, boot_of, hlc_of, is_ballot, is_final
from cluster.core.storage.record import expiry_of
from cluster.core.types import COUNTER_BITS

_Vote = RingPrepare | RingPromise | RingAccept | RingAccepted

_LEFT_OUT: Final = frozenset((
    "ancestries", "answered", "asked", "bodies", "boot", "boots", "bytes_max", "chains", "covered",
    "deadline", "heard", "is_idle", "may_withhold", "message", "roots", "versions", "view",
    "is_strict", "may_reread",
))  # fmt: skip


class Trace(WorldPart):
    """Writes the trace. A record is `ms.counter/writer=value@expiry`; `B`: ballot, `!`: final."""

    def __init__(self, world: World, write: Callable[[str], object] = print) -> None:
        super().__init__(world)
        self._write: Final = write
        world.network.on_delivery.append(self._delivered)

    def _line(self, text: str) -> None:
        self._write(f"{(self.world.network.now - START_S) * 1000:8.1f} ms  {text}")

    def stepping(self, step: Step) -> None:
        """Write a step."""
        self._line(" ".join(step))

    def ended(self, operation: KeyOperation) -> None:
        """Write an outcome."""
        self._line(f"  = {operation}")

    def _delivered(self, frame: QueuedFrame) -> None:
        for message in frame.messages:
            if not isinstance(message, WarmBits | WarmBitsHeard):
                text = _brief_vote(message) if isinstance(message, _Vote) else _brief(message)
                self._line(f"    {frame.sender.name} > {frame.receiver.name}  {text}")


def _brief_vote(vote: _Vote) -> str:
    """Describe a message about the next ring. Its ballots are no stamps, but `count/boot`."""
    words = [type(vote).__name__, f"epoch={vote.epoch}"]
    for field, value in attrs.asdict(vote, recurse=False).items():
        if isinstance(value, bytes) and value:
            count, boot = struct.unpack(">QQ", value)
            words.append(f"{field}={count}/{boot}")
    return " ".join(words)


def _brief(item: Any, field: str = "") -> str:
    if isinstance(item, RingView):
        return f"ring {item.epoch}: {_brief(item.owner_sets)}"
    if isinstance(item, list | tuple):
        return f"[{' '.join(_brief(each, field) for each in item)}]"
    if isinstance(item, bytes):
        return _brief_bytes(item, field)
    if field in ("refused", "code", "origin") and isinstance(item, int):
        return (Origin if field == "origin" else FailureCode)(item).name
    if not attrs.has(type(item)):
        return str(item)
    fields = attrs.asdict(item, recurse=False).items()
    told = [f"{k}={_brief(value, k)}" for k, value in fields if value and k not in _LEFT_OUT]
    return " ".join([type(item).__name__, *told])


def _brief_bytes(item: bytes, field: str) -> str:
    if item in KEYS.values():
        return chr(item[0])
    if not any(item):
        return "-"
    if len(item) < STAMP_BYTES or field == "keys":
        return repr(item)[1:]
    ms, counter = divmod(hlc_of(item), 1 << COUNTER_BITS)
    boot_ms, low = divmod(boot_of(item), 1 << COUNTER_BITS)
    writer = f"n{low // 5000}" if boot_ms % (1 << 45) < 2 * EPOCH_MS else "c"
    text = f"{'B' * is_ballot(item)}{ms - EPOCH_MS - int(START_S * 1000)}.{counter}/{writer}"
    text += "!" * (not is_ballot(item) and is_final(item))
    if field != "records":
        return text
    expiry_ms = expiry_of(item) - EPOCH_MS - int(START_S * 1000)
    return f"{text}={value_in(item)}" + (f"@{expiry_ms}" if expiry_ms > 0 else "")
