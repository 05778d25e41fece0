"""Export and import from one cluster into another, and what may interrupt them.

Exit codes besides 0: 1 (some keys are missing or left out), 2 (usage error), 3 (not done, or not in
time), 4 (not allowed), 130 (Ctrl-C).
"""

import errno
import fcntl
import gc
import gzip
import json
import math
import os
import random
import resource
import signal
import stat
import weakref

import pytest
import trio

from actors.testing import virtual
from cluster.cli.backups import exporting, importing, retrying
from cluster.client import Consistency
from cluster.client.control.owner_poll import OwnerPoll
from cluster.client.machine.operation import AtomicOperation, ReadOperation
from cluster.client.methods.fixed_lease import FixedLease
from cluster.core.identity.proofs import digest_of
from cluster.core.messages.operations import AtomicKind
from cluster.core.replicator.replication import admission
from cluster.core.storage.record import body_of, expiry_of, make
from cluster.core.types import WALL_MS_MAX
from cluster.errors import Timeout
from cluster.management.exports.export_file import START, frame_of
from cluster.redis.core.commands.calls import answers_in, body_of_calls
from tests.cli.kit.fake_shell import World
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.kit.file_rights import forbid_giving_away, rights_of, share_with_a_group

NUMBERED = {f"n{number}": f"v{number}" for number in range(2500)}


@pytest.fixture(autouse=True)
def little_patience(monkeypatch):
    """Shorten the time for which commands retry: simulating idle nodes for long is slow."""
    monkeypatch.setattr(retrying, "PATIENCE_S", 5.0)


class Pickles:
    """The serializer of a program whose values other programs cannot read."""

    def dumps(self, value):
        return b"\xfe" + repr(value).encode()

    def loads(self, data):
        return data


async def bodies(cluster, *keys, part=body_of):
    """Return the stored values of these keys with their encoding, or another part of records."""
    async with cluster.client() as cache:
        operation = ReadOperation(Consistency.QUORUM, cache._driver.deadline(5), list(keys))
        await cache._driver.run(operation)
        return [None if each is None else part(each) for each in operation.outcomes]


async def run(cluster, *arguments, stdin=b"", token=None):
    shell = SimulatedShell(cluster, token)
    shell.stdin = stdin
    try:
        return await shell.run(*arguments)
    finally:
        cluster.network.kill("shell")


@pytest.mark.slow
@virtual()
async def test_values_of_every_kind_come_back_byte_for_byte(tmp_path):
    file = tmp_path / "backup"
    keys = [b"bytes", b"text", b"msgpack", b"own", b"\xff\n-", b"count", b"empty"]
    async with memory_cluster(3) as cluster:
        async with cluster.client(serializer=Pickles()) as own:
            await own.set("own", {1})
        async with cluster.client() as cache:
            await cache.set_many(
                {b"bytes": b"\0\xff", b"text": "hé", b"msgpack": {"a": [1.5, None]}, b"empty": b""}
            )
            await cache.set(b"\xff\n-", "odd")
            await cache.incr("count", 7)
            await cache.set("gone", 1)
            await cache.delete("gone")
            assert await FixedLease.new(cache, b":1:job", b"token", math.inf).acquire(0, 0)
            async with cache.lock("invoices"):
                ran = await run(cluster, "export", file, "--json")
        assert (ran.code, ran.err) == (0, "")
        assert json.loads(ran.out) == {"keys": 7, "locks_left_out": 2}
        before = await bodies(cluster, *keys)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert list(tmp_path.iterdir()) == [file]
    async with memory_cluster(1, seed=2) as other:
        for options in ([], ["--overwrite"]):  # a second import changes nothing
            ran = await run(other, "import", file, *options)
            assert (ran.code, ran.out, ran.err) == (0, b"7 written\n", "")
            assert await bodies(other, *keys) == before
        async with other.client() as cache:
            assert await cache.incr("count", 1) == 8
            assert await cache.get("gone") is None


