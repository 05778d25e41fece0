"""A node's configuration: its options, and how they are loaded and validated.

Each field of `Config` is an option, from which `parsing.option_table` derives the flag, environment
variable, TOML key and `--help` text. `load` reads all sources, and rejects unknown, malformed or
contradictory options with a one-line message. The result is immutable, so any code may share it.
The modules of this package define the options by topic. The manual shows an option's docstring
after its help text.
"""

import os
import re
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import combinations
from typing import Any, Final

import attrs

from cluster.config.command_line import AS_COMMAND, parse_flags
from cluster.config.disk import NEEDS_DISK, DiskOptions
from cluster.config.encryption import EncryptionOptions
from cluster.config.file import TOML_BYTES_MAX, options_in
from cluster.config.guessed_flags import option_meant
from cluster.config.identity import IdentityOptions
from cluster.config.joining import JoiningOptions
from cluster.config.membership import MembershipOptions
from cluster.config.memory import MemoryOptions
from cluster.config.placement import PlacementOptions
from cluster.config.redis_ports import RedisOptions
from cluster.config.repair import RepairOptions
from cluster.config.requests import FRAME_VALUES_MIN, RequestOptions
from cluster.config.watching import WatchingOptions
from cluster.core.ring_keeper.founding import FoundingOptions
from cluster.core.storage.memory.sizing import MIB, left_for_hints, memory_max_within
from cluster.core.types import NODE_ID_CHARS_MAX
from cluster.errors import ConfigError
from cluster.parsing.option_table import (
    ENVIRONMENT_PREFIX,
    Written,
    options_of,
    similar,
    unknown_variables,
    unquoted,
    written,
)
from cluster.parsing.plugin_classes import parts_of
from cluster.parsing.text_file import read_text
from cluster.parsing.values import host_of, is_local, is_wildcard, path, port_of

TOMBSTONE_MARGIN_S: Final = 600.0
"""How much longer a tombstone is kept than hints of earlier writes."""

MEMORY_VALUES_MIN: Final = 16
"""This many values of the largest size must fit into memory, so that one value is a small part."""

CONFIG_VARIABLE: Final = ENVIRONMENT_PREFIX + "CONFIG"
_OF_SERVICE: Final = re.compile(
    r"\w+_SERVICE_(HOST|PORT(_\w+)?)=.*|\w+_PORT_[0-9]+_\w+=.*|\w+_PORT=(tcp|udp|sctp)://.*"
)
"""Variables that Kubernetes sets in every container for each service, such as one named
HyperCache."""
CLIENT_VARIABLES: Final = frozenset(
    ENVIRONMENT_PREFIX + each
    for each in ("URL", "TARGET", "TIMEOUT", "TOKEN", "TOKEN_FILE", "JSON", "CONSISTENCY")
)
"""Variables of the client commands: a node also starts in a shell that has them set."""


