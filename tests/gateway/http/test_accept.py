"""How much a client prefers a media type."""

import pytest

from cluster.gateway.http.accept import ACCEPT_CHARS_MAX, weight_of


@pytest.mark.parametrize(
    ("accept", "text", "json"),
    [
        ("", 1, 1),
        (" ", 1, 1),
        ("*/*", 1, 1),
        ("text/*;q=0.3, text/plain;q=0.7, */*;q=0.5", 0.7, 0.5),
        ("*/*, text/*;q=0", 0, 1),
        ("Application/JSON ; Q = 0.25", 0, 0.25),
        ("application/json;charset=utf-8;q=0.5, image/png", 0, 0.5),
        ("application/json;q=0.000, text/plain;q=1.000", 1, 0),
        ("application/json;q=high, text/plain;q=-1, application/*;q=nan", 1, 1),
        (",, application/json,", 0, 1),
    ],
)
def test_the_most_specific_entry_decides(accept, text, json):
    assert weight_of("text/plain", accept) == text
    assert weight_of("application/json", accept) == json


def test_the_rest_of_a_header_without_end_is_not_looked_at():
    assert weight_of("text/plain", "text/plain, " + "a," * ACCEPT_CHARS_MAX) == 1
    assert weight_of("text/plain", "a," * ACCEPT_CHARS_MAX + "text/plain") == 0