@pytest.mark.slow
@virtual()
async def test_values_expire_when_they_would_have_expired(tmp_path):
    file = tmp_path / "backup"
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("short", 1, ttl=60)
        await cache.set("long", 1, ttl=3600)
        await cache.set("ever", 1)
        end_s = (await cache.get_entry("long")).expires_at
        assert (await run(cluster, "export", file)).code == 0
        await cache.delete_many(["short", "long", "ever"])
        await trio.sleep(600)
        ran = await run(cluster, "import", file)
        assert (ran.code, ran.out) == (0, b"2 written, 1 expired\n")
        assert await cache.get_many(["short", "long", "ever"]) == {"long": 1, "ever": 1}
        assert (await cache.get_entry("long")).expires_at == pytest.approx(end_s, abs=1)
        assert (await cache.get_entry("ever")).expires_at is None


@pytest.mark.slow
@virtual()
async def test_many_keys_are_listed_once_though_one_node_is_down(tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "LISTED_KEYS_MAX", 200)
    file = tmp_path / "backup"
    async with memory_cluster(5) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED)
        cluster.kill("n5")
        ran = await run(cluster, "export", file)
        assert (ran.code, ran.out) == (0, b"2500 keys\n")
        assert ran.err.count("node n5 is silent") == 1
        ran = await run(cluster, "export", file)
        assert (ran.code, ran.out) == (2, b"")
        assert "exists; --force replaces it" in ran.err
        ran = await run(cluster, "export", tmp_path / "none" / "backup")
        assert ran.code == 2
        with (tmp_path / "backup.partial").open("wb") as other:
            fcntl.flock(other, fcntl.LOCK_EX)
            ran = await run(cluster, "export", file, "--force")
            assert (ran.code, ran.out) == (2, b"")
            assert "another export is writing" in ran.err
        ran = await run(cluster, "export", file, "--force", "--prefix", "n1")
        assert (ran.code, ran.out) == (0, b"1111 keys\n")
    async with memory_cluster(1, seed=2) as other, other.client() as cache:
        await cache.set("n1", "mine")
        ran = await run(other, "import", file, "--skip-existing")
        assert (ran.code, ran.out) == (0, b"1110 written, 1 existing\n")
        wanted = {key: value for key, value in NUMBERED.items() if key.startswith("n1")}
        assert await cache.get_many(NUMBERED) == wanted | {"n1": "mine"}


@pytest.mark.slow
@virtual()
async def test_an_export_that_lacks_a_majority_ends_and_goes_on_later(tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "LISTED_KEYS_MAX", 200)
    file, partly = tmp_path / "backup", tmp_path / "backup.partial"
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED)
        copy = exporting.Exporter._copy

        async def dying(self, *arguments):
            await copy(self, *arguments)
            if self.place.keys > 1000:
                for name in {"n2", "n3"} & set(cluster.lives):
                    cluster.kill(name)

        monkeypatch.setattr(exporting.Exporter, "_copy", dying)
        ran = await run(cluster, "export", file)
        assert ran.code == 3
        assert "too few nodes list their keys: n2: " in ran.err
        assert "--resume" in ran.err
        assert list(tmp_path.iterdir()) == [partly]
        monkeypatch.setattr(exporting.Exporter, "_copy", copy)
        with partly.open("ab") as torn:
            torn.write(b"\xf5HCJ torn")
        for name in ("n2", "n3"):
            await cluster.start(name, seeds=("n1",), bootstrap_expect=3)
        await cluster.serving()
        ran = await run(cluster, "export", file, "--resume", "--prefix", "n")
        assert (ran.code, ran.out) == (2, b"")
        ran = await run(cluster, "export", file, "--resume")
        assert (ran.code, ran.out) == (0, b"2500 keys\n")
        ran = await run(cluster, "import", file, "--overwrite")
        assert (ran.code, ran.out) == (0, b"2500 written\n")


