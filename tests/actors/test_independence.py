"""`actors` learns the names of an application only from its vocabulary."""

import ast
from pathlib import Path

import attrs

import actors
from actors._old_phrases import OLD_VOCABULARY
from actors.tracing import TraceLog, TraceReader, write_ring
from cluster.services.inboxes import NodeRefs
from cluster.services.vocabulary import VOCABULARY

PACKAGE = Path(actors.__file__).parent
HOMONYMS = {
    "_vocabulary.py": {"disk"},  # the code of a cause
    "_episodes.py": {"peers"},  # a field of decisions
    "_messaging/ref.py": {"refused"},  # a full mailbox
    "introspection.py": {"refused"},
    "_runtime/incarnation.py": {"expired"},  # a message past its deadline
    "_calls/key_results.py": {"expired"},  # a `KeyEffect`
}
"""The words to which `actors` gives a meaning of its own."""


def strings_in(path):
    constants = (
        x.value for x in ast.walk(ast.parse(path.read_text())) if isinstance(x, ast.Constant)
    )
    texts = (x.decode("latin-1") if isinstance(x, bytes) else x for x in constants)
    return {each.strip("/") for each in texts if isinstance(each, str)}


def test_only_the_table_for_old_files_has_names_of_the_cluster():
    names = {name for role in attrs.astuple(VOCABULARY, recurse=False) for name in role}
    names |= {each.phrase for each in VOCABULARY.terms.values()}
    names |= attrs.fields_dict(NodeRefs).keys()
    found = {
        path.relative_to(PACKAGE).as_posix(): shared
        for path in PACKAGE.rglob("*.py")
        if (shared := strings_in(path) & names)
    }
    assert {"blocked", "contention", ":lock", "front_door"} <= found.pop("_old_phrases.py")
    assert found == HOMONYMS


def test_that_table_does_not_apply_to_new_files(tmp_path):
    write_ring(TraceLog("n1", prefix=1, clock=lambda: 0.0), tmp_path / "n1")
    with TraceReader(tmp_path / "n1") as reader:
        assert reader.header.vocabulary.as_json() == '{"terms": {}}'
    with TraceReader(min(Path(__file__).with_name("views").glob("traces-0.2.0/*"))) as reader:
        assert reader.header.vocabulary is OLD_VOCABULARY
