"""mypy refuses a message to the wrong actor, a wrong answer, and an actor that lacks a handler."""

import re
import subprocess
import sys
from pathlib import Path
from typing import get_args

import pytest

from cluster.wire.messages import MESSAGE_TYPES, NODE_MESSAGES, ToPeer

ROOT = Path(__file__).parents[2]
INBOXES = "cluster/services/inboxes.py"
PEER_MESSAGES = "cluster/wire/messages.py"
PEER_READER = "cluster/gateway/websocket/readers.py"
SIX = {
    "ring_keeper": "ToRingKeeper",
    "replicator": "ToReplicator",
    "hint_queue": "ToHintQueue",
    "failure_detector": "ToFailureDetector",
    "anti_entropy": "ToAntiEntropy",
    "rebalancer": "ToRebalancer",
}

SENDER = """\
from actors import Context
from cluster.services.asking import ask
from cluster.services.inboxes import NodeRefs
from cluster.services.messages.link import DialNow, Outgoing
from cluster.services.messages.replicator import GetRecovery
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import GetRing, RingAsked, RingChanged
from cluster.services.timer import Timer
from cluster.wire.client_messages import FrameHeader, RingRequest


async def send(ctx: Context[RingChanged], refs: NodeRefs) -> None:
    refs.ring_keeper.tell(RingAsked("n2"))
    refs.rebalancer.tell(RingAsked("n2"))  # refused
    refs.replicator.tell_control(RingAsked("n2"))  # refused
    ctx.tell(refs.ring_keeper, RingAsked("n2"))
    ctx.tell(refs.replicator, RingAsked("n2"))  # refused
    (await refs.ring_keeper.ask(GetRing())).view
    (await refs.replicator.ask(GetRecovery())).view  # refused
    await refs.replicator.ask(GetRing())  # refused
    await ctx.ask(refs.replicator, GetRecovery())
    await ctx.ask(refs.replicator, GetRing())  # refused
    await ask(refs.ring_keeper, GetRing(), 1.0)
    await ask(refs.rebalancer, GetRing(), 1.0)  # refused
    refs.ring_keeper.tell_control(Republish(ctx.ref))
    refs.peers.tell_control(Republish(ctx.ref))  # refused
    Timer(DialNow()).set(ctx, 1.0)  # refused
    Outgoing(FrameHeader(0, 0, 0), [RingRequest()])
    Outgoing(FrameHeader(0, 0, 0), [RingAsked("n2")])  # refused
    status = await refs.ring_keeper.ask(GetRing())
    ctx.answer(GetRing(), status)
    ctx.answer(GetRecovery(), status)  # refused
    ctx.answer_later(GetRing()).send(status)
    ctx.answer_later(GetRing()).send(None)  # refused
"""


def test_the_messages_to_peers_are_those_that_have_a_tag():
    assert {*NODE_MESSAGES.values()} <= {*get_args(ToPeer)} <= {*MESSAGE_TYPES.values()}


@pytest.mark.slow
def test_mypy_refuses_wrong_messages_and_missing_handlers(tmp_path):
    """mypy has to refuse exactly the marked lines of `SENDER`.

    Each inbox also gets `complex` as a further message, for which each actor must lack a handler.
    So do the messages between nodes, for which the reader must lack a route.
    """
    sender = tmp_path / "sender.py"
    sender.write_text(SENDER)
    source = (ROOT / INBOXES).read_text()
    for inbox in SIX.values():
        begin = f"{inbox}: TypeAlias = ("
        assert begin in source
        source = source.replace(begin, f"{begin} complex |")
    inboxes = tmp_path / "inboxes.py"
    inboxes.write_text(source)
    to_peer = "ToPeer: TypeAlias = ("
    messages = tmp_path / "peer_messages.py"
    messages.write_text((ROOT / PEER_MESSAGES).read_text().replace(to_peer, f"{to_peer} complex |"))
    actors = [PEER_READER, *(f"cluster/services/{name}/{name}.py" for name in SIX)]

    command = [sys.executable, "-m", "mypy", "--cache-dir", str(tmp_path / "cache")]
    command += ["--shadow-file", PEER_MESSAGES, str(messages)]
    command += ["--shadow-file", INBOXES, str(inboxes), str(sender), *actors]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    errors = re.findall(r"^(.+):(\d+): error: (.+)$", output, re.MULTILINE)
    refused = {int(line) for path, line, _ in errors if path.endswith("sender.py")}
    lines = enumerate(SENDER.splitlines(), 1)
    assert refused == {number for number, line in lines if line.endswith("# refused")}, output
    others = [(path, text) for path, _, text in errors if not path.endswith("sender.py")]
    assert sorted(path for path, _ in others) == sorted(actors), output
    for _, text in others:
        assert '"assert_never" has incompatible type "complex"' in text