@pytest.mark.slow
@virtual()
async def test_a_damaged_or_truncated_file_gives_what_is_whole(tmp_path, monkeypatch):
    """The file has five parts of 500 keys. A flipped bit in the middle costs one of them."""
    monkeypatch.setattr(exporting, "LISTED_KEYS_MAX", 500)
    file = tmp_path / "backup"
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED)
        assert (await run(cluster, "export", file)).code == 0
        data = bytearray(file.read_bytes())
        await cache.delete_many(NUMBERED)
        data[len(data) // 2] ^= 1
        ran = await run(cluster, "import", "-", stdin=bytes(data))
        assert (ran.code, ran.out) == (1, b"2000 written\n")
        assert "damaged: 500 of 2500 keys are missing" in ran.err
        assert len(await cache.get_many(NUMBERED)) == 2000
        ran = await run(cluster, "import", "-", "--overwrite", stdin=bytes(data[: len(data) // 2]))
        assert (ran.code, ran.out) == (1, b"1000 written\n")
        assert (
            "the end of the file is missing, and with it all keys after the first 1000" in ran.err
        )
        for wrong, text in (
            (b"", "it is empty"),
            (b"some text", "does not look like"),
            (b"hypercache export \0\0\0\3\n", "it has format 3"),
        ):
            ran = await run(cluster, "import", "-", stdin=wrong)
            assert (ran.code, ran.out) == (2, b"")
            assert text in ran.err


@pytest.mark.slow
@virtual()
async def test_an_interrupted_import_names_the_place_where_it_goes_on(tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "LISTED_KEYS_MAX", 500)
    file = tmp_path / "backup"
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED)
        assert (await run(cluster, "export", file)).code == 0
    async with memory_cluster(1, seed=2) as other, other.client() as cache:
        write = importing.Importer.write

        async def killing(self, part, retry):
            if self.done.written == 1000 and other.lives:
                other.kill("n1")
            await write(self, part, retry)

        monkeypatch.setattr(importing.Importer, "write", killing)
        ran = await run(other, "import", file)
        assert ran.code == 3
        place = ran.err.split("1000 keys were imported; continue with --from-byte ")[1].split()[0]
    monkeypatch.setattr(importing.Importer, "write", write)
    async with memory_cluster(1, seed=3) as other:
        ran = await run(other, "import", file, "--from-byte", place)
        assert (ran.code, ran.out, ran.err) == (0, b"1500 written\n", "")
        ran = await run(other, "import", file, "--from-byte", 10**9)
        assert ran.code == 2


@pytest.mark.slow
@virtual()
async def test_ctrl_c_ends_an_import_between_two_portions(tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "LISTED_KEYS_MAX", 500)
    file = tmp_path / "backup"
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED)
        assert (await run(cluster, "export", file)).code == 0
        write = importing.Importer.write
        unsent = [signal.SIGINT]  # only once, because a second Ctrl-C aborts the program

        async def interrupted(self, part, retry):
            if self.done.written == 1000 and unsent:
                signal.raise_signal(unsent.pop())
            await write(self, part, retry)

        monkeypatch.setattr(importing.Importer, "write", interrupted)
        await cache.delete_many(NUMBERED)
        ran = await run(cluster, "import", file)
        assert (ran.code, ran.out) == (130, b"")
        options = ran.err.split("1000 keys were imported; continue with ")[1].split()
        ran = await run(cluster, "import", file, *options)
        assert (ran.code, ran.out) == (0, b"1500 written\n")
        assert await cache.get_many(NUMBERED) == NUMBERED


@pytest.mark.slow
@virtual()
async def test_a_client_exports_and_imports_what_it_may_use(tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "LISTED_KEYS_MAX", 10)
    auth, file = tmp_path / "auth.toml", tmp_path / "backup"
    rights = {
        "web": 'scopes = ["read", "write"]',
        "jobs": 'scopes = ["read", "write"]\nkey_prefixes = ["job:", "a:"]',
        "reader": 'scopes = ["read"]',
    }
    auth.write_text(
        "".join(
            f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\n{rest}\n'
            for name, rest in rights.items()
        )
        + '[peer]\nsecret_file = "secret"\n'
    )
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    keys = [f"{prefix}{number}" for prefix in ("job:", "a:", "other:") for number in range(30)]
    async with memory_cluster(3, auth_file=str(auth)) as cluster, cluster.client(token="web") as c:
        await c.set_many(dict.fromkeys(keys, 1))
        ran = await run(cluster, "export", file, token="jobs")
        assert (ran.code, "--prefix" in ran.err, file.exists()) == (4, True, False)
        assert (await run(cluster, "export", file, "--prefix", "jo", token="jobs")).code == 4
        ran = await run(cluster, "export", file, "--prefix", "job:", token="jobs")
        assert (ran.code, ran.out) == (0, b"30 keys\n")
        assert (await run(cluster, "export", file, "--force", token="web")).out == b"90 keys\n"
        await c.delete_many(keys)
        for wrong in ("reader", "jobs", "nobody"):
            assert (await run(cluster, "import", file, token=wrong)).code == 4
        await c.delete_many(keys)  # `jobs` has stored some
        ran = await run(cluster, "import", file, "--prefix", "a:", token="jobs")
        assert (ran.code, ran.out) == (0, b"30 written\n")


@pytest.mark.slow
@virtual()
async def test_values_that_are_too_large_are_named_and_all_others_stored(tmp_path):
    file = tmp_path / "backup"
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many({"small": b"1", "large": bytes(5000)})
        assert (await run(cluster, "export", file)).code == 0
    async with memory_cluster(1, seed=2, value_max_bytes=4096) as other:
        ran = await run(other, "import", file)
        assert (ran.code, ran.out) == (1, b"1 written, 1 too large\n")
        assert "large is not restored: a value has 5000 bytes, the limit is 4096" in ran.err


@pytest.mark.slow
@virtual()
async def test_fewer_values_are_read_together_if_they_take_too_long(tmp_path, monkeypatch):
    read = exporting.Exporter._read

    async def slow(self, keys):
        if len(keys) > 5:
            raise Timeout("the values are large")
        return await read(self, keys)

    monkeypatch.setattr(exporting.Exporter, "_read", slow)
    monkeypatch.setattr(exporting, "PART_BYTES", 1)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many({f"k{number}": number for number in range(20)})
        ran = await run(cluster, "export", tmp_path / "backup")
        assert (ran.code, ran.out) == (0, b"20 keys\n")
        assert ran.err == "hypercache: trying again: the values are large\n"


@pytest.mark.slow
@virtual()
async def test_a_full_disk_ends_an_export_and_the_old_file_stays(tmp_path):
    file = tmp_path / "backup"
    file.write_bytes(b"old")
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED)
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (40_000, limits[1]))
        try:
            ran = await run(cluster, "export", file, "--force")
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        assert (ran.code, ran.out) == (3, b"")
        assert "cannot be written: File too large" in ran.err
        assert file.read_bytes() == b"old"


