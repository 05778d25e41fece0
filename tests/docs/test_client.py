"""docs/client.md names every method of the client, and errors that exist."""

import re
from pathlib import Path

from cluster import errors
from cluster.client import blocking

PAGE = (Path(__file__).parents[2] / "docs/client.md").read_text()


def names_in(head, column):
    """Return the names in a column of the table that has this head."""
    rows = PAGE[PAGE.index(head) :].partition("\n\n")[0].splitlines()
    return {name for row in rows for name in re.findall(r"`(\w+)`", row.split("|")[column])}


def test_the_page_has_all_methods():
    public = {name for name in vars(blocking.Cache) if not name.startswith("_")}
    assert names_in("| to | call |", 2) == public - {"close", "last_chain"}


def test_every_error_of_the_page_exists():
    named = names_in("| error |", 1)
    assert "Timeout" in named
    assert named <= set(errors.__all__)