# Each base is a group of `--help`. attrs puts the fields of the last base first, and so does the
# help: the options that most users need are at the end of this list.
# No slots: Python allows them in one base only.
@attrs.frozen(kw_only=True, slots=False)
class Config(
    RequestOptions,
    RepairOptions,
    MembershipOptions,
    WatchingOptions,
    EncryptionOptions,
    IdentityOptions,
    PlacementOptions,
    DiskOptions,
    MemoryOptions,
    RedisOptions,
    JoiningOptions,
):
    """All options of a node. Built by `load`, or directly with keyword arguments in tests."""

    @property
    def founding(self) -> FoundingOptions:
        """The options that decide whether this node founds a cluster."""
        return FoundingOptions(
            bootstrap_expect=self.bootstrap_expect,
            has_seeds=self.has_seeds,
            has_fixed_port=bool(port_of(self.advertise or self.bind)),
            has_disk=self.data_dir is not None,
        )

    def validate(self) -> None:
        """Check the relations between options.

        Raises:
            ConfigError: two options contradict each other; one line that names both.
        """
        if is_wildcard(self.bind) and not self.advertise:
            raise ConfigError(
                f"--advertise: needed because --bind {self.bind} is every interface "
                "and does not identify a machine"
            )
        if self.advertise and is_wildcard(self.advertise):
            raise ConfigError(
                f"--advertise: {self.advertise} is every interface and does not identify a machine"
            )
        if self.join and not self.has_seeds:
            raise ConfigError("--join: needs --seed, the address of a node to join")
        if self.memory_only and self.data_dir is not None:
            raise ConfigError(f"--memory-only: --data-dir is set to {self.data_dir!r}; remove one")
        if self.frame_max_bytes < FRAME_VALUES_MIN * self.value_max_bytes:
            raise ConfigError(
                f"--frame-max: {self.frame_max_bytes} bytes is too small for --value-max "
                f"{self.value_max_bytes} bytes; a frame needs {FRAME_VALUES_MIN} times a value"
            )
        if self.probe_timeout_s > self.probe_interval_s:
            raise ConfigError(
                f"--probe-timeout: {self.probe_timeout_s:g} s is longer than --probe-interval "
                f"{self.probe_interval_s:g} s"
            )
        least_s = self.hint_ttl_s + TOMBSTONE_MARGIN_S
        if self.tombstone_ttl_ms <= least_s * 1000:
            raise ConfigError(
                f"--tombstone-ttl: {self.tombstone_ttl_ms / 1000:g} s is too short for --hint-ttl "
                f"{self.hint_ttl_s:g} s; a delete must be kept for more than {least_s:g} s, 10 "
                "minutes longer than hints"
            )
        if 0 < self.memory_max_bytes < MEMORY_VALUES_MIN * self.value_max_bytes:
            raise ConfigError(
                f"--memory-max: {self.memory_max_bytes} bytes is too small for --value-max "
                f"{self.value_max_bytes} bytes; there must be room for {MEMORY_VALUES_MIN} values"
            )
        self.check_encryption()
        self._check_addresses()

    def for_deployment(self) -> "Config":
        """Return options that serve ordered databases only with a disk or `--memory-only`.

        Raises:
            ConfigError: the ordered port is to be opened without either.
        """
        if self.memory_only or self.data_dir is not None:
            return self
        if self.resp_ordered is not None:
            raise ConfigError(f"--resp-ordered: {NEEDS_DISK}")
        return attrs.evolve(self, refuses_ordered=True)

    def memory_max_in(self, container_bytes: int) -> int:
        """Return the `--memory-max` that applies in a container of this size."""
        if not self.is_memory_max_derived:
            return self.memory_max_bytes
        minimum = MEMORY_VALUES_MIN * self.value_max_bytes
        return max(memory_max_within(container_bytes), minimum, MIB)

    def is_default(self, field: str) -> bool:
        """Whether an option has its default value, which may depend on other options."""
        factory: Any = attrs.fields_dict(Config)[field].default
        default = factory.factory(self)
        if field == "hint_bytes_max" and self.memory_max_bytes:
            default = min(default, left_for_hints(self.memory_max_bytes))
        return bool(getattr(self, field) == default)

    def check_loaded_value(self, value_bytes: int) -> None:
        """Check that frames have room for the longest value that this node has loaded.

        Raises:
            ConfigError: one line that names the least `--frame-max`.
        """
        needed = FRAME_VALUES_MIN * value_bytes
        if self.frame_max_bytes < needed:
            raise ConfigError(
                f"--frame-max: {self.frame_max_bytes} bytes is too small for a value of "
                f"{value_bytes} bytes in --data-dir; start all nodes with --frame-max {needed}B "
                "or more, and delete such values before you lower it"
            )

    @property
    def ports(self) -> dict[str, str]:
        """The addresses at which the node listens, by flag."""
        http = {} if self.http is None else {"--http": self.http}
        redis = {kind.flag: address for kind, address in self.resp_addresses.items()}
        return {"--bind": self.bind, **http, **redis}

    def _check_addresses(self) -> None:
        """Check that each port has an address of its own. Raises as `validate`."""
        for (other_option, other_address), (option, address) in combinations(self.ports.items(), 2):
            if _overlap(address, other_address):
                raise ConfigError(
                    f"{option}: {address} is the address of {other_option}; choose another port"
                )

    def advertise_warning(self) -> str:
        """Return a warning if remote seeds cannot reach this node, or an empty string."""
        own = self.advertise or self.bind
        remote = [seed for seed in self.seeds if not is_local(seed)]
        if not (is_local(own) and remote):
            return ""
        option = "--advertise" if self.advertise else "--bind"
        return (
            f"{option} {own} is not reachable from other machines, and {remote[0]} appears to be "
            f"remote; set {option} to an address at which it can reach this node"
        )

    def token_warning(self) -> str:
        """Return a warning if remote clients send their tokens without TLS, or an empty string."""
        if self.auth_file is None or self.requires_tls or self.insecure:
            return ""
        ways = [
            f"{flag} {address}"
            for flag, address in self.ports.items()
            if flag != "--bind" and not is_local(address)  # its clients only prove their tokens
        ]
        if not ways:
            return ""
        return f"tokens sent to {' or '.join(ways)} can be read in transit: encrypt with --tls-cert"

    def as_json(self) -> dict[str, Any]:
        """Return every option by its TOML key, as plain data with the unit in the field's name."""
        from cluster.parsing.converter import plain  # noqa: PLC0415 - as in `load`

        shown: dict[str, Any] = plain(self)
        del shown["is_memory_max_derived"], shown["refuses_ordered"]  # they are no options
        for name in ("seed_source", "transport"):
            if shown[name] is not None:
                shown[name], _ = parts_of(shown[name])  # its options may hold a secret
        return shown


