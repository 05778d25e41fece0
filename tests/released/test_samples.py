"""Today's code opens everything that each release has stored; `samples/add.py` made the samples.

The simulated clock starts shortly after a sample was written, so today's date does not matter.
"""

import json
import re
import tarfile
from collections import Counter
from contextlib import asynccontextmanager
from itertools import batched
from pathlib import Path

import attrs
import hiredis
import msgpack
import pytest
import trio

from actors.__main__ import main as show_traces
from actors.testing import virtual
from actors.tracing import Kind, TraceReader
from chaos.clients.redis.stream import FRAME_BYTES_MAX
from chaos.simulated import cluster as simulation
from cluster.client import blocking
from cluster.client.caching import cached
from cluster.client.django import Cache as DjangoCache
from cluster.core.reserved_keys import DATABASES
from cluster.core.storage import record
from cluster.core.storage.claims import is_claim
from cluster.core.storage.protection import is_state
from cluster.errors import Contended
from cluster.local import shared
from cluster.services.journal.memory_files import MemoryFiles
from tests.cli.backups.test_backup import bodies, run
from tests.cluster.kit.memory_cluster import ALL, empty_cluster
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE
from tests.process.kit.raw import PATIENCE_S
from tests.released.samples import content, full, ordered
from tests.released.samples.content import DAY_S, NODES, up_to

pytestmark = pytest.mark.slow

ARCHIVES = sorted(Path(__file__).with_name("samples").glob("*.tar.xz"))
FIVE_NODES = sorted((Path(__file__).with_name("samples") / "five-nodes").glob("*.tar.xz"))
FULL = sorted((Path(__file__).with_name("samples") / "full").glob("*.tar.xz"))
OPTIONS = {"resp": "0.0.0.0:6379"}
DOWNTIME_S = 60
KINDS = {
    (0, 0): [Kind.START, Kind.SEND, Kind.DELIVER, Kind.HANDLE, Kind.NOTE, Kind.STOP],
    (0, 3): [Kind.CALL, Kind.ATTEMPT, Kind.ANSWER, Kind.WAIT],
    (0, 5): [Kind.DECISION],
    (0, 6): [Kind.READ, Kind.CARRY, Kind.LEAD],
    (0, 7): [Kind.KEY],
    (0, 9): [Kind.PROBLEM],
}
HELD_LOCK, DJANGO_LOCK = "held:lock", ":1:import"
LOCKS = {HELD_LOCK, DJANGO_LOCK, "claimed:load"}
"""Exports omit these, and the lease of the crashed loader expires during the downtime."""
GROUP_COMMANDS = {"XGROUP", "XREADGROUP"}


@attrs.frozen
class Sample:
    release: tuple
    folder: Path

    @property
    def facts(self):
        return json.loads((self.folder / "facts.json").read_text())


def release_of(archive):
    return tuple(map(int, archive.name.partition("-")[0].split(".")))


def since(*release, in_ci=("",), archives=ARCHIVES):
    """Run a test with the samples of this release and all later ones.

    Those whose names contain none of the strings `in_ci` run only nightly.
    """

    def marks(archive):
        return () if any(each in archive.name for each in in_ci) else pytest.mark.nightly

    cases = [
        pytest.param(each, id=each.name.partition("-")[0], marks=marks(each))
        for each in archives
        if release_of(each) >= release
    ]
    return pytest.mark.parametrize("sample", cases, indirect=True)


@pytest.fixture
def sample(request, tmp_path, monkeypatch):
    with tarfile.open(request.param) as archive:
        archive.extractall(tmp_path, filter="tar")
    unpacked = Sample(release_of(request.param), tmp_path)
    if unpacked.release >= (0, 1):
        start_ms = int(unpacked.facts["written_at"] + DOWNTIME_S) * 1000
        monkeypatch.setattr(simulation, "WALL_START_MS", start_ms)
    return unpacked


def test_every_release_has_a_sample():
    assert {(0, minor, 0) for minor in range(12)} <= {*map(release_of, ARCHIVES)}
    for archives in ARCHIVES, FIVE_NODES, FULL:
        assert any(each.name.endswith(f"-{LAST_RELEASE}.tar.xz") for each in archives)


async def disk_of(directory):
    disk = MemoryFiles()
    for segment in sorted(directory.glob("*-" + "[0-9]" * 10)):
        series, _, number = segment.name.rpartition("-")
        files = disk if series == "journal" else disk.series(series)
        await files.create(int(number), segment.read_bytes())
    return disk


