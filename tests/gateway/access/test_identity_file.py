"""Files of identities and secrets, whichever editor has saved them."""

import pytest

from cluster.core.identity.proofs import digest_of, hint_of, key_of
from cluster.errors import ConfigError
from cluster.gateway.access.identity_file import IdentityFile

SECRET = "0123456789abcdef" * 4
LINES = [
    "# Z\u00fcrich",
    "[peer]",
    'secret_file = "peer.secret"',
    "[[token]]",
    'id = "web"',
    f'sha256 = "{"ab" * 32}"',
    'scopes = ["read",\t"write",]',
    "",
]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_they_are_read_however_an_editor_saves_them(encoding, end, tmp_path):
    path = tmp_path / "auth.toml"
    path.write_bytes(end.join(LINES).encode(encoding))
    (tmp_path / "peer.secret").write_bytes(f"{SECRET}{end}".encode(encoding))
    rules = IdentityFile(str(path)).authority.rules
    assert rules.keys == (key_of(SECRET),), "else nodes would not know each other"
    assert rules.tokens[hint_of(bytes.fromhex("ab" * 32))].identity.name == "web"


def test_no_part_of_a_comment_in_another_encoding_is_a_secret(tmp_path):
    path, comment = tmp_path / "auth.toml", "# of all nodes… made by hand on the second of May"
    path.write_text("\n".join(LINES[1:]))
    (tmp_path / "peer.secret").write_bytes(f"{comment}\n{SECRET}\n".encode("cp1252"))
    with pytest.raises(ConfigError, match=r"peer\.secret .* save it as UTF-8"):
        IdentityFile(str(path))


def test_an_encoding_or_syntax_error_is_reported_with_its_file(tmp_path):
    path = tmp_path / "auth.toml"
    (tmp_path / "peer.secret").write_text(SECRET)
    for text, encoding, said in (
        ("\n".join([*LINES, "[ü]"]), "latin-1", "save it as UTF-8"),
        ("\n".join([*LINES, 'id = "again"']), "utf-8", "Cannot overwrite a value"),
        ("\n".join([*LINES[:4], "id = web"]), "utf-8", "not valid TOML: Invalid value"),
    ):
        path.write_bytes(text.encode(encoding))
        with pytest.raises(ConfigError) as caught:
            IdentityFile(str(path))
        assert str(path) in str(caught.value)
        assert said in str(caught.value)


def test_the_hash_of_a_common_word_gives_nobody_access(tmp_path):
    path = tmp_path / "auth.toml"
    (tmp_path / "peer.secret").write_text(SECRET)
    path.write_text("\n".join(LINES))
    identities = IdentityFile(str(path))
    path.write_text("\n".join(LINES).replace("ab" * 32, digest_of("test").hex()))
    with pytest.raises(ConfigError, match=r"\[\[token\]\] web: sha256 is that of a common word"):
        identities.reload()
    assert identities.authority.rules.tokens[hint_of(bytes.fromhex("ab" * 32))]
    with pytest.raises(ConfigError):
        IdentityFile(str(path))
