"""Which releases the handshake accepts. The rows are as the released code writes them."""

import tomllib
from pathlib import Path

import attrs
import msgpack
import pytest

from cluster.errors import HandshakeRefused
from cluster.net.dialler_handshake import DiallerHandshake
from cluster.wire.codec import Codec
from cluster.wire.handshake import (
    RELEASE,
    LocalNode,
    Reject,
    Welcome,
    client_hello,
    judge,
)

MINE = LocalNode(
    cluster="blue",
    node_id="n1",
    boot=100,
    virtual_nodes=1024,
    replication_factor=3,
    value_max=1 << 20,
    frame_max=1 << 22,
    address="n1:7946",
)
OURS = ".".join(map(str, RELEASE))
ADVICE = "needs at least 0.11.0: upgrade one release at a time (docs/operating/upgrading.md)"

PEER = [51, 1, 1, "blue", "peer", "n2", 200, 1024, 3, "n2:7946", True, b"", "", True]
OLD_PEERS = {
    "0.1.0": PEER,
    "0.2.0": [*PEER, [], 0, True],
    "0.4.0": [*PEER, [], 0, True, 93, [], "", False],
    "0.6.0": [*PEER, [], 0, True, 96, [], "", False, True, []],
    "0.8.0": [*PEER, [], 0, True, 96, [], "", False, True, [], []],
    "0.9.0": [*PEER, [], 0, True, 96, [], "", False, True, [], [], True],
}
CLIENT = [51, 1, 1, "", "client", "", 5, 0, 0, "", False, b"", "", False]
NODE = [52, 1, "blue", "n2", 200, 1024, 1 << 20, 1 << 22, None, 3, 0]
OLD_NODES = {
    "0.1.0": [*NODE, 16, b"", ""],
    "0.4.0": [*NODE, 18, b"", "", False, [], 0],
    "0.6.0": [*NODE, 19, b"", "", False, [], 0, 0],
    "0.9.0": [*NODE, 29, b"", "", False, [], 0, 0, [], True],
}


def frame_of(row):
    return msgpack.packb([1, 0, 0, 0, [row]])


def answer_to(row):
    (hello,) = Codec().decode(frame_of(row), 0.0).messages
    return judge(hello, MINE)


def dial(hello, answer_row):
    return DiallerHandshake(hello, Codec(), "n2:7946").answered(frame_of(answer_row), 0.0)


def test_both_messages_carry_the_version_of_the_package():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    version = [int(number) for number in project["version"].split(".")[:3]]
    assert MINE.hello().release == client_hello(5).release == version
    assert judge(client_hello(5), MINE).release == version


@pytest.mark.parametrize("release", OLD_PEERS)
def test_a_peer_before_0_10_is_refused(release):
    assert answer_to(OLD_PEERS[release]) == Reject(
        f"node n2 runs release 0.9.0 or earlier, but node n1 runs {OURS} and {ADVICE}"
    )


def test_a_peer_of_0_10_is_refused():
    assert answer_to([*OLD_PEERS["0.9.0"], [], [], [0, 10, 0]]) == Reject(
        f"node n2 runs release 0.10.0, but node n1 runs {OURS} and {ADVICE}"
    )


def test_a_peer_of_0_11_is_accepted():
    assert isinstance(answer_to([*OLD_PEERS["0.9.0"], [], [], [0, 11, 0]]), Welcome)


def test_a_client_before_0_10_is_refused():
    assert answer_to(CLIENT) == Reject(
        f"the client runs release 0.9.0 or earlier, but node n1 runs {OURS} and {ADVICE}"
    )


@pytest.mark.parametrize(
    ("hello", "name"), [(client_hello(5), "this client"), (MINE.hello(), "node n1")]
)
@pytest.mark.parametrize("release", OLD_NODES)
def test_a_dialler_refuses_a_node_before_0_10(release, hello, name):
    with pytest.raises(HandshakeRefused) as refusal:
        dial(hello, OLD_NODES[release])
    assert str(refusal.value).endswith(
        f"node n2 runs release 0.9.0 or earlier, but {name} runs {OURS} and {ADVICE}"
    )


def test_a_dialler_refuses_a_node_of_0_10():
    with pytest.raises(HandshakeRefused, match=r"node n2 runs release 0\.10\.0, but this client"):
        dial(client_hello(5), [*OLD_NODES["0.9.0"], [0, 10, 0]])


def test_a_dialler_accepts_a_node_of_0_11():
    welcome = dial(client_hello(5), [*OLD_NODES["0.9.0"], [0, 11, 0]])
    assert welcome.node_id == "n2"


def test_a_stated_release_is_compared_by_its_numbers():
    refusal = judge(attrs.evolve(client_hello(5), release=[0, 8, 12]), MINE)
    assert refusal == Reject(
        f"the client runs release 0.8.12, but node n1 runs {OURS} and {ADVICE}"
    )
    for release in ([0, 11, 0], [0, 13, 0], [1, 0, 0]):
        assert isinstance(judge(attrs.evolve(client_hello(5), release=release), MINE), Welcome)
