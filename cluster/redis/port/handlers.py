"""The commands that concern no single key: the connection, all keys, the node."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, TypeAlias

import attrs
import trio

from cluster.config.disk import NEEDS_DISK
from cluster.config.redis_ports import PortKind
from cluster.core.identity.identity import Scope
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.reserved_keys import DATABASES
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.integers import INTEGER_MIN
from cluster.core.storage.record import EXPIRY_BYTES
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.errors import ClusterError, Effect
from cluster.gateway.access.access_control import AccessControl
from cluster.redis.core.channel_names import client_name, full_name
from cluster.redis.core.commands.answers import (
    OK,
    RESP2,
    RESP3,
    Answer,
    ErrorCause,
    Problem,
    Written,
)
from cluster.redis.core.commands.cell import (
    SYNTAX,
    CommandError,
    KeyCell,
    cell_of,
    integer,
    integer_from,
)
from cluster.redis.core.commands.patterns import glob
from cluster.redis.core.commands.scans import cursor_in, scan_options
from cluster.redis.core.commands.syntax import check_flush, measured_key, wrong_subcommand
from cluster.redis.core.commands.table import CommandFunctions
from cluster.redis.core.object_command import inspect
from cluster.redis.core.versions import version_in
from cluster.redis.port.client import DEFAULT_USER, RespClient
from cluster.redis.port.cluster_queries import ClusterQueries
from cluster.redis.port.keyspace import Keyspace, matching, prefix_of, slices
from cluster.redis.port.lua.runner import run_script
from cluster.redis.port.ordered import FLUSH_OTHERS, OrderedAccess
from cluster.redis.port.publisher import Publisher
from cluster.redis.port.records.store import RecordStore
from cluster.redis.port.reports.config import ConfigCommand
from cluster.redis.port.reports.durability import Durability
from cluster.redis.port.reports.info import InfoCommand
from cluster.redis.port.reports.server import Reports
from cluster.redis.port.scripts import Scripts

TEXT_CHARS_MAX: Final = 128
"""How much of a client's words is repeated in an answer."""


@attrs.frozen(kw_only=True)
class Services:
    """What all connections of a node share.

    Attributes:
        records: the store of databases 0 to 15; None in a server with only the ordered port.
        keys: the keys of those databases, or None likewise.
        cluster: asks the nodes.
        access_control: authenticates clients, and checks what they may do.
        reports: answers questions about the node.
        scripts: runs scripts.
        publisher: passes messages on to clients that listen.
        ordered: the ordered databases.
        value_max: most bytes of a value.
        request_max: see `--resp-request-max`.
        wall_ms: returns the wall clock.
        reads_own: whether connections begin as if they had sent READONLY.
        refuses_ordered: whether the node has neither `--data-dir` nor `--memory-only`.
        may_block: whether a command may wait. Within a transaction it may not.
    """

    records: RecordStore | None = attrs.field(alias="store")
    keys: Keyspace | None = attrs.field(alias="keyspace")
    cluster: ClusterQueries = attrs.Factory(lambda self: self.store, takes_self=True)
    access_control: AccessControl
    reports: Reports
    scripts: Scripts
    publisher: Publisher
    ordered: OrderedAccess
    value_max: int
    request_max: int
    wall_ms: Callable[[], int]
    reads_own: bool = False
    refuses_ordered: bool = False
    may_block: bool = True

    @property
    def store(self) -> RecordStore:
        """`records`, for the commands of the cache port."""
        assert self.records is not None, "a server without a store has only the ordered port"
        return self.records

    @property
    def keyspace(self) -> Keyspace:
        """`keys`, for the commands of the cache port."""
        assert self.keys is not None, "a server without a store has only the ordered port"
        return self.keys


Handler: TypeAlias = Callable[[Services, RespClient, Sequence[bytes]], Awaitable[Answer]]
"""Executes a command, given its arguments. Raises `CommandError` or `ClusterError`."""
HANDLERS: Final = CommandFunctions[Handler]()
"""The commands that the client's own node answers."""