def _overlap(one: str, other: str) -> bool:
    """Whether two addresses cannot be bound at the same time."""
    share_host = host_of(one) == host_of(other) or is_wildcard(one) or is_wildcard(other)
    is_fixed_port = port_of(one) != 0
    return share_host and is_fixed_port and port_of(one) == port_of(other)


def load(
    arguments: Sequence[str],
    environment: Mapping[str, str],
    *,
    host_name: str = "",
    defaults: Mapping[str, str] | None = None,
    on_file: Callable[[str], object] = lambda _path: None,
    container_bytes: int = 0,
    program: str = AS_COMMAND,
) -> Config:
    """Read the configuration from the command line, the environment and their TOML file.

    `--help` and `--version` print and raise `SystemExit(0)`.

    Args:
        arguments: the command line, without the name of the program.
        environment: the environment variables.
        host_name: for the default of the node id; empty: that of this machine.
        defaults: texts by TOML key, for options that no source sets.
        on_file: called with the path of the TOML file if there is one.
        container_bytes: the memory that the process may take; 0: that is not known.
        program: how the user has started the node, for the help and for errors.

    Raises:
        ConfigError: one line that names the option or key, and where it was written.
    """
    # Client commands load this module to check variables, and cattrs takes 20 ms to import.
    from cluster.config.structuring import structured  # noqa: PLC0415

    options = options_of(Config)
    flags = parse_flags(Config, arguments, program)
    refuse_unknown_variables(environment)
    file_name = flags["config"]
    place = "--config"
    if file_name is None:
        file_name = environment.get(CONFIG_VARIABLE)
        place = CONFIG_VARIABLE
    given = written(options, flags, environment)
    if file_name is not None:
        try:  # an empty name is refused: the file may have the options that protect the node
            file_name = path(unquoted(file_name))
        except ValueError as error:
            raise ConfigError(f"{place}: {error}") from None
        text = read_text("--config", file_name, TOML_BYTES_MAX)
        given = options_in(text, file_name, options) | given
        on_file(file_name)
    usual: dict[str, Written] = {key: ([text], key) for key, text in (defaults or {}).items()}
    config = structured(Config, usual | given)
    if not config.node_id:
        config = attrs.evolve(config, node_id=_default_node_id(config.bind, host_name))
    if config.data_dir is None and not config.memory_only:
        config = attrs.evolve(config, data_dir=config.default_data_dir)
    config = _with_memory_defaults(config, {*usual, *given}, container_bytes)
    config.validate()
    return config


def _with_memory_defaults(config: Config, given: Collection[str], container_bytes: int) -> Config:
    """Derive the limits for records and hints, unless their TOML keys are in `given`."""
    wants_eviction = "eviction" in given and config.eviction != "none"
    if wants_eviction and container_bytes and "memory_max" not in given:
        config = attrs.evolve(config, is_memory_max_derived=True)
        config = attrs.evolve(config, memory_max_bytes=config.memory_max_in(container_bytes))
    if config.memory_max_bytes and "hint_bytes_max" not in given:
        hint_bytes_max = min(config.hint_bytes_max, left_for_hints(config.memory_max_bytes))
        config = attrs.evolve(config, hint_bytes_max=hint_bytes_max)
    return config


def refuse_unknown_variables(environment: Mapping[str, str]) -> None:
    """Refuse a `HYPERCACHE_` variable that has no meaning: it is most likely misspelt.

    Raises:
        ConfigError: one line that names the variable.
    """
    options = options_of(Config)
    others = CLIENT_VARIABLES | {CONFIG_VARIABLE}
    for each in unknown_variables(options, environment):
        if each in others or _OF_SERVICE.fullmatch(f"{each}={environment[each]}"):
            continue
        meant = option_meant(each.removeprefix(ENVIRONMENT_PREFIX), options)
        names = [*(option.variable for option in options), *sorted(others)]
        suggestion = similar(meant.variable if meant else each, names)
        raise ConfigError(f"{each}: unknown option{suggestion or '; unset it'} (see --help)")


def _default_node_id(bind: str, host_name: str) -> str:
    suffix = f"-{port_of(bind) or os.getpid()}"
    host = re.sub(r"[^A-Za-z0-9._-]", "-", host_name or socket.gethostname()) or "node"
    return host[: NODE_ID_CHARS_MAX - len(suffix)] + suffix
