"""Export and import as JSON Lines, and with gzip.  The first byte of a body names its encoding: 1
bytes, 2 text, 3 msgpack, 4 a serializer.

Exit codes besides 0: 1 (some keys are missing or left out), 2 (usage error).
"""

import gzip
import json
import math
import re
from pathlib import Path

import msgpack
import pytest

from actors.testing import virtual
from cluster.cli.backups import json_lines
from cluster.cli.backups.importing import record_of
from cluster.core.storage.record import body_of, expiry_of
from cluster.core.types import WALL_MS_MAX
from tests.cli.backups.test_backup import NUMBERED, bodies, run
from tests.cli.backups.test_ordered import call
from tests.cluster.kit.memory_cluster import memory_cluster

NOW_MS = 1_800_000_000_000
TEXT = '{"key": "a", "value": "é\u2028"}\n{"key": "b", "value": [1], "ttl": 60}\n'
OF_TEXT = [(b"a", "\2é\u2028".encode(), 0), (b"b", b"\3\x91\1", NOW_MS + 60_000)]


def read(data, begin=0):
    """Return the key, body and expiry of each good line, and the reasons by bad lines."""
    bad = {}
    parts = list(json_lines.parts_in(data, begin, 100, lambda: NOW_MS, bad.__setitem__))
    pairs = [pair for part in parts for pair in zip(part.keys, part.records, strict=True)]
    return [(key, body_of(record), expiry_of(record)) for key, record in pairs], bad


def packed(value, **options):
    return b"\3" + msgpack.packb(value, **options)


@pytest.mark.parametrize(
    ("body", "kind"),
    [
        (b"\2a\n\x1b\x7f", None),
        (b"\1text", "bytes"),
        (b"\1\xff", "bytes"),
        (b"\1", "bytes"),
        (b"\4\x80pickle", "serializer"),
        *((packed(each), None) for each in (None, True, -0.0, 2**64 - 1, [], {"b64": "AA=="})),
        (packed([b"a", b"\xff"]), "list"),
        (packed({b"a": b"\xff"}), "hash"),
        (packed({b"\xff": None}), "set"),
        (packed({b"a": 1.0}), "zset"),
        *((packed(each), "msgpack") for each in ("a", b"a", {1: 2}, {"a": b"b"}, math.nan)),
        *((packed(each), "msgpack") for each in ({b"\xff": b"a"}, {b"a": math.inf})),
        (packed(msgpack.Timestamp(1)), "msgpack"),
        (packed(1.5, use_single_float=True), "msgpack"),
        (b"\3\xc1", "msgpack"),
        pytest.param(b"\3" + b"\x91" * 5000 + b"\1", "msgpack", id="deep"),
    ],
)
def test_each_kind_of_value_comes_back_byte_for_byte(body, kind):
    for key, expiry_ms in ((b"k", 0), (b"\xff\n", NOW_MS + 1), (b"k", WALL_MS_MAX)):
        line = json_lines.line_of(key, record_of(body, expiry_ms))
        assert json.loads(line).get("type") == kind
        assert read(line) == ([(key, body, expiry_ms)], {})


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"value": 1, "ttl": NOW_MS // 1000 + 60}, 'write "expires_at"'),
        ({"value": 1, "ttl": NOW_MS + 60}, 'write "expires_at"'),
        ({"value": 1, "expires_at": 3600}, 'write "ttl"'),
        ({"value": 1, "expires_at": 20300131}, 'write "ttl"'),
        ({"type": "zset", "value": [["1001", "5"]]}, "as an object"),
        ({"type": "zset", "value": [["1001", "5.5"], ["7", "-inf"]], "database": 16}, "an object"),
    ],
)
def test_an_ambiguous_line_is_refused(fields, advice):
    found, bad = read(json.dumps({"key": "k", **fields}).encode())
    assert (found, advice in bad["line 1"]) == ([], True)


