"""Values as the console shows them, and edits that keep their type."""

import msgpack
import pytest

from cluster.client.values import PassOn, ValueCodec
from cluster.core.storage import record as rec
from cluster.errors import InvalidValue
from cluster.management.http.browsing import readable
from cluster.management.http.browsing.readable import content_of, edited, summary_of
from cluster.redis.core.ordered.snapshots import PagePlace

CODEC = ValueCodec()
STAMP = bytes(15) + b"\1"
HASH, SET, SORTED = {b"b": b"2", b"a": b"1"}, {b"b": None, b"a": None}, {b"a": 2.5, b"b": 1.0}


def record_of(value):
    return rec.make(STAMP, CODEC.encode(value))


def after_edit(value, text):
    """Return what Python clients read after an edit."""
    body = ValueCodec(PassOn()).encode(edited(record_of(value), text))
    return CODEC.decode(rec.make(STAMP, body))


@pytest.mark.parametrize(
    ("value", "kind", "shown"),
    [
        ("é\n", "string", {"text": "é\n"}),
        (b"abc", "string", {"text": "abc"}),
        ("", "string", {"text": ""}),
        (1 << 62, "integer", {"text": str(1 << 62)}),
        ({"a": [1.0, None]}, "msgpack", {"text": '{"a": [1.0, null]}'}),
        ([b"b", b"a"], "list", {"rows": [["0", "b"], ["1", "a"]]}),
        (HASH, "hash", {"rows": [["a", "1"], ["b", "2"]]}),
        (SET, "set", {"rows": [["a"], ["b"]]}),
        (SORTED, "sorted set", {"rows": [["b", "1"], ["a", "2.5"]]}),
    ],
)
def test_a_value_is_readable_and_an_edit_without_a_change_keeps_it(value, kind, shown):
    record = record_of(value)
    assert summary_of(b"key", record)["type"] == kind
    content = content_of(record)
    source = content.pop("source")
    assert content.items() >= {**shown, "is_cut": False}.items()
    assert record_of(after_edit(value, source)) == record


@pytest.mark.parametrize(
    ("value", "text", "result"),
    [
        ("a", "5", "5"),
        (b"a", "é", "é".encode()),
        (5, "-6", -6),
        ({"a": 1}, '{"b": 1.0}', {"b": 1.0}),
        ([b"a"], '["b", "b"]', [b"b", b"b"]),
        (HASH, '{"c": "3"}', {b"c": b"3"}),
        (SET, '["c", "c"]', {b"c": None}),
        (SORTED, '{"c": 3}', {b"c": 3.0}),
    ],
)
def test_an_edit_keeps_the_type(value, text, result):
    assert repr(after_edit(value, text)) == repr(result)


@pytest.mark.parametrize(
    ("value", "text", "why"),
    [
        (5, "5.0", "must remain of type int"),
        (5, "true", "must remain of type int"),
        (5, str(1 << 64), "cannot be stored"),
        ({"a": 1}, "[1]", "must remain of type dict"),
        ({"a": 1}, "{", "not valid JSON"),
        (["a"], "[" * 100_000, "cannot be stored"),
        (HASH, '{"a": 1}', "a hash must remain"),
        (HASH, '{"a": "\\ud800"}', "cannot be stored"),
        (HASH, "{}", "delete the key"),
        (SET, '{"a": null}', "a set must remain"),
        (SORTED, '{"a": NaN}', "a sorted set must remain"),
        ([b"a"], '"a"', "a list must remain"),
    ],
    ids=lambda each: f"{each!r:.20}",
)
def test_an_edit_of_another_type_is_refused(value, text, why):
    with pytest.raises(InvalidValue, match=why):
        edited(record_of(value), text)


@pytest.mark.parametrize(
    ("body", "shown"),
    [
        (CODEC.encode(b"\xff\0"), {"b64": "/wA="}),
        (CODEC.encode("a\r\nb"), {"text": "a\r\nb"}),
        (CODEC.encode({1: "a"}), {"text": "{1: 'a'}"}),
        (CODEC.encode({"a": b"b"}), {"text": "{'a': b'b'}"}),
        (CODEC.encode({b"a": b"\xff"}), {"rows": [["a", {"b64": "/w=="}]]}),
        (bytes((rec.CUSTOM,)) + b"{}", {"text": "{}"}),
        (bytes((rec.MSGPACK,)) + msgpack.packb(0.5, use_single_float=True), {"text": "0.5"}),
        (bytes((rec.MSGPACK,)) + b"\xdd\xff\xff\xff\xff", {"b64": "3f////8="}),
    ],
)
def test_a_value_that_its_text_would_change_is_shown_but_not_edited(body, shown):
    record = rec.make(STAMP, body)
    assert content_of(record).items() >= {**shown, "is_cut": False, "source": None}.items()
    with pytest.raises(InvalidValue, match="cannot be edited"):
        edited(record, "{}")


@pytest.mark.parametrize(
    "value",
    ["€" * 350_000, bytes(1 << 20), ["a"] * 500_000],
    ids=["text", "binary", "msgpack"],
)
def test_only_the_beginning_of_a_large_value_is_shown(value):
    content = content_of(record_of(value))
    assert content["is_cut"]
    assert content["source"] is None
    assert 1000 < len(str(content).encode()) < 1.4 * readable.SHOWN_BYTES_MAX
    with pytest.raises(InvalidValue, match="cannot be edited"):
        edited(record_of(value), "[]")


def test_a_large_msgpack_value_begins_as_text_unless_decoding_it_would_take_long():
    assert content_of(record_of({"page": "€" * 60_000}))["text"].startswith("{'page': '€€")
    assert "b64" in content_of(record_of({"page": "x" * readable.DECODED_BYTES_MAX}))


@pytest.mark.parametrize("size", [1, 3000, 200_000])
def test_the_pages_of_a_collection_have_each_member_once_and_whole(size):
    items = [f"{at:0{size}}" for at in range(min(2500, 1_000_000 // size))]
    record, seen = record_of([each.encode() for each in items]), []
    while len(seen) < len(items):
        page = content_of(record, PagePlace(len(seen)))
        assert (page["start"], page["is_cut"]) == (len(seen), False)
        assert len(page["rows"]) < len(items)
        seen += page["rows"]
    assert seen == [[str(at), each] for at, each in enumerate(items)]
    last = content_of(record, PagePlace(10**9))
    assert (last["rows"], last["following"]) == (seen[last["start"] :], "")


def test_only_a_huge_member_is_cut():
    content = content_of(record_of({b"a": b"b" * (readable.CELL_BYTES_MAX + 1)}))
    assert content["is_cut"]
    assert content["rows"] == [["a", "b" * readable.CELL_BYTES_MAX + "…"]]


@pytest.mark.parametrize(
    ("value", "is_structured"),
    [
        ('{"a": 1}', True),
        ({"a": b"b"}, True),
        ('{"a": 1} and more', False),
        ("12", False),
        ("[" * 100_000, False),
        ('{"a": "' + "x " * 60_000 + '"}', False),
    ],
    ids=["JSON", "msgpack", "text", "number", "deep", "cut"],
)
def test_only_msgpack_or_complete_json_may_be_indented(value, is_structured):
    assert content_of(record_of(value))["is_structured"] is is_structured
