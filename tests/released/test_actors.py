"""`python -m actors --json` prints for the files of a release what that release has printed."""

from pathlib import Path

import pytest

from actors.__main__ import main
from tests.released.stored_output import check_values, documents_in

FILES_0_2_0 = Path(__file__).parents[1] / "actors" / "views" / "traces-0.2.0"
FILES_0_3_0 = Path(__file__).with_name("traces-0.3.0")
SENTENCES = ("why", "text")
"""Fields for people, whose words may change."""

VIEWS_0_2_0 = {
    "records": "--chain 4dac34500000002",
    "slow": "--slow 3",
    "tree": "--chain 4dac34500000002 --tree",
    "stats": "--stats --node n1",
}
VIEWS_0_3_0 = {
    "records": "--chain 78abfa2f00000003",
    "filtered": "--node n1 --actor /n1/peers --type LinkUp",
    "client": "--actor c1",
    "slow": "--slow 4",
    "slow-messages": "--slow 4 --actor /",
    "failed": "--failed",
    "tree-of-incr": "--chain 78abfa2f00000002 --tree",
    "tree-of-resend": "--chain 78abfa2f00000003 --tree",
    "tree-of-timeout": "--chain 78abfa2f00000004 --tree",
    "tree-of-messages": "--chain 78abfa2f00000003 --tree --actor /",
    "stats": "--stats --node n1",
}


def printed(capsys, folder, flags):
    assert main([*map(str, sorted(folder.iterdir())), *flags.split(), "--json"]) == 0
    return documents_in(capsys.readouterr().out)


@pytest.mark.parametrize("view", VIEWS_0_2_0)
def test_all_actors_give_the_rows_of_0_2_0(view, capsys):
    """The stored rows are those that 0.2.0 has printed without `--actor /`."""
    rows = printed(capsys, FILES_0_2_0, f"{VIEWS_0_2_0[view]} --actor /")
    check_values(f"actors-0.2.0-{view}", rows)


@pytest.mark.parametrize("view", VIEWS_0_3_0)
def test_views_give_the_rows_of_0_3_0(view, capsys):
    check_values(f"actors-0.3.0-{view}", printed(capsys, FILES_0_3_0, VIEWS_0_3_0[view]), SENTENCES)
