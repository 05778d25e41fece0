"""Identity files and secrets that other users of the machine can read or change."""

import os
from types import SimpleNamespace

import pytest

from cluster.errors import ConfigError
from cluster.gateway.access.exposed_files import check_file_access


def refusal(path, **options):
    """Return the error for a file, or "" if it is accepted."""
    try:
        check_file_access("--tls-key", str(path), **options)
    except ConfigError as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    ("mode", "is_secret", "rights"),
    [
        (0o600, True, ""),
        (0o660, True, ""),
        (0o644, True, ""),
        (0o666, True, "rw"),
        (0o622, False, "w"),
    ],
)
def test_a_world_writable_file_is_refused_with_the_fix(mode, is_secret, rights, tmp_path):
    path, link = tmp_path / "n1.key", tmp_path / "link"
    path.touch()
    path.chmod(mode)
    link.symlink_to(path)
    for each in (path, link):
        command = refusal(each, is_secret=is_secret).partition("run: ")[2]
        assert command == (f"chmod o-{rights} {each}" if rights else "")


@pytest.mark.parametrize("name", ["first", "second", "third"])
def test_a_folder_in_which_anyone_can_replace_the_file_or_a_link_is_refused(name, tmp_path):
    for each in ("first", "second", "third"):
        (tmp_path / each).mkdir(0o755)
    (tmp_path / "third/key").touch(0o600)
    (tmp_path / "second/key").symlink_to("../third/key")
    (path := tmp_path / "first/key").symlink_to(tmp_path / "second/key")
    (tmp_path / name).chmod(0o777)
    assert refusal(path).endswith(f": chmod o-w {tmp_path.resolve() / name}")
    (tmp_path / name).chmod(0o1777)  # like /tmp: users can replace only their own files
    assert not refusal(path)


@pytest.mark.parametrize(("mode", "flags"), [(0o3777, 0), (0o2777, os.ST_RDONLY)])
def test_a_secret_and_a_config_map_of_kubernetes_are_accepted(mode, flags, tmp_path, monkeypatch):
    (tmp_path / "..2030_01_31").mkdir(0o755)
    (tmp_path / "..2030_01_31/key").touch(0o440)
    (tmp_path / "..data").symlink_to("..2030_01_31")
    (tmp_path / "key").symlink_to("..data/key")
    tmp_path.chmod(mode)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=flags))
    assert not refusal(tmp_path / "key")


def test_the_null_device_is_accepted():
    assert not refusal(os.devnull, is_secret=False)