def wrong_number(name: str) -> Problem:
    """The answer to a command with too few or too many arguments."""
    return Problem(f"ERR wrong number of arguments for '{name}' command")


# ---------------------------------------------------------------------- the connection


@HANDLERS.executes("ping")
async def _ping(_: Services, __: RespClient, arguments: Sequence[bytes]) -> Answer:
    if len(arguments) > 1:
        return wrong_number("ping")
    return arguments[0] if arguments else "PONG"


@HANDLERS.executes("echo")
async def _echo(_: Services, __: RespClient, arguments: Sequence[bytes]) -> Answer:
    return arguments[0]


@HANDLERS.executes("quit")
async def _quit(_: Services, client: RespClient, __: Sequence[bytes]) -> Answer:
    client.is_leaving = True
    return OK


@HANDLERS.executes("reset")
async def _reset(services: Services, client: RespClient, _: Sequence[bytes]) -> Answer:
    await client.enter(reads_own=services.reads_own)
    return "RESET"


@HANDLERS.executes("readonly")
async def _readonly(services: Services, client: RespClient, _: Sequence[bytes]) -> Answer:
    if services.records is not None:
        services.records.local.own.expect()
    client.reads_own = True
    return OK


@HANDLERS.executes("readwrite")
async def _readwrite(_: Services, client: RespClient, __: Sequence[bytes]) -> Answer:
    client.reads_own = False
    return OK


