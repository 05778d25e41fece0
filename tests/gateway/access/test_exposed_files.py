"""Identity files and secrets that other users of the machine can read or change."""

import pytest

from cluster.gateway.access.exposed_files import exposure


@pytest.mark.parametrize(
    ("mode", "is_secret", "part"),
    [
        (0o600, True, ""),
        (0o640, True, ""),
        (0o644, True, "can read"),
        (0o644, False, ""),
        (0o666, True, "can change"),
        (0o622, False, "can change"),
    ],
)
def test_a_file_that_others_can_use_is_named_with_what_mends_it(mode, is_secret, part, tmp_path):
    """`part` is in the warning; empty: there is none. After the advised `chmod` it is gone."""
    path = tmp_path / "n1.key"
    path.touch()
    path.chmod(mode)
    said = exposure("--tls-key", str(path), is_secret=is_secret)
    assert bool(said) == bool(part)
    assert part in said
    if said:
        assert said.startswith("--tls-key: ")
        change = said.rpartition(": chmod ")[2].split()
        assert change[1] == str(path)
        path.chmod(mode & ~sum({"r": 4, "w": 2}[each] for each in change[0].removeprefix("o-")))
        assert not exposure("--tls-key", str(path), is_secret=is_secret)


def test_a_folder_in_which_others_can_replace_the_file_is_named(tmp_path):
    path = tmp_path / "auth.toml"
    path.touch(0o600)
    tmp_path.chmod(0o777)
    assert exposure("--auth-file", str(path)).endswith(f": chmod o-w {tmp_path.resolve()}")
    tmp_path.chmod(0o1777)  # like /tmp: every user may replace their own files
    assert not exposure("--auth-file", str(path))
