"""The context of a trace, from a `traceparent` header or from the wire; empty if there is none."""

import pytest

from cluster.core.telemetry.spans import checked, context_of

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


def test_the_context_of_a_sampled_trace():
    context = bytes.fromhex(TRACE + SPAN)
    assert context_of(f"00-{TRACE}-{SPAN}-01") == context
    assert context_of(f" 00-{TRACE}-{SPAN}-03 ") == context, "other flags do not matter"
    assert context_of(f"cc-{TRACE}-{SPAN}-01-what-comes-later") == context, "a later version"


@pytest.mark.parametrize(
    "header",
    [
        "",
        f"00-{TRACE}-{SPAN}-00",
        f"00-{TRACE}-{SPAN}-01-more",
        f" 00-{TRACE}-{SPAN}-01-more",
        f"00-{TRACE}-{SPAN}",
        f"00-{TRACE.upper()}-{SPAN}-01",
        f"00-{'0' * 32}-{SPAN}-01",
        f"00-{TRACE}-{'0' * 16}-01",
        f"ff-{TRACE}-{SPAN}-01",
        "x" * 1000,
    ],
)
def test_an_unsampled_or_malformed_trace_header_gives_no_context(header):
    assert context_of(header) == b""


def test_contexts_from_the_wire_are_checked():
    context = bytes(range(24))
    assert checked(context) == context
    assert checked(context[1:]) == checked(bytes(24)) == b""
