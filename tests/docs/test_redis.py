"""docs/redis.md lists the commands of the table, and no other."""

from pathlib import Path

from cluster.core.redis.table import COMMANDS

PAGE = (Path(__file__).parents[2] / "docs" / "redis.md").read_text()


def table():
    """The table as the page has it; print it to write the page."""
    rows = [f"| `{each.name.upper()}` | {each.summary} |" for each in COMMANDS.values()]
    return "\n".join(["| command | what it does |", "|---|---|", *rows])


def test_the_page_lists_every_command():
    assert f"\n\n{table()}\n\n" in PAGE