def export_of(*frames):
    """Return a file with frames of these fields."""
    data = START
    for fields in frames:
        data += frame_of(len(data), **fields)
    return data


def record_of(value):
    return make(b"\1" * 16, b"\1" + value)


async def execute(cache, key, *call):
    """Execute a command of Redis."""
    head = Consistency.LINEARIZABLE, cache._driver.deadline(5), [key], AtomicKind.COMMAND
    operation = AtomicOperation(*head, [body_of_calls([call], 1 << 20)], [])
    await cache._driver.run(operation)
    (answer,) = answers_in(operation.outcomes[0][1])
    return answer


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("options", [(), ("--skip-existing",)])
async def test_all_that_nodes_can_hold_is_restored(tmp_path, options):
    file = tmp_path / "backup"
    keys = [b"far", b"last", b"list", b"session", b"k" * 1024]
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await execute(cache, b"far", b"set", b"v", b"exat", b"9999999999")
        await execute(cache, b"last", b"set", b"v", b"pxat", b"%d" % (2**63 - 1))
        members = [b"%0100d" % number for number in range(10_000)]
        assert await execute(cache, b"list", b"rpush", *members) == 10_000
        await cache.add("session", "0123456789abcdef", ttl=3600)  # looks like a lock
        await cache.set(keys[-1], bytes(1 << 20))
        assert (await run(cluster, "export", file)).out == b"5 keys\n"
        before = await bodies(cluster, *keys)
    async with memory_cluster(3, seed=2) as other:
        ran = await run(other, "import", file, *options)
        assert (ran.code, ran.out, ran.err) == (0, b"5 written\n", "")
        assert await bodies(other, *keys) == before
        assert await bodies(other, *keys[:2], part=expiry_of) == [9_999_999_999_000, WALL_MS_MAX]


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--skip-existing"]])
@virtual()
async def test_expiry_is_exact(options):
    ends = {b"k%d" % number: 3_000_000_000_000 + number for number in range(50)}
    parts = ({"keys": [key], "records": [make(b"\1" * 16, b"\1v", ends[key])]} for key in ends)
    async with memory_cluster(3) as cluster:
        for node in ("n1", "n2", "n3"):
            cluster.network.faults.delay("shell", node, 0.02, 0.02)
        ran = await run(cluster, "import", "-", *options, stdin=export_of(*parts, {"total": 50}))
        assert (ran.code, ran.out, ran.err) == (0, b"50 written\n", "")
        found = await bodies(cluster, *ends, part=expiry_of)
    assert found == [*ends.values()]


