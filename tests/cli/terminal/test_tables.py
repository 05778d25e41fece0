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


@pytest.mark.parametrize("width", range(20, 160, 7))
def test_no_word_is_broken_at_any_width(width):
    columns = ["node", "address", "state", "ring", "memory", "release", "safe to restart"]
    row = ["n1", "192.168.100.200:7946", "recovering 312 of 1024 partitions", "1/00ff00ff"]
    row += ["739 B of 2.0 KiB", "0.5.0.dev0", "no: n3 cannot be reached; it keeps hints for n3"]
    text = drawn(columns, [row], width=width)
    assert {word for cell in row for word in cell.split()} <= set(text.split())
    assert "│" not in text or max(map(len, text.splitlines())) <= width