@asynccontextmanager
async def restarted(sample, directories, **options):
    """Start n1, n2 and so on with these data directories."""
    async with empty_cluster(boots_max=3) as cluster:
        for number, directory in enumerate(directories, 1):
            cluster.set_disk(f"n{number}", await disk_of(sample.folder / directory))
        await cluster.found(len(directories), data_dir="disk", **OPTIONS, **options)
        yield cluster


def quarantined(cluster):
    return [node for node, disk in cluster.disks.items() if disk.aside]


def assert_values(release, found):
    """Compare the `repr`, so that types count too."""
    expected = dict(up_to(release, content.VALUES))
    assert {key: repr(value) for key, value in found.items()} == {
        key: repr(value) for key, value in expected.items()
    }


def described(result):
    return (result.format, result.tolist()) if type(result) is memoryview else repr(result)


def name_of(function):
    return f"{function.__module__}.{function.__name__}"


async def stored_result(cache, function, argument):
    """Read the result of a cached function through an async one that has its name and types."""

    async def substitute(number):
        pytest.fail(f"the result of {function.__name__}({number}) is not found")

    substitute.__annotations__ = function.__annotations__
    return await cached(cache, ttl=DAY_S, name=name_of(function))(substitute)(argument)


async def assert_python_data(cluster, sample, is_imported):
    release = sample.release
    async with cluster.client(serializer=content.Reversing()) as cache:
        assert await cache.get("serialized") == [1, 2, 3]
    async with cluster.client() as cache:
        keys = [key for key, _ in up_to(release, content.VALUES)]
        assert_values(release, await cache.get_many(keys, consistency=ALL))
        gone = [*content.DELETED, *content.PURGED, "sealed", "sealed again", "claimed", "filler"]
        gone += ["popped"]
        assert await cache.get_many([*gone, "changed"], consistency=ALL) == {"changed": "new"}
        for key in keys:
            assert (await cache.get_entry(key)).expires_at is None
        for key, value in ("expiring", "soon"), ("counter", 6):
            entry = await cache.get_entry(key)
            assert (entry.value, entry.expires_at) == (value, sample.facts["expiries"][key])
        assert [await cache.incr(key) for key in ("counter", "sealed", "sealed again")] == [7, 1, 1]
        assert await cache.get_or_load("loaded", lambda: "second", strict=True) == "first"
        for function, argument, result in up_to(release, content.CACHED_CALLS):
            if is_imported and type(argument) is not int:
                # `import` changes its stamp, so its invalidation group makes the function rerun.
                found = await cache.get(cached(cache, ttl=DAY_S)(function).key_of(argument))
            else:
                found = await stored_result(cache, function, argument)
            assert described(found) == described(result)
        async with cache.lock("released", ttl=600) as lock:
            assert str(lock.token) > sample.facts["token"]


async def assert_redis_data(cluster, sample):
    async with cluster.redis_link("redis", tuple) as link:

        async def ask(*command):
            return (await link.ask([command], PATIENCE_S))[0]

        await link.open("n1")
        for database, commands in content.commands_of(sample.release).items():
            assert await ask("SELECT", database) == "OK"
            if database == content.ORDERED:
                keys = {write[1] for write, _, _ in commands if write[0] not in GROUP_COMMANDS}
                assert {*await ask("KEYS", "*")} == keys - {"removed"}
            for _, question, expected in commands:
                assert (question, await ask(*question)) == (question, expected)


async def assert_marks(cluster, sample):
    """Counters and locks are still protected from eviction, and cached values are not."""
    for key, value, must_be_protected in up_to(sample.release, content.MARKED):
        (stored,) = await bodies(cluster, key.encode(), part=bytes)
        async with cluster.client() as cache:
            found = await cache.get(key)
        assert (key, found, is_state(stored)) == (key, value, must_be_protected)
    if sample.release >= (0, 10):
        assert all(await bodies(cluster, b"counter", b"number", part=is_state))


async def keys_in(cluster):
    async with cluster.client() as cache:
        keys = [key async for key in cache.keys(b"")]
    return {key.decode(errors="surrogateescape") for key in keys}


async def assert_whole(cluster, sample, *, is_imported=False):
    """Check everything that both directories and exports have. This changes some values."""
    assert await keys_in(cluster) - LOCKS == {*sample.facts["keys"]} - LOCKS
    await assert_marks(cluster, sample)
    await assert_redis_data(cluster, sample)
    await assert_python_data(cluster, sample, is_imported)