@pytest.mark.parametrize("database", [2, 16])
@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ('"value": ["a"]', '"type" names a collection'),
        ('"value": {"a": "1"}', '"type" names a collection'),
        ('"value": true', "must be a string"),
        ('"value": "a", "value": "b"', "'value' has 2 values"),
        ('"type": "string", "value": ["a"]', "must be a string"),
        ('"type": "msgpack", "value": "5"', "msgpack"),
        ('"type": "list", "value": "a"', "JSON array"),
        ('"type": "list", "value": [["a"]]', "must be a string"),
        ('"type": "list", "value": ["a"], "last_id": "1-1"', "last_id"),
        ('"type": "set", "value": [["a"]]', "must be a string"),
        ('"type": "hash", "value": ["ab"]', "[field, value]"),
        ('"type": "hash", "value": [["a", "1"], ["a", "2"]]', "2 values"),
        ('"type": "hash", "value": {"a": "1", "a": "2"}', "2 values"),
        ('"type": "hash", "value": [["a", "1", 4e9], ["a", "1"]]', "2 values"),
        ('"type": "zset", "value": [["1", "a"], ["2", "a"]]', "2 values"),
        ('"type": "zset", "value": [["1", "a", "b"]]', "2 words"),
        ('"type": "zset", "value": [[true, "a"]]', "numbers"),
        ('"type": "zset", "value": [["1_0", "a"]]', "numbers"),
        ('"type": "zset", "value": [["1e999", "a"]]', "numbers"),
        ('"type": "zset", "value": {"a": 1e999}', "too large"),
    ],
)
def test_a_line_that_would_change_its_meaning_is_refused(database, fields, reason):
    _, bad = read(f'{{"database": {database}, "key": "k", {fields}}}'.encode())
    assert reason in bad["line 1"]


@pytest.mark.parametrize("value", [{"1001": 5}, [[5, "1001"]]])
def test_a_sorted_set_may_have_numbers_as_members(value):
    line = json.dumps({"key": "k", "type": "zset", "value": value}).encode()
    assert read(line) == ([(b"k", packed({b"1001": 5.0}), 0)], {})


@pytest.mark.slow
@virtual()
async def test_exported_rows_of_numbers_are_imported_unless_they_were_swapped():
    members = [word for number in range(30) for word in (number, 1000 + number)]
    look = ["zrange", "ranks", 0, -1, "withscores"]
    async with memory_cluster(1) as cluster:
        await call(cluster, ["zadd", "ranks", *members])
        line = (await run(cluster, "export", "-", "--format", "jsonl")).out
        before, _ = await call(cluster, look, ["del", "ranks"])
        fields = json.loads(line)
        swapped = json.dumps(fields | {"value": [row[::-1] for row in fields["value"]]})
        assert (await run(cluster, "import", "-", stdin=swapped.encode())).out == b"1 left out\n"
        assert (await run(cluster, "import", "-", stdin=line)).out == b"1 written\n"
        assert await call(cluster, look) == [before]


def test_the_lines_of_the_manual_are_read_and_written_as_they_stand():
    page = (Path(__file__).parents[3] / "docs/reference/exports.md").read_text()
    (text,) = re.findall(r"^```json\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    part, _ = json_lines.parts_in(text.encode(), 0, 100, lambda: NOW_MS, print)
    lines = map(json_lines.line_of, part.keys, part.records)
    assert b"".join(lines).decode() == text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", " \n\n\t\n"])
def test_files_are_read_as_people_save_them(encoding, end):
    data = (end + TEXT.replace("\n", end)).rstrip().encode(encoding)
    assert json_lines.is_json_lines(data)
    assert read(data) == (OF_TEXT, {})
    *_, last, _ = json_lines.parts_in(data, 0, 100, lambda: NOW_MS, print)
    assert last.end == len(data)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b'{"key": "x", "value": ', "not a complete JSON object"),
        (b"[", "one object on each line"),
        (b'{"key": "x"}', 'with "key" and "value"'),
        (b'{"key": 1, "value": 1}', "the key must be a string"),
        (b'{"key": "", "value": 1}', "empty"),
        (b'{"key": "x", "value": 1, "expires": 5}', "'expires' is not one of"),
        (b'{"key": "x", "value": 1, "ttl": 0}', "positive number"),
        (b'{"key": "x", "value": 1, "ttl": 1, "expires_at": 1}', "both"),
        (b'{"key": "x", "value": 1, "expires_at": 1800000000000}', "seconds since 1970"),
        (b'{"key": "x", "value": 1, "expires_at": "2030-01-31 12:00"}', "with a time zone"),
        (b'{"key": "x", "value": 99999999999999999999}', "out of range"),
        (b'{"key": "x", "value": 1, "type": "stream"}', "'stream' is not one of"),
        (b'{"key": "x", "value": [], "type": "set"}', "not empty"),
        (b'{"key": "x", "value": {"a": NaN}, "type": "zset"}', "numbers"),
        (b'{"key": "x", "value": {"b64": "?"}, "type": "bytes"}', "base64"),
        pytest.param(b'{"a":' * 100_000, "nested too deeply", id="deep"),
        pytest.param(b"x" * (5 << 20), "too long", id="long"),
    ],
)
def test_a_bad_line_is_named_by_its_number_and_the_others_are_read(line, reason):
    found, bad = read(b"\n" + line + b"\r\n" + TEXT.encode())
    assert found == OF_TEXT
    assert list(bad) == ["line 2"]
    assert reason in bad["line 2"]