@HANDLERS.executes("select")
async def _select(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    number = integer(arguments[0])
    if not 0 <= number < len(client.port.databases):
        raise CommandError(
            Problem("ERR DB index is out of range", cause=ErrorCause.NO_SUCH_DATABASE)
        )
    if services.refuses_ordered and number in DATABASES:
        raise CommandError(Problem(f"ERR cannot select database {number}: {NEEDS_DISK}"))
    client.database = client.port.databases[number]
    return OK


@HANDLERS.executes("auth")
async def _auth(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    if len(arguments) > 2:  # noqa: PLR2004 - a user and a password
        raise CommandError(SYNTAX)
    if len(arguments) == 1 and services.access_control.authority.is_open:
        raise CommandError(
            "ERR AUTH <password> called without any password configured for the default user. Are "
            "you sure your configuration is correct?"
        )
    user = DEFAULT_USER if len(arguments) == 1 else arguments[0]
    await client.authenticate(user, arguments[-1])
    return OK


@HANDLERS.executes("hello")
async def _hello(_: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """HELLO [protocol [AUTH user password] [SETNAME name]]."""
    protocol = client.protocol
    if arguments:
        try:
            protocol = integer(arguments[0])
        except CommandError:
            text = "ERR Protocol version is not an integer or out of range"
            raise CommandError(text) from None
        if protocol not in (RESP2, RESP3):
            raise CommandError("NOPROTO unsupported protocol version")
    options = list(arguments[1:])
    name = client.name
    while options:
        word = options.pop(0)
        if word.upper() == b"AUTH" and len(options) > 1:
            await client.authenticate(options.pop(0), options.pop(0))
        elif word.upper() == b"SETNAME" and options:
            name = _checked_name(options.pop(0))
        else:
            raise CommandError(f"ERR Syntax error in HELLO option '{_shown(word)}'")
    if client.principal is None:
        raise CommandError(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the "
            "HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and "
            "select the RESP protocol version at the same time"
        )
    client.protocol, client.name = protocol, name
    return {
        b"server": b"redis",
        b"version": version_in(client.database).value,
        b"proto": protocol,
        b"id": client.number,
        b"mode": b"standalone",
        b"role": b"master",
        b"modules": [],
    }


@HANDLERS.executes("client")
async def _client(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    word, *rest = arguments
    what = word.lower().decode("latin-1")
    if what == "list":
        return await _client_list(services, client, rest)
    if what == "kill":
        return _client_kill(services, client, rest)
    if what in ("no-evict", "no-touch") and [each.upper() for each in rest] == [b"ON"]:
        ignored = Problem(f"CLIENT {what.upper()} ON has no effect here")
        services.reports.refusals.note(client, [b"client", word], ignored)
    count, function = _CLIENT_SUBCOMMANDS.get(what, (0, None))
    if function is None or len(rest) != count:
        return wrong_subcommand("client", word, _CLIENT_SUBCOMMANDS)
    return function(client, rest)


def _seen_by(services: Services, client: RespClient) -> list[RespClient]:
    """The clients of this node; without the scope `admin`, those of the same identity."""
    clients = [each for each, _ in services.reports.clients.values()]
    if client.principal is not None and client.principal.may((Scope.ADMIN,)):
        return clients
    return [each for each in clients if each.user == client.user] if client.user else [client]


def _filtered(clients: list[RespClient], option: bytes, value: bytes) -> list[RespClient]:
    """The clients that match one filter of CLIENT KILL or CLIENT LIST."""
    if option == b"type":
        if value.lower() not in (b"normal", b"pubsub", b"master", b"replica", b"slave"):
            raise CommandError(f"ERR Unknown client type '{_shown(value)}'")
        kinds = {False: b"normal", True: b"pubsub"}
        return [each for each in clients if kinds[any(each.subscriptions())] == value.lower()]
    if option == b"id":
        if not value.isdigit() or not (number := integer(value)):
            raise CommandError("ERR client-id should be greater than 0")
        return [each for each in clients if each.number == number]
    if option == b"addr":
        return [each for each in clients if each.remote.encode() == value]
    if option == b"user":
        return [each for each in clients if (each.user.encode() or DEFAULT_USER) == value]
    if option == b"maxage":
        age_s = integer_from(INTEGER_MIN, value, "ERR maxage is not an integer or out of range")
        if age_s <= 0:
            raise CommandError("ERR maxage should be greater than 0")
        return [each for each in clients if trio.current_time() - each.connected_at >= age_s]
    if option == b"laddr":
        raise CommandError("ERR CLIENT KILL does not support the LADDR filter")
    raise CommandError(SYNTAX)


def _client_kill(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """CLIENT KILL address, or CLIENT KILL filter value [filter value ...]."""
    if not arguments:
        return wrong_number("client|kill")
    is_address = len(arguments) == 1
    words = [b"addr", *arguments, b"skipme", b"no"] if is_address else arguments
    filters = dict(zip(map(bytes.lower, words[::2]), words[1::2], strict=False))
    skip_me = filters.pop(b"skipme", b"yes").lower()
    if len(words) % 2 or skip_me not in (b"yes", b"no"):
        raise CommandError(SYNTAX)
    clients = [
        each for each in _seen_by(services, client) if each is not client or skip_me == b"no"
    ]
    for option, value in filters.items():
        clients = _filtered(clients, option, value)
    for each in clients:
        each.is_leaving = True
        if each is not client:
            each.kill()
    if is_address:
        return OK if clients else Problem("ERR No such client")
    return len(clients)


async def _client_list(
    services: Services, client: RespClient, arguments: Sequence[bytes]
) -> Answer:
    """CLIENT LIST [TYPE type | ID id [id ...]]."""
    clients = _seen_by(services, client)
    option, *values = [word.lower() for word in arguments] or [b""]
    if option == b"type" and len(values) == 1:
        clients = _filtered(clients, option, arguments[1])
    elif option == b"id" and values:
        try:
            numbers = dict.fromkeys(map(integer, values))
        except CommandError:
            raise CommandError("ERR Invalid client ID") from None
        by_number = {each.number: each for each in clients}
        clients = [by_number[number] for number in numbers if number in by_number]
    elif arguments:
        raise CommandError(SYNTAX)
    lines = list[bytes]()
    for some in slices(clients):
        lines += [each.described() + b"\n" for each in some]
        await trio.lowlevel.checkpoint()
    return b"".join(lines)


def _set_name(client: RespClient, arguments: Sequence[bytes]) -> Answer:
    client.name = _checked_name(arguments[0])
    return OK


def _set_info(client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """CLIENT SETINFO LIB-NAME | LIB-VER value."""
    kind, value = arguments[0].lower(), arguments[1]
    if kind not in (b"lib-name", b"lib-ver"):
        raise CommandError(f"ERR Unrecognized option '{_shown(arguments[0])}'")
    client.library[kind] = _checked_name(value, kind.decode())
    return OK


_CLIENT_SUBCOMMANDS: Final[
    Mapping[str, tuple[int, Callable[[RespClient, Sequence[bytes]], Answer]]]
] = {
    "id": (0, lambda client, _: client.number),
    "info": (0, lambda client, _: client.described() + b"\n"),
    "getname": (0, lambda client, _: client.name or None),
    "setname": (1, _set_name),
    "setinfo": (2, _set_info),
    "no-evict": (1, lambda _, __: OK),
    "no-touch": (1, lambda _, __: OK),
}
"""Subcommands of CLIENT: how many arguments they take, and what they do."""


def _checked_name(name: bytes, what: str = "Client names") -> bytes:
    if any(not ord("!") <= char <= ord("~") for char in name):
        raise CommandError(f"ERR {what} cannot contain spaces, newlines or special characters.")
    return name


def _shown(word: bytes) -> str:
    return word[:TEXT_CHARS_MAX].decode(errors="replace")


# ---------------------------------------------------------------------- all keys


@HANDLERS.executes("scan")
async def _scan(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]."""
    cursor = cursor_in(arguments[0])
    options = scan_options(arguments[1:], b"TYPE")
    wanted = cursor, min(options.count, LISTED_KEYS_MAX), options.pattern
    page = await services.keyspace.page(client.database, client.identity, *wanted)
    keys = await matching(page.keys, options.pattern)
    if options.type_name is not None:
        keys = await services.keyspace.of_type(client.database, keys, options.type_name)
    return [b"%d" % page.after, list[Answer](keys)]


@HANDLERS.executes("keys")
async def _keys(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """KEYS pattern."""
    pattern = arguments[0]
    glob(pattern)  # a pattern is refused before any node lists its keys
    found = Written()
    async for keys in services.keyspace.pages(client.database, client.identity, 0, pattern):
        found.add(await matching(keys, pattern))
    return found


@HANDLERS.executes("randomkey")
async def _randomkey(services: Services, client: RespClient, _: Sequence[bytes]) -> Answer:
    return await services.keyspace.any_key(client.database, client.identity)


@HANDLERS.executes("dbsize")
async def _dbsize(services: Services, client: RespClient, _: Sequence[bytes]) -> Answer:
    return await services.keyspace.count(client.database, client.identity)


@HANDLERS.executes("flushdb")
async def _flushdb(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    return await _flush("flushdb", services, client, arguments)


@HANDLERS.executes("flushall")
async def _flushall(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    return await _flush("flushall", services, client, arguments)


@HANDLERS.executes(FLUSH_OTHERS)
async def _flush_others(
    services: Services, client: RespClient, arguments: Sequence[bytes]
) -> Answer:
    return await _flush(FLUSH_OTHERS, services, client, arguments)


async def _flush(
    name: str, services: Services, client: RespClient, arguments: Sequence[bytes]
) -> Answer:
    """FLUSHDB, FLUSHALL, or `FLUSH_OTHERS`, which spares the selected ordered database.

    The cache port leaves all other ordered databases alone: they hold the other port's queues.
    """
    check_flush(arguments)
    identity, selected = client.identity, client.database
    try:
        if client.port is PortKind.ALL:
            await _flush_records(services, client, selected if name == "flushdb" else None)
        ordered = {*DATABASES} if client.port is PortKind.ORDERED else {selected} & {*DATABASES}
        if name == FLUSH_OTHERS:
            ordered.remove(selected)
        if name != "flushdb" and ordered:
            await services.ordered.flush_all(identity, ordered, client.traced_as)
    except ClusterError as error:
        return _deleted_in_part("keys", error)
    return OK


async def _flush_records(services: Services, client: RespClient, database: int | None) -> None:
    """Flush a database that is not ordered, or all of them. Even a part of that is recorded."""
    log, name, count = services.reports.log, "FLUSHALL" if database is None else "FLUSHDB", 0

    def on_deleted(keys: Sequence[bytes], outcomes: Sequence[object]) -> None:
        nonlocal count
        count += len(keys)
        log.trace_flush(f"Redis {name}", client, keys, outcomes)

    try:
        await services.keyspace.flush(database, client.identity, on_deleted)
    finally:
        what = name if database is None else f"{name} of {database}"
        log.node.incidents.add_flush("resp", what, client.traced_as, count)


def _deleted_in_part(things: str, error: ClusterError) -> Problem:
    """The answer to a command that has failed while it deleted one page after the other."""
    what = f"the command was executed in part, so that some {things} may be deleted"
    return Problem(f"ERR {what}; for others: {error}", Effect.PARTIAL, cause=ErrorCause.CLUSTER)


# ---------------------------------------------------------------------- scripts


@HANDLERS.executes("script")
async def _script(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """Scripts are stored as keys, so only clients that may write change those of the cluster."""
    word, *rest = arguments
    subcommand = word.lower().decode("latin-1")
    if subcommand == "load" and len(rest) == 1:
        given = rest[0], (), (), list, services.value_max
        if problem := run_script(*given, only_compiles=True, limits=services.scripts.limits):
            return problem
        name = services.scripts.load(rest[0])
        if client.principal is not None and client.principal.may((Scope.WRITE,)):
            await services.scripts.share(rest[0])
        return name.encode()
    if subcommand == "exists" and rest:
        return [int(await services.scripts.find(name) is not None) for name in rest]
    if subcommand == "flush":
        return await _flush_scripts(services, client, rest)
    if subcommand == "kill" and not rest:
        return Problem("NOTBUSY No scripts in execution right now.")
    return wrong_subcommand("script", word, ("load", "exists", "kill"))


async def _flush_scripts(services: Services, client: RespClient, words: Sequence[bytes]) -> Answer:
    """SCRIPT FLUSH: forget this node's scripts, and the cluster's if the client may write them."""
    if [each.upper() for each in words] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    if services.keys and client.principal and client.principal.may((Scope.WRITE,), (b"",)):
        try:
            await services.keyspace.flush_scripts()
        except ClusterError as error:
            return _deleted_in_part("scripts", error)
    services.scripts.forget()
    return OK


# ---------------------------------------------------------------------- channels


@HANDLERS.executes("publish")
async def _publish(services: Services, _: RespClient, arguments: Sequence[bytes]) -> Answer:
    """PUBLISH channel message."""
    channel = full_name(arguments[0], is_sharded=False)
    return await services.publisher.publish(channel, arguments[1])


@HANDLERS.executes("spublish")
async def _spublish(services: Services, _: RespClient, arguments: Sequence[bytes]) -> Answer:
    """SPUBLISH channel message."""
    channel = full_name(arguments[0], is_sharded=True)
    return await services.publisher.publish(channel, arguments[1])


@HANDLERS.executes("pubsub")
async def _pubsub(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    """PUBSUB CHANNELS | NUMSUB | NUMPAT | SHARDCHANNELS | SHARDNUMSUB, for the whole cluster."""
    subcommand, *names = arguments
    survey = services.publisher.survey
    name_of = partial(full_name, is_sharded=subcommand.upper().startswith(b"SHARD"))
    if subcommand.upper() in (b"CHANNELS", b"SHARDCHANNELS") and len(names) <= 1:
        found = await survey(name_of(names[0] if names else b"*"))
        prefixes = client.identity.key_prefixes or b""
        return [each for each in map(client_name, found.listeners) if each.startswith(prefixes)]
    if subcommand.upper() in (b"NUMSUB", b"SHARDNUMSUB"):
        name_of(b"")  # libraries ask without a name, to learn whether shard channels work
        full_names = [*map(name_of, names)]
        listeners = (await survey(None, full_names)).listeners
        return [part for name in full_names for part in (client_name(name), listeners[name])]
    if subcommand.upper() == b"NUMPAT" and not names:
        return len((await survey()).patterns)
    return wrong_subcommand("pubsub", subcommand, ("channels", "shardchannels", "numpat"))


# ---------------------------------------------------------------------- replicas and disks


@HANDLERS.executes("wait")
async def _wait(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    return await _durability(services, client).wait(arguments)


@HANDLERS.executes("waitaof")
async def _waitaof(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    return await _durability(services, client).wait_for_disks(arguments)


def _durability(services: Services, client: RespClient) -> Durability:
    node, refusals = services.ordered.node, services.reports.refusals
    return Durability(node, services.cluster, refusals, client, may_block=services.may_block)


# ---------------------------------------------------------------------- the node


@HANDLERS.executes("command")
async def _command(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    if [word.upper() for word in arguments[:2]] == [b"LIST", b"FILTERBY"]:
        raise CommandError("ERR COMMAND LIST does not support filters")
    return services.reports.command(arguments, client)


@HANDLERS.executes("config")
async def _config(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    command = ConfigCommand(services.reports, services.publisher, client)
    return await command.answer(arguments)


@HANDLERS.executes("info")
async def _info(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    channels = services.publisher.channels
    command = InfoCommand(services.reports, services.cluster, services.keys, channels, client)
    return await command.answer(arguments)


@HANDLERS.executes("slowlog")
async def _slowlog(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    return services.reports.log.slowlog(client.identity, arguments)


@HANDLERS.executes("sentinel")
async def _sentinel(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    return await services.reports.sentinel(arguments, client.remote, client.port)


@HANDLERS.executes("role")
async def _role(_: Services, __: RespClient, ___: Sequence[bytes]) -> Answer:
    return [b"master", 0, []]


@HANDLERS.executes("memory")
async def _memory(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    key = prefix_of(client.database) + measured_key(arguments)
    return usage_of(key, await _read_cell(services, key))


@HANDLERS.executes("object")
async def _object(services: Services, client: RespClient, arguments: Sequence[bytes]) -> Answer:
    subcommand, key = arguments
    return inspected(await _read_cell(services, prefix_of(client.database) + key), subcommand)


async def _read_cell(services: Services, key: bytes) -> KeyCell:
    (record,) = await services.cluster.read([key])
    if isinstance(record, ClusterError):
        raise record
    return cell_of(record, services.wall_ms(), services.value_max)


def inspected(cell: KeyCell, subcommand: bytes) -> Answer:
    """The answer to OBJECT, which may be an error."""
    try:
        return inspect(cell, subcommand)
    except CommandError as error:
        return error.problem
    finally:
        cell.release()


def usage_of(key: bytes, cell: KeyCell) -> int | None:
    """What a key counts against `--memory-max` at each of its owners; None if it is absent."""
    if cell.body is None:
        return None
    record_bytes = STAMP_BYTES + len(cell.body) + (EXPIRY_BYTES if cell.expiry_ms else 0)
    return len(key) + record_bytes + RECORD_OVERHEAD_BYTES


@HANDLERS.executes("time")
async def _time(services: Services, _: RespClient, __: Sequence[bytes]) -> Answer:
    wall_ms = services.wall_ms()
    return [b"%d" % (wall_ms // 1000), b"%d" % (wall_ms % 1000 * 1000)]
