"""`hypercache token`: makes a token, and the entry by which nodes recognise it.

A node knows only the hash, so the token is printed here once and stored nowhere. With `--file` the
entry is added to the file of identities. If there is none yet, it is created, together with a file
that holds a secret for the nodes.
"""

import argparse
import base64
import datetime as dt
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cluster.cli.exits import DONE
from cluster.cli.parsing import Commands, checked
from cluster.cli.terminal.output import write
from cluster.client.drivers.host import entropy
from cluster.core.identity.identity import Scope
from cluster.core.identity.proofs import TOKEN_PREFIX, digest_of
from cluster.core.identity.rules import FILE_BYTES_MAX, RulesError
from cluster.errors import ConfigError
from cluster.gateway.access.identity_rules import parse_rules
from cluster.parsing.text_file import read_text
from cluster.parsing.values import new_path
from cluster.services.journal.file_rights import copy_rights
from cluster.services.journal.syncing import sync_directory, sync_file
from cluster.unix import require_unix

SECRET_FILE: Final = "peer.secret"  # noqa: S105 - the name of the file
SECRET_BYTES: Final = 32
_PLACEHOLDER_SECRET: Final = "x" * 64
_DAY: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_KNOWN: Final = ", ".join(each.value for each in Scope)


def _scopes(text: str) -> Sequence[str]:
    scopes = [each.strip().lower() for each in text.split(",")]
    if not set(scopes) <= {each.value for each in Scope}:
        raise ValueError(
            f"{text!r:.80} is not a valid scope list; write one or more of {_KNOWN}, as in "
            "read,write"
        )
    return list(dict.fromkeys(scopes))


def _day(text: str) -> str:
    try:
        day = dt.date.fromisoformat(text) if _DAY.fullmatch(text) else None
    except ValueError:
        day = None
    if day is None:
        raise ValueError(f"{text!r:.80} is not a date; write it as in 2030-01-31")
    if day <= dt.datetime.now(dt.UTC).date():  # noqa: TID251 - a program for people
        raise ValueError(
            f"{text} is not in the future: the token would never be valid; use a later date"
        )
    return text


def add_commands(commands: Commands) -> None:
    """Add the command."""
    token = commands.add("token", None)
    token.add_argument("name", metavar="NAME", help="name of the identity, for the audit log")
    token.add_argument(
        "--scopes",
        type=checked(_scopes),
        metavar="SCOPES",
        default=["read", "write"],
        help=f"comma-separated scopes: {_KNOWN} (default: read,write)",
    )
    token.add_argument(
        "--prefix",
        action="append",
        metavar="TEXT",
        default=[],
        help="only keys with this prefix, which ends in a separator such as : or in * for any "
        "ending; repeatable (default: all keys)",
    )
    token.add_argument(
        "--expires",
        type=checked(_day),
        metavar="DAY",
        default=None,
        help="first day on which the token is invalid, as in 2030-01-31 (default: never)",
    )
    token.add_argument(
        "--file",
        type=checked(lambda text: Path(new_path(text))),
        metavar="FILE",
        default=None,
        help="the --auth-file to add the entry to, created if missing (default: print the entry)",
    )


async def run(arguments: argparse.Namespace) -> int:
    """Make a token and its entry; standard output gets only the token."""
    token = TOKEN_PREFIX + base64.urlsafe_b64encode(entropy(SECRET_BYTES)).decode().rstrip("=")
    entry = _entry(arguments, digest_of(token).hex())
    path: Path | None = arguments.file
    if path is None:
        _check(f'{entry}\n[peer]\nsecret_file = "x"\n')
        write(sys.stderr, f"for the --auth-file of the nodes:\n\n{entry}\n")
    else:
        require_unix("token: --file", "leave it out, and add the printed entry to the file")
        write(sys.stderr, _add(path, entry))
    write(sys.stdout, token + "\n")
    return DONE


def _entry(arguments: argparse.Namespace, sha256: str) -> str:
    lines = [
        "[[token]]",
        f"id = {_quoted(arguments.name)}",
        f'sha256 = "{sha256}"',
        f"scopes = [{', '.join(map(_quoted, arguments.scopes))}]",
    ]
    if arguments.prefix:
        lines.append(f"key_prefixes = [{', '.join(map(_quoted, arguments.prefix))}]")
    if arguments.expires:
        lines.append(f"expires = {arguments.expires}")
    return "\n".join(lines) + "\n"


def _quoted(text: str) -> str:
    """Quote a text for TOML."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return '"' + "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in escaped) + '"'


def _check(text: str) -> None:
    try:
        parse_rules(text, lambda _: _PLACEHOLDER_SECRET)
    except RulesError as error:
        raise ConfigError(f"token: {error}") from None


def _add(path: Path, entry: str) -> str:
    """Add an entry to the file; nodes that read it meanwhile see the old file or the new one."""
    notice = ""
    try:
        before = read_text("--file", str(path), FILE_BYTES_MAX) if path.exists() else ""
        if not before:
            secret = path.parent / SECRET_FILE
            if not secret.exists():
                _replace(secret, entropy(SECRET_BYTES).hex() + "\n")
                notice = (
                    f"{secret}: created, the secret of the nodes; copy both files to each node\n"
                )
            before = f'[peer]\nsecret_file = "{SECRET_FILE}"\n'
        text = f"{before.rstrip()}\n\n{entry}"
        _check(text)
        _replace(Path(os.path.realpath(path)), text)  # a link stays a link
    except OSError as error:
        raise ConfigError(f"token: cannot write {path}: {error.strerror}") from None
    return f"{notice}{path}: the token was added; running nodes reload the file themselves\n"


def _replace(path: Path, text: str) -> None:
    """Write a file in one step; the users who could read the old one can read the new one.

    Raises:
        ConfigError: this user may not give the new file the rights of the old one, which stays.
    """
    beside = path.with_name(f".{path.name}.new")
    try:
        _write_new(beside, text, like=path if path.exists() else None)
        beside.replace(path)
    finally:
        beside.unlink(missing_ok=True)
    sync_directory(path.parent)


def _write_new(path: Path, text: str, like: Path | None = None) -> None:
    """Write a file with the rights of the file `like`; None: no other user can read it."""
    path.unlink(missing_ok=True)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        if like is not None:
            try:
                copy_rights(like, descriptor)
            except PermissionError:
                raise ConfigError(
                    f"token: {like} is unchanged: you lack permission to preserve its owner and "
                    "group, so nodes might not be able to read it; run this as root"
                ) from None
        file.write(text)
        file.flush()
        sync_file(descriptor)