@pytest.mark.slow
@pytest.mark.parametrize("bad", [TEXT.encode("cp1252", "replace"), TEXT.encode("utf-16")[:-1]])
@virtual()
async def test_nothing_is_imported_from_a_file_that_cannot_be_decoded(tmp_path, bad):
    (file := tmp_path / "a.jsonl").write_bytes(bad)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", file)
        assert (ran.code, str(file) in ran.err, "as UTF-8" in ran.err) == (2, True, True)
        assert await cache.get_many(["a", "b"]) == {}


@pytest.mark.slow
@virtual()
async def test_an_export_that_is_cut_at_a_line_end_is_reported():
    async with memory_cluster(1) as cluster, cluster.client() as cache:

        async def imported(lines, *flags):
            ran = await run(cluster, "import", "-", "--overwrite", *flags, stdin=b"".join(lines))
            assert ("the end of the file is missing" in ran.err) == (ran.code == 1)
            return ran.code

        await cache.set_many({"a": 1, "b": {"export": "end"}, "c": {"export": "start"}, "d": 4})
        lines = (await run(cluster, "export", "-", "--format", "jsonl")).out.splitlines(True)
        assert sorted(json.loads(line)["key"] for line in lines) == [*"abcd"]
        assert [await imported(lines[:count]) for count in (1, 2, 3, 4)] == [1, 1, 1, 0]
        assert await imported(lines[:3], "--from-byte", len(lines[0])) == 1
        assert await imported(lines[:3] + lines) == 1
        assert await imported(line.replace(b": ", b":")[:-1] + b"\r\n" for line in lines[:3]) == 1
        for edited in (lines * 2, lines[::-1], [lines[0], lines[-1]], lines[1:3]):
            assert await imported(edited) == 0
        assert await imported(lines, "--from-byte", len(lines[0])) == 0


@pytest.mark.slow
def test_reading_goes_on_at_the_end_of_any_part():
    lines = [b'{"key": "%d", "value": 1}\n' % number for number in range(2500)]
    data, count = b"".join(lines) + b"bad", 0
    for part in list(json_lines.parts_in(data, 0, 100, int, lambda *_: None))[:2]:
        assert 0 < len(part.keys) <= 1000
        count += len(part.keys)
        rest, bad = read(data, part.end)
        assert (rest[0][0], len(rest), list(bad)) == (b"%d" % count, 2500 - count, ["line 2501"])


