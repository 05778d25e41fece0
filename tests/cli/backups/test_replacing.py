"""`export --force` and `--keep` keep an old file that may be the only copy of lost keys."""

import json

import pytest
import trio

from actors.testing import virtual
from cluster.cli.backups.formats import FORMATS
from cluster.cli.backups.replacing import keep_if_fuller, rotate
from tests.cli.backups.test_backup import run
from tests.cluster.kit.memory_cluster import memory_cluster

ITEMS = {f"k{number}": number for number in range(40)}


@pytest.mark.slow
@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("left", [0, 19, 20])
@virtual()
async def test_the_old_file_stays_if_most_keys_are_gone(tmp_path, kind, left):
    file = tmp_path / f"backup.{kind}"
    kept = tmp_path / f"backup.{kind}.kept-1"
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(ITEMS)
        await run(cluster, "export", file, "--force")
        await cache.delete_many(list(ITEMS)[left:])
        ran = await run(cluster, "export", file, "--force")
        assert (ran.code, ran.out) == (0, b"%d keys\n" % left)
        next_night = await run(cluster, "export", file, "--force")
        assert (next_night.code, next_night.err) == (0, "")
        if left == 20:
            assert (ran.err, set(tmp_path.iterdir())) == ("", {file})
            return
        assert f"has {left} keys, and the old one had 40, so it stays as {kept}" in ran.err
        assert set(tmp_path.iterdir()) == {file, kept}
        await run(cluster, "import", kept, "--skip-existing")
        assert await cache.get_many(ITEMS) == ITEMS


def test_files_of_an_unknown_format_are_kept_by_their_size_up_to_a_limit(tmp_path):
    """A file is kept if the new one has under half its size.

    Of five, the first two and the last stay.
    """
    file = tmp_path / "backup"
    for letter in "abcde":
        file.write_text(letter * 100)
        assert not keep_if_fuller(file, 1, 50)
        assert "is much larger" in keep_if_fuller(file, 1, 49)
    assert [each.read_text()[0] for each in sorted(tmp_path.iterdir())] == ["a", "b", "e"]


def contents(folder):
    return {each.name: each.read_bytes() for each in folder.iterdir()}


def test_an_interrupted_rotation_costs_no_further_file(tmp_path):
    for name in ("backup", "backup.2", "backup.3"):
        (tmp_path / name).write_text(f"{{{name}")
    for _ in range(2):
        rotate(tmp_path / "backup", 4)
    assert contents(tmp_path) == {
        "backup.1": b"{backup",
        "backup.2": b"{backup.2",
        "backup.3": b"{backup.3",
    }


@pytest.mark.slow
@pytest.mark.parametrize("kind", FORMATS)
@virtual()
async def test_keep_leaves_other_files_alone(tmp_path, kind):
    file, others = tmp_path / "data", {"notes": b"text", "data.1": b"\x1f\x8bcut off"}
    for name, content in others.items():
        (tmp_path / name).write_bytes(content)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("k", 1)
        refused = await run(cluster, "export", tmp_path / "notes", "--keep", "1")
        assert (refused.code, "notes exists" in refused.err) == (2, True)
        for _ in range(3):
            assert (await run(cluster, "export", file, "--keep", "2", "--format", kind)).code == 0
    assert others.items() < contents(tmp_path).items()
    assert contents(tmp_path).keys() - others.keys() == {"data", "data.2"}


@pytest.mark.slow
@virtual()
async def test_the_newest_backups_stay_and_neither_failure_nor_loss_displaces_them(tmp_path):
    file = tmp_path / "backup"
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set_many(ITEMS)
        written = []
        for night in range(3):
            await cache.set("night", night)
            ran = await run(cluster, "export", file, "--keep", "2")
            assert (ran.code, ran.err) == (0, "")
            written.append(file.read_bytes())
        assert contents(tmp_path) == {"backup": written[2], "backup.1": written[1]}
        assert {each.stat().st_mode & 0o777 for each in tmp_path.iterdir()} == {0o600}

        await cache.delete_many(ITEMS)
        for _ in range(3):
            await run(cluster, "export", file, "--keep", "2")
        before = contents(tmp_path)
        assert before["backup.kept-1"] == written[2]
        assert "backup.kept-1" in (await run(cluster, "import", file, "--skip-existing")).err

        cluster.kill("n2")
        cluster.kill("n3")
        assert (await run(cluster, "export", file, "--keep", "2")).code == 3
        assert contents(tmp_path) == before


@pytest.mark.slow
@virtual()
async def test_only_a_complete_scheduled_backup_ends_the_warning(tmp_path):
    async def is_overdue():
        findings = json.loads((await run(cluster, "doctor", "--json")).out)["findings"]
        [found] = [each for each in findings if each["check"] == "backups are recent"]
        return found["headline"] == "A backup is overdue"

    async with memory_cluster(2, backup_max_age_s=60) as cluster:
        assert not await is_overdue()
        await trio.sleep(61)
        await run(cluster, "export", tmp_path / "by-hand")
        await run(cluster, "export", tmp_path / "part", "--keep", "2", "--prefix", "k")
        assert await is_overdue()
        await run(cluster, "export", tmp_path / "backup", "--keep", "2")
        assert not await is_overdue()
        for name in cluster.names:
            assert cluster[name].counter("hypercache_dist_backup_timestamp_seconds")
        await trio.sleep(61)
        assert await is_overdue()