async def assert_locks_and_claims(cluster, sample):
    """Check what only a data directory has."""
    held, mutex, django, claim = await bodies(
        cluster, HELD_LOCK.encode(), b"mutex", DJANGO_LOCK.encode(), b"claimed", part=bytes
    )
    assert is_state(held)  # which protects it from eviction
    assert is_state(mutex)
    assert (django is not None and record.is_lease(django)) == (sample.release >= (0, 9))
    assert is_claim(claim, simulation.WALL_START_MS) == (sample.release >= (0, 4))
    async with cluster.client() as cache:
        with pytest.raises(Contended):
            async with cache.lock("held", ttl=600, timeout=0.1):
                pass


async def assert_event_setting(cluster, flags):
    async with cluster.redis_link("events", tuple) as link:
        await link.open("n2")
        commands = [["SELECT", content.ORDERED], ["CONFIG", "GET", "notify-keyspace-events"]]
        assert await link.ask(commands, PATIENCE_S) == ["OK", ["notify-keyspace-events", flags]]


@since(0, 1)
@virtual()
async def test_data_directories_open_whole(sample):
    async with restarted(sample, NODES) as cluster:
        await assert_locks_and_claims(cluster, sample)
        if sample.release >= (0, 5):
            ring = await cluster.ask("n1", "ring")
            assert ring["epoch"] >= 3, "two decisions have made n3 void"
            await assert_event_setting(cluster, "lK")
        await assert_whole(cluster, sample)
        assert quarantined(cluster) == []


@since(0, 1, in_ci=["0.6.0", LAST_RELEASE])
@virtual()
async def test_purged_keys_do_not_return_from_an_outdated_directory(sample):
    """Journals up to 0.6.0 reveal this by the times of comparisons, and later ones by positions."""
    async with (
        restarted(sample, ("n1", "n2", "n3-outdated")) as cluster,
        cluster.client() as cache,
    ):
        found = await cache.get_many([*content.PURGED, "changed"], consistency=ALL)
        assert found == {"changed": "new"}
        assert quarantined(cluster) == ["n3"]


@since(0, 1)
@virtual()
async def test_exports_are_imported_whole(sample):
    for name in ("export.hc", "export.jsonl") if sample.release >= (0, 2) else ("export.hc",):
        async with empty_cluster() as cluster:
            await cluster.found(1, **OPTIONS)
            ran = await run(cluster, "import", sample.folder / name)
            assert (ran.code, ran.err) == (0, "")
            await assert_whole(cluster, sample, is_imported=True)


@since(0, 10)
@virtual()
async def test_a_truncated_json_lines_export_is_reported(sample):
    export = sample.folder / "export.jsonl"
    export.write_bytes(b"".join(export.read_bytes().splitlines(keepends=True)[:-1]))
    async with empty_cluster() as cluster:
        await cluster.found(1, **OPTIONS)
        ran = await run(cluster, "import", export)
    assert ran.code == 1
    assert "the end of the file is missing" in ran.err


@since(0, 1, in_ci=[LAST_RELEASE])
@virtual()
async def test_snapshots_are_restored_whole(sample):
    async with empty_cluster() as cluster:
        await cluster.found(1, **OPTIONS)
        ran = await run(cluster, "restore", "--snapshots", *(sample.folder / x for x in NODES))
        assert ran.code == 0, ran.err
        await assert_whole(cluster, sample)


async def stream_at(ask, key):
    """Read a stream with its groups."""
    fields = as_dict(await ask("XINFO", "STREAM", key, "FULL", "COUNT", 10_000))
    last_id = fields["last-generated-id"]
    assert (fields["entries-added"], fields["max-deleted-entry-id"]) == (
        fields["length"] + 1,
        last_id,
    )
    groups = {}
    for group in map(as_dict, fields["groups"]):
        pending = tuple((entry, owner, count) for entry, owner, _, count in group["pending"])
        consumers = {each["name"]: each["pel-count"] for each in map(as_dict, group["consumers"])}
        assert +Counter(consumers) == Counter(owner for _, owner, _ in pending)
        groups[group["name"]] = ordered.Group(
            group["last-delivered-id"], tuple(sorted(consumers)), pending
        )
    return ordered.Stream(dict(fields["entries"]), last_id, groups)


def as_dict(words):
    return dict(batched(words, 2, strict=True))


