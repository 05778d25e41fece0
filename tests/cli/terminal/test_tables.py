"""Tables on terminals of any width."""

import pytest

from cluster.cli.terminal.tables import drawn

COLUMNS = ["node", "address", "what to do"]
ROWS = [["n1", "127.0.0.1:7946", "start the node, or check its firewall"], ["n2", "[::1]:1", "-"]]


def test_sentences_are_wrapped_and_words_are_whole():
    lines = drawn(COLUMNS, ROWS, "two nodes", 45).splitlines()
    assert lines[0] == "two nodes"
    assert max(map(len, lines)) <= 45
    assert any("127.0.0.1:7946" in line for line in lines)
    assert not any("firewall" in line and "start" in line for line in lines)


def test_a_table_that_is_too_wide_is_printed_as_a_list():
    assert drawn(COLUMNS, ROWS, width=20).splitlines() == [
        "node        n1",
        "address     127.0.0.1:7946",
        "what to do  start the node, or check its firewall",
        "",
        "node        n2",
        "address     [::1]:1",
        "what to do  -",
    ]


@pytest.mark.parametrize("text", ["[red]x[/red]", "p\\[red]q", ":cat:", "[/]", "[link=x]y", "x\\"])
def test_cells_are_no_markup(text):
    for width in (80, 10):
        assert text in drawn(["key"], [[text]], width=width)
