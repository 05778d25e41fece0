"""A large frame is handled in slices, so that other actors get their turns in between."""

from cluster.core.messages.operations import Read, Settled
from cluster.gateway.websocket.readers import SLICE_KEYS, slices


def read(keys):
    return Read(1, 2, 1.0, [b"k"] * keys)


def test_runs_end_at_so_many_keys_and_lose_nothing():
    """A run ends with the message that reaches `SLICE_KEYS`: here with every third read."""
    messages = [read(200) for _ in range(9)] + [Settled(5)]
    runs = slices(messages)
    assert [len(run) for run in runs] == [3, 3, 3, 1]
    assert [message for run in runs for message in run] == messages
    assert all(sum(len(m.keys) for m in run) < SLICE_KEYS + 200 for run in runs[:3])