async def value_at(ask, key):
    """Read a key of an ordered database, in the form that `ordered.DATABASES` has."""
    match await ask("TYPE", key):
        case "string":
            return await ask("GET", key)
        case "list":
            return await ask("LRANGE", key, 0, -1)
        case "set":
            return {*await ask("SMEMBERS", key)}
        case "hash":
            fields = as_dict(await ask("HGETALL", key))
            expiries = await ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
            if {*expiries} == {-1}:
                return fields
            pairs = zip(fields.values(), expiries, strict=True)
            return ordered.ExpiringHash(zip(fields, pairs, strict=True))
        case "zset":
            scores = as_dict(await ask("ZRANGE", key, 0, -1, "WITHSCORES"))
            assert await ask("ZMSCORE", key, *scores) == [*scores.values()]  # these are other rows
            return ordered.SortedSet({member: float(score) for member, score in scores.items()})
        case _:
            return await stream_at(ask, key)


async def assert_ordered_databases(cluster, expected):
    reader = hiredis.Reader(encoding="utf-8", errors="surrogateescape")  # `link` reads only text
    async with cluster.redis_link("redis", tuple) as link:

        async def ask(*command):
            await link.send(command)
            with trio.fail_after(PATIENCE_S):
                while (answer := reader.gets()) is False:
                    reader.feed(await link._stream.receive_some(FRAME_BYTES_MAX))
            return answer

        await link.open("n1")
        for database in DATABASES:
            assert await ask("SELECT", database) == "OK"
            keys = expected.get(database, {})
            assert ({*await ask("KEYS", "*")}, await ask("DBSIZE")) == ({*keys}, len(keys))
            for key, value in keys.items():
                found = await value_at(ask, key), await ask("PEXPIRETIME", key)
                assert found == (value, ordered.EXPIRIES.get((database, key), -1)), key
                assert type(found[0]) is type(value)


@since(0, 10, archives=FIVE_NODES)
@virtual()
async def test_ordered_databases_of_five_nodes_open_whole(sample):
    async with restarted(sample, ordered.NODES) as cluster:
        await trio.sleep(PATIENCE_S)  # a leader puts the popped task back
        await assert_ordered_databases(cluster, ordered.after_last_writes(sample.release))
        await assert_event_setting(cluster, ordered.EVENTS)
        assert quarantined(cluster) == []


@since(0, 10, archives=FIVE_NODES)
@pytest.mark.parametrize(
    "name", ["export.hc", pytest.param("export.jsonl", marks=pytest.mark.nightly)]
)
@virtual()
async def test_exports_of_five_nodes_are_imported_whole(sample, name):
    async with empty_cluster() as cluster:
        await cluster.found(1, **OPTIONS)
        ran = await run(cluster, "import", sample.folder / name)
        assert (ran.code, ran.err) == (0, "")
        await assert_ordered_databases(cluster, ordered.databases_of(sample.release))


@since(0, 10, archives=FIVE_NODES)
@virtual()
async def test_snapshots_of_different_ages_are_restored_whole(sample):
    snapshots = [sample.folder / "snapshots" / node for node in ordered.NODES]
    async with empty_cluster() as cluster:
        await cluster.found(1, **OPTIONS)
        ran = await run(cluster, "restore", "--snapshots", *snapshots)
        assert ran.code == 0, ran.err
        await assert_ordered_databases(cluster, ordered.databases_of(sample.release))
        if sample.release >= (0, 11):  # logs need no history
            return

        for history in sample.folder.glob("snapshots/*/*.history"):
            history.unlink()
        to_file = "--to-file", sample.folder / "restored.hc"
        ran = await run(cluster, "restore", "--snapshots", *snapshots, *to_file)
        assert ran.code == 1, "the sample does not depend on its history"


FULL_OPTIONS = {
    "memory_max_bytes": 1 << 20,
    "value_max_bytes": 16 << 10,
    "tombstone_max_bytes": 64 << 10,
}
PURPOSES = {key: each.purpose for key, each in (full.CALLS | full.COMMANDS).items()}
STATE = {key for key, purpose in PURPOSES.items() if purpose != full.CACHED}
STATE |= {"HSET long"}  # unlike a long string, it cannot be a loaded value
READS = {str: ["GET"], dict: ["HGETALL"], set: ["SMEMBERS"], list: ["LRANGE", 0, -1]}


