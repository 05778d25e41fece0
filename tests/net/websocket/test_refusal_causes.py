"""A dialler tells a full node from one that refuses it with the same HTTP status."""

import pytest
import trio

from cluster.errors import ConnectionLost
from cluster.net.dial_causes import DialCause, cause_of
from cluster.net.websocket.accepted_opening import WITHOUT_TLS, full
from tests.net.worlds import DIAL_S, LinkWorld, WebSocketWorld


@pytest.mark.parametrize("world", [WebSocketWorld, LinkWorld])
@pytest.mark.parametrize(
    ("refusal", "cause"), [(full("no room"), DialCause.NO_ROOM), (WITHOUT_TLS, DialCause.OTHER)]
)
async def test_only_a_full_node_counts_as_having_no_room(nursery, world, refusal, cause):
    async def refuse(stream):
        await stream.receive_some()
        await stream.send_all(refusal.answer)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, refuse, [listener])
    address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
    with pytest.raises(ConnectionLost, match="refused: ") as caught:
        async with world().client.dial(address, timeout_s=DIAL_S):
            raise AssertionError("the connection is refused")
    assert cause_of(caught.value) is cause
