"""`hypercache token`, and tokens on the command line: they are shown only to their owner."""

import contextlib
import errno
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.cli.commands import token
from cluster.cli.main import main, parse_line
from cluster.core.identity.identity import Scope
from cluster.core.identity.proofs import digest_of, hint_of
from cluster.errors import ConfigError
from cluster.gateway.access.identity_file import IdentityFile
from tests.kit.file_rights import forbid_giving_away, rights_of, share_with_a_group

SECRET = "hct_secret"


async def make(*arguments):
    return await token.run(parse_line(["token", *map(str, arguments)]))


async def test_a_token_and_all_that_nodes_need_are_made_at_once(tmp_path, capsys):
    path = tmp_path / "auth.toml"
    assert await make("web", "--file", path) == 0
    first = capsys.readouterr().out.strip()
    path.chmod(0o640)
    more = (
        "--scopes",
        "admin,read",
        "--prefix",
        'a"\\b:',
        "--prefix",
        "é\U000e0001*",
        "--expires",
        "2090-01-01",
    )
    assert await make("ops", *more, "--file", path) == 0
    second = capsys.readouterr()
    rules = IdentityFile(str(path)).authority.rules
    web, ops = (rules.tokens[hint_of(digest_of(each))] for each in (first, second.out.strip()))
    assert web.identity.scopes == {Scope.READ, Scope.WRITE}
    assert ops.identity.scopes == {Scope.READ, Scope.ADMIN}
    assert ops.identity.key_prefixes == (b'a"\\b:', "é\U000e0001".encode())
    assert ops.expires_ms > 0
    assert stat.S_IMODE(path.stat().st_mode) == 0o640, "who could read it still can"
    assert stat.S_IMODE((tmp_path / "peer.secret").stat().st_mode) == 0o600
    assert first not in path.read_text()
    assert second.out.strip() not in second.err


async def test_the_file_keeps_its_group_and_a_link_to_it_stays_one(tmp_path):
    path, link = tmp_path / "auth.toml", tmp_path / "link.toml"
    await make("web", "--file", path)
    rights = share_with_a_group(path)
    link.symlink_to(path)
    await make("ops", "--file", link)
    assert rights_of(path) == rights
    assert link.is_symlink()
    assert len(IdentityFile(str(path)).authority.rules.tokens) == 2


async def test_a_file_whose_group_cannot_be_kept_stays_as_it_is(tmp_path, monkeypatch):
    path = tmp_path / "auth.toml"
    await make("web", "--file", path)
    share_with_a_group(path)
    before = path.read_text()
    forbid_giving_away(monkeypatch)
    with pytest.raises(ConfigError, match=r"is unchanged: .* run this as root"):
        await make("ops", "--file", path)
    assert path.read_text() == before
    assert sorted(each.name for each in tmp_path.iterdir()) == ["auth.toml", "peer.secret"]


async def test_a_file_may_have_been_saved_by_any_editor(tmp_path):
    path = tmp_path / "auth.toml"
    await make("web", "--file", path)
    path.write_bytes(path.read_text().replace("\n", "\r\n").encode("utf-8-sig"))
    await make("ops", "--file", path)
    assert len(IdentityFile(str(path)).authority.rules.tokens) == 2
    path.write_bytes(b'id = "Z\xfcrich"\n')
    with pytest.raises(ConfigError, match="save it as UTF-8"):
        await make("ops", "--file", path)


async def test_without_a_file_the_entry_is_shown(capsys):
    assert await make("web") == 0
    said = capsys.readouterr()
    assert digest_of(said.out.strip()).hex() in said.err


async def test_an_invalid_identity_is_refused_and_not_written(tmp_path):
    path = tmp_path / "auth.toml"
    await make("web", "--file", path)
    before = path.read_text()
    for arguments in (("two words",), ("x", "--prefix", ""), ("x", "--prefix", "tenant1")):
        with pytest.raises(ConfigError):
            await make(*arguments, "--file", path)
    assert path.read_text() == before
    for option, text in (
        ("--scopes", "root"),
        ("--expires", "soon"),
        ("--expires", "2030-02-31"),
        ("--expires", "2020-01-01"),
    ):
        with pytest.raises(ConfigError, match=text):
            parse_line(["token", "x", option, text])


@pytest.mark.parametrize(
    "line",
    [
        ["get", "k", "--token", f"{SECRET} x"],
        ["get", "k", f"--tokn={SECRET}"],
        [f"--tokn={SECRET}", "get", "k"],
        ["get", "--help", "--token", SECRET],
        ["--token", SECRET, "--help"],
        ["--token", SECRET, "get", "k", "--target", "127.0.0.1:9", "--timeout", "100ms"],
    ],
)
def test_no_message_shows_a_token(line, capsys, monkeypatch):
    monkeypatch.setenv("HYPERCACHE_TOKEN", SECRET)
    with contextlib.suppress(SystemExit):
        main(line)
    said = capsys.readouterr()
    assert said.out + said.err
    assert SECRET not in said.out + said.err


@pytest.mark.skipif(not Path("/proc/self/cmdline").exists(), reason="only Linux shows it there")
def test_a_token_disappears_from_the_list_of_processes():
    script = (
        "import sys; from pathlib import Path\n"
        "from cluster.cli.secret_arguments import hide_argument\n"
        "hide_argument(sys.argv[1]); print(Path('/proc/self/cmdline').read_text())"
    )
    command = [sys.executable, "-c", script, SECRET, f"--token={SECRET}", "rest"]
    shown = subprocess.run(command, capture_output=True, check=True, text=True).stdout
    assert SECRET not in shown
    assert shown.strip().endswith("rest\0")


async def test_a_tilde_is_the_home_directory_for_both_files(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert await make("web", "--file=~/auth.toml") == 0
    path = tmp_path / "auth.toml"
    path.write_text(path.read_text().replace('"peer.secret"', '"~/peer.secret"'))
    assert IdentityFile(str(path)).paths() == [str(path), str(tmp_path / "peer.secret")]


async def test_a_secret_whose_sync_has_failed_is_not_kept(tmp_path, monkeypatch):
    def fail(_descriptor):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(token, "sync_file", fail)
    with pytest.raises(ConfigError, match="Input/output error"):
        await make("web", "--file", tmp_path / "auth.toml")
    assert not [*tmp_path.iterdir()]