async def assert_full_cache(cluster, sample, omitted=frozenset()):
    """Check every key, value and expiry, so also that no evicted key has returned."""
    expiries, session_expiries = sample.facts["expiries"]
    expiries = {key: expiries[key] for key in expiries.keys() - omitted}
    pages = {key: full.PAGES[key] for key in expiries.keys() & full.PAGES}
    assert 0 < len(pages) < len(full.PAGES)
    assert 0 < len(session_expiries) < len(full.SESSIONS)
    values = pages | {key: call.value for key, call in full.CALLS.items()}
    async with cluster.client() as cache:
        assert await cache.get_many([*full.PAGES, *full.CALLS], consistency=ALL) == values
    async with cluster.redis_link("redis", tuple) as link:

        async def ask_each(keys, name, *words):
            answers = await link.ask([[name, key, *words] for key in keys], PATIENCE_S)
            return dict(zip(keys, answers, strict=True))

        async def assert_keys(database, expected):
            _, keys = await link.ask([["SELECT", database], ["KEYS", "*"]], PATIENCE_S)
            assert await ask_each(keys, "PEXPIRETIME") == expected

        await link.open("n1")
        await assert_keys(content.CACHE, expiries)
        for key, (_, value, _) in full.COMMANDS.items():
            found = (await ask_each([key], *READS[type(value)]))[key]
            assert (as_dict if type(value) is dict else type(value))(found) == value, key
        await assert_keys(full.SESSIONS_DATABASE, session_expiries)
        sessions = {key: full.SESSIONS[key] for key in session_expiries}
        assert await ask_each(sessions, "GET") == sessions


async def state_in(cluster):
    marks = await bodies(cluster, *map(str.encode, PURPOSES), part=is_state)
    return {key for key, mark in zip(PURPOSES, marks, strict=True) if mark}


@since(0, 11, archives=FULL)
@virtual()
async def test_a_full_cache_opens_whole(sample):
    async with restarted(sample, NODES) as cluster:  # a limit might evict more pages
        await assert_full_cache(cluster, sample)
        assert await state_in(cluster) == STATE
        assert quarantined(cluster) == []


async def write_pages(cluster):
    """Write more pages than the sample has room for, and return the keys that are left."""
    async with cluster.client() as cache:
        for keys in batched([*full.PAGES][:600], 50, strict=True):
            await cache.set_many({f"new {key}": full.PAGES[key] for key in keys}, ttl=DAY_S)
    return await keys_in(cluster)


async def create_sessions(cluster, sample):
    """Create sessions until one is refused. Return that answer, and the evicted sessions."""
    stored, refusal = {*sample.facts["expiries"][1]}, None
    async with cluster.redis_link("redis", tuple) as link:
        await link.open("n1")
        await link.ask([["SELECT", full.SESSIONS_DATABASE]], PATIENCE_S)
        for keys in batched([f"new {number}" for number in range(200)], 20, strict=True):
            answers = await link.ask([["SET", key, "s" * 2000, "NX"] for key in keys], PATIENCE_S)
            if refusal := next((each for each in answers if each != "OK"), None):
                break
        (keys,) = await link.ask([["KEYS", "*"]], PATIENCE_S)
    return refusal, stored - {*keys}


@since(0, 11, archives=FULL)
@virtual()
async def test_a_full_cache_keeps_its_state_and_names_the_database_to_declare(sample):
    async with restarted(sample, NODES, **FULL_OPTIONS) as cluster:
        refusal, evicted = await create_sessions(cluster, sample)
        assert re.search("OOM .* --resp-evict 1;", str(refusal))
        assert evicted == set()
        assert await write_pages(cluster) >= {*STATE, full.LOCK}


@since(0, 11, archives=FULL)
@virtual()
async def test_declaring_a_database_frees_the_sessions_of_a_full_cache(sample):
    declared = (full.SESSIONS_DATABASE,)
    async with restarted(sample, NODES, **FULL_OPTIONS, resp_evict=declared) as cluster:
        refusal, evicted = await create_sessions(cluster, sample)
        assert (refusal, bool(evicted)) == (None, True)
        assert await write_pages(cluster) >= {*STATE, full.LOCK}


@since(0, 11, archives=FULL)
@pytest.mark.parametrize(
    "name", ["export.hc", pytest.param("export.jsonl", marks=pytest.mark.nightly)]
)
@virtual()
async def test_exports_of_a_full_cache_fit_a_node_with_the_same_options(sample, name):
    async with empty_cluster() as cluster:
        await cluster.found(1, **OPTIONS, **FULL_OPTIONS)
        ran = await run(cluster, "import", sample.folder / name)
        assert (ran.code, ran.err) == (0, "")
        await assert_full_cache(cluster, sample, omitted={full.LOCK})
        # JSON Lines of release 0.11.0 do not tell undeclared strings from cached ones.
        protected = {key for key in STATE if PURPOSES[key] == full.PROTECTED}
        protected |= {"SADD", "RPUSH", "HSET short", "HSET long"}
        assert await state_in(cluster) == (STATE if name == "export.hc" else protected)


