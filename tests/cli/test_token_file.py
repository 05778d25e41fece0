"""`--token-file`: each command reads the current token."""

import pytest

from cluster.cli.main import main, parse_line
from cluster.cli.shell import client_options
from cluster.errors import ConfigError


@pytest.mark.parametrize(
    ("line", "variables", "token"),
    [
        ("", {"TOKEN_FILE": "ops.token"}, "from-file"),
        ("", {"TOKEN_FILE": "missing", "TOKEN": "given"}, "given"),
        ("", {"TOKEN_FILE": "ops.token", "URL": "hypercache://given@n1"}, "given"),
        ("--token given", {"TOKEN_FILE": "missing"}, "given"),
        ("--token-file ops.token", {"TOKEN": "given"}, "from-file"),
        ("--token-file ops.token", {"URL": "hypercache://given@n1"}, "from-file"),
    ],
)
def test_flags_win_over_variables_and_a_token_over_a_file(
    line, variables, token, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ops.token").write_text("from-file\n")
    flags = vars(parse_line(["status", *line.split()]))
    environment = {f"HYPERCACHE_{name}": value for name, value in variables.items()}
    assert client_options(flags, environment).token == token


@pytest.mark.parametrize("text", [None, "", "two secrets\n"])
def test_a_file_without_a_token_is_refused_without_showing_it(text, tmp_path):
    file = tmp_path / "ops.token"
    if text is not None:
        file.write_text(text)
    with pytest.raises(ConfigError, match="--token-file") as refusal:
        client_options({}, {"HYPERCACHE_TOKEN_FILE": str(file)})
    assert "secrets" not in str(refusal.value)


def test_a_token_can_be_created_before_its_file_exists(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("HYPERCACHE_TOKEN_FILE", str(tmp_path / "ops.token"))
    assert main(["token", "ops"]) == 0
    assert capsys.readouterr().out.startswith("hct_")