@pytest.mark.slow
@virtual()
async def test_the_name_chooses_the_format_and_the_content_is_recognised(tmp_path):
    starts = {"a.jsonl": b'{"key"', "a.NDJSON.gz": b'{"key"', "a.gz": b"hypercache export"}
    keys = [key.encode() for key in NUMBERED]
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(NUMBERED, ttl=3600)
        before = await bodies(cluster, *keys)
        for name, start in starts.items():
            assert (await run(cluster, "export", tmp_path / name)).out == b"2500 keys\n"
            data = (tmp_path / name).read_bytes()
            assert (gzip.decompress(data) if name.endswith("gz") else data).startswith(start)
            await cache.delete_many(keys)
            ran = await run(cluster, "import", "-", "--overwrite", stdin=data)
            assert (ran.code, ran.out, ran.err) == (0, b"2500 written\n", "")
            assert await bodies(cluster, *keys) == before
        assert (await cache.get_entry("n1")).expires_at is not None
        ran = await run(cluster, "export", "-", "--format", "jsonl", "--prefix", "n2499")
        assert json.loads(ran.out)["value"] == "v2499"
        ran = await run(cluster, "export", tmp_path / "b.gz", "--resume")
        assert "--resume needs --format hc" in ran.err
        # Earlier releases wrote the binary format under any name.
        await run(cluster, "export", tmp_path / "old.jsonl", "--format", "hc")
        assert (
            await run(cluster, "import", tmp_path / "old.jsonl", "--overwrite")
        ).out == b"2500 written\n"


@pytest.mark.slow
@virtual()
async def test_an_import_counts_bad_lines_and_refuses_damaged_compression(tmp_path):
    file = tmp_path / "a.jsonl"
    file.write_text("title\n" + TEXT + '{"key": "b", "value": 2}\n', encoding="utf-8")
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", "-", stdin=gzip.compress(TEXT.encode())[:-8] + bytes(8))
        assert (ran.code, await cache.get("a")) == (2, None)
        ran = await run(cluster, "import", file, "--overwrite")
        assert (ran.code, ran.out) == (1, b"3 written, 1 left out\n")
        assert ran.err.startswith("hypercache: line 1 is skipped: ")
        assert await cache.get("b") == 2


@pytest.mark.slow
@virtual()
async def test_json_that_is_not_in_lines_is_refused_with_one_message():
    rows = [{"key": "a", "value": 1}, {"key": "b", "value": 2}]
    texts = {
        json.dumps(rows): "jq -c '.[]'",
        json.dumps(rows, indent=2): "jq -c '.[]'",
        f"[\r\n{json.dumps(rows[0])},\r\n{json.dumps(rows[1])}\r\n]": "jq -c '.[]'",
        "\n".join(json.dumps(each, indent=2) for each in rows): "jq -c . ",
    }
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        for text, advice in texts.items():
            for data in (text.encode("utf-8-sig"), gzip.compress(text.encode("utf-16"))):
                ran = await run(cluster, "import", "-", stdin=data)
                (message,) = ran.err.splitlines()
                assert (ran.code, advice in message) == (1, True), message
        ran = await run(cluster, "import", "-", "--json", stdin=json.dumps(rows).encode())
        counts = json.loads(ran.out)
        assert (ran.code, counts["written"], counts["left_out"]) == (1, 0, 1)
        assert await cache.get_many(["a", "b"]) == {}


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 2, "2", 16, "16"])
@virtual()
async def test_lines_are_taken_as_scripts_write_them_into_any_database(database):
    lines = [
        {"key": "s", "type": "string", "value": "text", "ttl": -1},
        {"key": "h", "type": "hash", "value": {"a": "1"}},
        {"key": "h2", "type": "hash", "value": [["a", "1"]]},
        {"key": "z", "type": "zset", "value": {"a": 1.5}},
        {"key": "z2", "type": "zset", "value": [["1.5", "a"]]},
    ]
    text = "\n".join(json.dumps(each | {"database": database}) for each in lines)
    async with memory_cluster(1) as cluster:
        ran = await run(cluster, "import", "-", stdin=text.encode())
        assert ran.code == 0, ran.err
        ran = await run(cluster, "export", "-", "--format", "jsonl")
    found = {each.pop("key"): each for each in map(json.loads, ran.out.splitlines())}
    prefix = "redis-db2:" if int(database) == 2 else ""
    string, *others = (found[prefix + each["key"]] for each in lines)
    is_ordered = int(database) == 16
    string.pop("export", None)
    assert string == {"type": "bytes", "value": "text"} | ({"database": 16} if is_ordered else {})
    _, hash_map, hash_pairs, zset_map, zset_pairs = (each["value"] for each in lines)
    a_hash, a_zset = (hash_pairs, zset_pairs) if is_ordered else (hash_map, zset_map)
    wanted = [a_hash, a_hash, a_zset, a_zset]
    assert [each["value"] for each in others] == wanted
