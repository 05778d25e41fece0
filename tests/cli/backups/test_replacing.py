"""`export --force` keeps an old file that may be the only copy of lost keys."""

import pytest

from actors.testing import virtual
from cluster.cli.backups.formats import FORMATS
from cluster.cli.backups.replacing import keep_if_fuller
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