@pytest.mark.slow
@virtual()
async def test_invalid_items_of_a_file_do_not_end_an_import():
    good = record_of(b"v")
    data = export_of(
        {"keys": [b"a", b"", b"b", b"c"], "records": [good, good, b"no record", good]},
        {"keys": [b"d"], "records": "none"},
        {"keys": [b"e"], "records": [good]},
        {"total": 6},
    )
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", "-", stdin=data)
        assert (ran.code, ran.out) == (1, b"3 written\n")
        assert "3 of 6 keys are missing" in ran.err
        assert list(await cache.get_many(list("abcde"))) == ["a", "c", "e"]


@pytest.mark.slow
@virtual()
async def test_keys_that_nodes_refuse_are_named_and_all_others_stored(monkeypatch):
    monkeypatch.setattr(importing, "NAMED_MAX", 2)
    monkeypatch.setattr(admission, "_FIXED_EXPIRIES", ())
    far = make(b"\1" * 16, b"\1v", WALL_MS_MAX)
    data = export_of(
        {"keys": [b"a", b"b", b"c", b"d"], "records": [far, far, far, record_of(b"v")]},
        {"keys": [b"e"], "records": [record_of(b"v")]},
        {"total": 5},
    )
    async with memory_cluster(1) as cluster:
        ran = await run(cluster, "import", "-", stdin=data)
        assert (ran.code, ran.out) == (1, b"2 written, 3 refused\n")
        assert ran.err.count("is not restored: ") == 2
        assert "further keys that are not restored are only counted" in ran.err


@pytest.mark.slow
@virtual()
async def test_skip_existing_undoes_no_write_of_the_same_moment():
    keys = [b"count%d" % number for number in range(60)]
    data = export_of({"keys": keys, "records": [record_of(b"1000")] * 60}, {"total": 60})
    counts = {}

    async def count(key, after_s):
        await trio.sleep(after_s)
        counts[key] = await cache.incr(key)

    async with memory_cluster(3) as cluster, cluster.client() as cache:
        cluster.network.faults.delay("shell", cluster.names, 0.01, 0.01)
        async with trio.open_nursery() as nursery:
            for number, key in enumerate(keys):
                nursery.start_soon(count, key, number * 0.002)
            ran = await run(cluster, "import", "-", "--skip-existing", stdin=data)
        assert await cache.get_many(keys) == counts
    counted_first = list(counts.values()).count(1)
    assert 0 < counted_first < 60, "some counted before the import, and some after it"
    assert ran.out == b"%d written, %d existing\n" % (60 - counted_first, counted_first)


