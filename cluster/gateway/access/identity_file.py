"""Loads the identity file (`--auth-file`) when a node starts and whenever the file changes."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from loguru import logger

from cluster.config import Config
from cluster.core.identity.identity_resolver import IdentityResolver
from cluster.core.identity.rules import FILE_BYTES_MAX, Rules, RulesError
from cluster.core.identity.weak_tokens import is_common
from cluster.errors import ConfigError
from cluster.gateway.access.exposed_files import check_file_access
from cluster.gateway.access.exposed_ports import refuse_open_access
from cluster.gateway.access.identity_rules import parse_rules
from cluster.gateway.access.token_verifier import make_verifier
from cluster.parsing.text_file import read_text
from cluster.parsing.values import with_home
from cluster.plugins import TokenVerifier


class Identities:
    """The identities that a node knows. Without a file, no client has to authenticate.

    Attributes:
        authority: resolves identities.
        verifier: checks tokens that are not in the file; None if there is no verifier.
    """

    def __init__(self) -> None:
        self.authority: Final = IdentityResolver()
        self.verifier: TokenVerifier | None = None


class IdentityFile(Identities):
    """The identities in a file.

    Args:
        path: the file's path. Its `secret_file` is resolved relative to the file's folder.
        exposed_port: a port that only these identities protect; see `refuse_open_access`.

    Raises:
        ConfigError: a file is invalid. The one-line message says where.
    """

    def __init__(self, path: str, exposed_port: str = "") -> None:
        super().__init__()
        self._path: Final = path
        self._exposed_port: Final = exposed_port
        self.reload()

    def paths(self) -> Sequence[str]:
        """Return the files to watch for changes."""
        rules = self.authority.rules
        return [self._path] if rules is None else [self._path, self._beside(rules.secret_file)]

    def reload(self) -> None:
        """Read the files again and apply them. Raises the same errors as `read`."""
        put_in_force = self.read()
        put_in_force()

    def read(self) -> Callable[[], None]:
        """Read the files again, without applying them yet.

        This can take seconds if there are thousands of tokens or a new verifier must be created, so
        call it in a thread once the node is running.

        Returns:
            A function that applies the new content.

        Raises:
            ConfigError: the files cannot be used; the current identities stay valid.
        """
        before = self.authority.rules
        try:
            rules = parse_rules(_text_of(self._path), lambda name: _text_of(self._beside(name)))
            _refuse_common_words(rules)
        except RulesError as error:
            raise ConfigError(f"--auth-file: {self._path}: {error}") from None
        refuse_open_access(self._exposed_port, rules)
        verifier = self.verifier
        if before is None or rules.verifier != before.verifier:
            verifier = None if rules.verifier is None else make_verifier(rules.verifier)

        def put_in_force() -> None:
            self.verifier = verifier
            self.authority.put_in_force(rules)
            for text in self.authority.leniency():
                logger.warning("{}", text)

        return put_in_force

    def _beside(self, name: str) -> str:
        """Resolve a file name relative to the identity file's folder."""
        return str(Path(self._path).parent / with_home(name))


def identities_of(config: Config, exposed_port: str = "") -> Identities:
    """Load the identities from the node's `--auth-file`, if it has one.

    Raises:
        ConfigError: the file is invalid, or `exposed_port` would be open to anyone.
    """
    if config.auth_file is not None:
        return IdentityFile(config.auth_file, exposed_port)
    refuse_open_access(exposed_port, None)
    return Identities()


def _refuse_common_words(rules: Rules) -> None:
    for each in rules.tokens.values():
        if is_common(each.digest):
            raise RulesError(
                f"[[token]] {each.identity.name}: sha256 is that of a common word, which anyone "
                "can guess; make a token with: hypercache token"
            )


def _text_of(path: str) -> str:
    check_file_access("--auth-file", path)
    return read_text("--auth-file", path, FILE_BYTES_MAX)
