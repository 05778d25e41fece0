"""The reactions of a node to signals, one after the other, under virtual time."""

import signal

import pytest
import trio

from actors.testing import run_virtual
from cluster.process import signals
from cluster.process.signals import AGAIN_S, follow_signals

TERM, INT, HUP, USR1 = signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1


async def follow(sent):
    """Return the actions for signals that come after these pauses in seconds.

    "stop" is the beginning of a clean shutdown, and "now" the end without waiting for it.
    """
    done = []
    send, receive = trio.open_memory_channel(0)

    async def stop():
        done.append("stop")
        await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow_signals, receive, stop, lambda: done.append("now"))
        for pause_s, number in sent:
            await trio.sleep(pause_s)
            await send.send(number)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    return done


@pytest.mark.parametrize(
    ("sent", "terminal", "done"),
    [
        ([(0, TERM)], False, ["stop"]),
        ([(0, INT)], True, ["stop"]),
        ([(0, INT), (AGAIN_S / 2, INT)], True, ["stop"]),  # one Ctrl-C that came on two ways
        ([(0, TERM), (AGAIN_S, TERM)], False, ["stop", "now"]),
        ([(0, HUP), (5, USR1)], False, []),
        ([(0, HUP), (5, USR1), (5, HUP)], True, ["stop", "now"]),
    ],
)
def test_signals(sent, terminal, done, monkeypatch):
    monkeypatch.setattr(signals, "has_terminal", lambda: terminal)
    assert run_virtual(follow, sent) == done
