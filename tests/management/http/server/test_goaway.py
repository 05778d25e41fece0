"""The data that h2 receives from a client that closes its connection."""

import pytest
from hyperframe.frame import DataFrame, GoAwayFrame, PingFrame, SettingsFrame

from cluster.management.http.server.goaway import PREFACE, GoawayFilter

SETTINGS, PING = SettingsFrame(0).serialize(), PingFrame(0, b"12345678").serialize()
UPLOAD = DataFrame(1, GoAwayFrame(0).serialize()).serialize()
"""A body whose bytes look like a GOAWAY frame."""


def goaway(error_code=0, debug=b"", stream_id=0):
    frame = GoAwayFrame(0, last_stream_id=7, error_code=error_code, additional_data=debug)
    frame.stream_id = stream_id
    return frame.serialize()


def passed(data, cut):
    """Filter data in two pieces. Returns what h2 gets, and whether the client is closing."""
    reader = GoawayFilter()
    return reader.passed(data[:cut]) + reader.passed(data[cut:]), reader.is_closing


@pytest.mark.parametrize("debug", [b"", b"bye"])
def test_a_client_that_closes_without_an_error_goes_on_for_h2(debug):
    before, after = PREFACE + SETTINGS + UPLOAD, PING + UPLOAD
    data = before + goaway(debug=debug) + after
    for cut in range(len(data)):
        assert passed(data, cut) == (before + after, True)


@pytest.mark.parametrize(
    "frame",
    [
        goaway(error_code=1),
        goaway(stream_id=1),
        b"\0\0\0\x07" + bytes(5),  # without a payload
        b"\xff\xff\xff\x07" + bytes(20),
        UPLOAD,
    ],
)
def test_all_else_is_for_h2_to_judge(frame):
    data = PREFACE + SETTINGS + frame + PING
    for cut in range(len(data)):
        assert passed(data, cut) == (data, False)