@pytest.mark.slow
@virtual()
async def test_a_compressed_file_gives_what_is_readable(tmp_path):
    rng, file = random.Random(1), tmp_path / "backup.gz"
    frames = [
        {"keys": [b"%d" % at], "records": [record_of(rng.randbytes(9000))]} for at in range(9)
    ]
    data = export_of(*frames, {"total": 9})
    packed = gzip.compress(data)
    async with memory_cluster(1) as cluster:
        file.write_bytes(gzip.compress(data[:5]) + gzip.compress(data[5:]))
        for ran in (
            await run(cluster, "import", file),
            await run(cluster, "import", "-", "--overwrite", stdin=packed),
        ):
            assert (ran.code, ran.out, ran.err) == (0, b"9 written\n", "")
        ran = await run(cluster, "import", "-", "--overwrite", stdin=packed[: len(packed) // 2])
        assert (ran.code, ran.out) == (1, b"4 written\n")
        assert "the end of the compressed data is missing" in ran.err
        ran = await run(cluster, "import", "-", "--overwrite", stdin=packed[:-8] + bytes(8))
        assert (ran.code, ran.out) == (0, b"9 written\n"), "each frame has its own digest"
        assert "the compressed data is damaged" in ran.err
        for wrong, text in ((gzip.compress(bytes(99)), "does not look"), (packed[:2], "is empty")):
            ran = await run(cluster, "import", "-", stdin=wrong)
            assert (ran.code, ran.out) == (2, b"")
            assert text in ran.err


@pytest.mark.slow
@virtual()
async def test_an_export_is_synced_before_its_rename_and_its_folder_after(tmp_path, monkeypatch):
    synced = []

    def note(descriptor):
        """Record whether the folder itself is synced, and the files in it at that moment."""
        names = [each.name for each in tmp_path.iterdir()]
        synced.append((os.path.samestat(os.fstat(descriptor), tmp_path.stat()), names))

    monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)
    monkeypatch.setattr(os, "fsync", note)
    monkeypatch.setenv("HOME", str(tmp_path))
    async with memory_cluster(1) as cluster:
        assert (await run(cluster, "export", "~/backup")).code == 0
        assert (await run(cluster, "import", "~/backup")).code == 0
    assert synced == [(False, ["backup.partial"]), (True, ["backup"])]


@virtual()
async def test_a_file_whose_sync_has_failed_cannot_be_resumed(tmp_path, monkeypatch):
    def fail(_descriptor):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)
    monkeypatch.setattr(os, "fsync", fail)
    async with memory_cluster(1) as cluster:
        assert "Input/output error" in (await run(cluster, "export", str(tmp_path / "backup"))).err
    assert not [*tmp_path.iterdir()]


async def test_the_keys_of_a_page_are_freed_without_the_garbage_collector():
    """Commands seldom collect garbage, so an export would hold all keys that it has listed."""

    async def ask(_owner):
        await trio.lowlevel.checkpoint()

    held = weakref.ref(ask)
    gc.disable()
    try:
        await OwnerPoll()(["n1", "n2"], 0, ask)
        del ask
        assert held() is None
    finally:
        gc.enable()


@pytest.mark.slow
@virtual()
async def test_an_export_has_the_rights_of_the_one_that_it_replaces(tmp_path, monkeypatch):
    path = tmp_path / "keys.hc"
    async with memory_cluster(1) as cluster:
        await run(cluster, "export", path)
        rights = share_with_a_group(path)
        assert (await run(cluster, "export", path, "--force")).code == 0
        assert rights_of(path) == rights

        forbid_giving_away(monkeypatch)
        ran = await run(cluster, "export", path, "--force")
        assert ran.code == 0
        assert "cannot get the user, group and mode of the old one" in ran.err
        assert stat.S_IMODE(path.stat().st_mode) == 0o600, "another group gets no access"


async def test_other_formats_are_refused_with_a_way_to_import_them(tmp_path):
    (tmp_path / "users.csv").write_text("key,value\na,1\n")
    (tmp_path / "appendonly.aof.manifest").write_text("file appendonly.aof.1.incr.aof seq 1\n")
    (tmp_path / "dump").write_bytes(b"REDIS0011")
    for name, advice in {"users.csv": '{"key":', "": "--appendonly", "dump": "redis://"}.items():
        ran = await World().run("import", str(tmp_path / name))
        assert ran.code == 2
        assert advice in ran.err
