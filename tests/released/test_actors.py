"""`python -m actors --json` has the fields that 0.9.0 printed for the same trace files."""

import tarfile
from pathlib import Path

import pytest

from actors.__main__ import main
from tests.released.stored_output import check_fields, documents_in

pytestmark = pytest.mark.slow

SAMPLE = Path(__file__).with_name("samples") / "0.9.0-5791e9e5.tar.xz"


def test_views_have_the_released_fields(tmp_path, capsys):
    with tarfile.open(SAMPLE) as archive:
        archive.extractall(tmp_path, filter="tar")

    def printed(*flags):
        assert main([str(tmp_path / "traces"), *flags, "--json"]) == 0
        return documents_in(capsys.readouterr().out)

    views = {view: printed(f"--{view}") for view in ("slow", "failed", "stats", "story")}
    chain = views["slow"][0]["chain_id"]
    views["key"] = printed("--key", "cart")
    views["records"] = printed("--chain", chain)
    views["tree"] = printed("--chain", chain, "--tree")
    check_fields("actors", views)