@pytest.mark.process
@since(0, 2, in_ci=[LAST_RELEASE])
def test_the_directory_of_a_shared_node_opens_whole(sample):
    with (
        shared(sample.folder / "shared") as node,
        blocking.connect(node.url, timeout=PATIENCE_S) as cache,
    ):
        keys = [key for key, _ in up_to(sample.release, content.VALUES)]
        assert_values(sample.release, cache.get_many(keys))
        if sample.release >= (0, 9):
            django = DjangoCache(node.url, {"OPTIONS": {"timeout": PATIENCE_S}})
            assert django.get("page") == ("pickled", 1)
            assert not django.lock("import").acquire(blocking=False)
            django.lock("import").do_release("job-7")
            assert not django.lock("import").locked()


@since(0)
def test_every_trace_record_is_read(sample):
    kinds = set()
    for node in ("n1", "n2"):
        path = sample.folder / "traces" / f"{node}.trace"
        with path.open("rb") as file, TraceReader(path) as reader:
            header, *stored = msgpack.Unpacker(file, use_list=False)
            assert [attrs.astuple(each, recurse=False) for each in reader] == stored
        assert (reader.header.node, reader.header.boot_id) == (node, header["boot_id"])
        kinds |= {Kind(each[2]) for each in stored}
    assert kinds >= {*up_to(sample.release, KINDS)}


@since(0, 10)
def test_the_codes_in_a_trace_are_explained_by_its_header(sample, capsys):
    with TraceReader(sample.folder / "traces" / "n1.trace") as reader:
        codes = {each.type for each in reader if each.kind == Kind.PROBLEM}
    assert codes >= {"quorum_lost", "requests_fail"}
    assert show_traces([str(sample.folder / "traces"), "--story"]) == 0
    assert "lacks a quorum (n1 has no quorum for all keys)" in capsys.readouterr().out


@since(0, 11)
def test_a_trace_has_evidence_faults_commits_and_client_failures(sample, capsys):
    with TraceReader(sample.folder / "traces" / "n1.trace") as reader:
        records = [*reader]
    assert "LogAppend" in {each.type for each in records}
    stored = [json.loads(x.outcome) for x in records if x.kind in (Kind.DECISION, Kind.PROBLEM)]
    assert show_traces([str(sample.folder / "traces"), "--story", "--json"]) == 0
    rows = [*map(json.loads, capsys.readouterr().out.splitlines())]
    assert {row["kind"] for row in rows} >= {"injected_fault", "leads_database", "client_call"}
    evidence = [each for row in rows for each in row["evidence"]]
    assert ("received", "n1") in [(each["reason"], each.get("sender")) for each in evidence]
    for fields in stored:
        assert fields.get("detail", "") in {row["detail"] for row in rows}
        assert any(fields.get("evidence", {}).items() <= each.items() for each in evidence), fields


@since(0)
def test_the_trace_views_run(sample, capsys):
    traces = sample.folder / "traces"

    def shown(*flags):
        assert show_traces([str(traces), *map(str, flags)]) == 0
        return capsys.readouterr().out

    with TraceReader(traces / "n2.trace") as replica:
        chain = f"{next(each.chain_id for each in replica if each.chain_id):x}"
    for view in ("--tree", "--sequence", "--handlers"):
        assert "n2" in shown("--chain", chain, view)
    assert "/n1/replicator" in shown("--stats")
    shown("--perfetto", sample.folder / "perfetto.json")
    assert json.loads((sample.folder / "perfetto.json").read_text())["traceEvents"]
    slow, failed, story = shown("--slow"), shown("--failed"), shown("--story")
    if sample.release >= (0, 3):
        assert "cart" in slow
        assert re.search(r"GET +unavailable +\w+ +refused", failed)
    if sample.release >= (0, 5):
        assert "n2" in story
    if sample.release >= (0, 8):
        write = json.loads(shown("--key", "cart", "--json").splitlines()[0])
        assert (write["event"], write["result"]) == ("set", "stored")
    if sample.release >= (0, 9):
        assert "quorum" in story
