"""Compares what `--json` prints with what a release has printed, which is in `stored/`.

Programs of users read this output. An object may gain fields, but no field may go or change its
type, and a view may not print other rows: a new view gets a new flag.

Never edit a stored file. For a new case, run its test with `STORE_OUTPUT=1` on the code of the
release that brings it. This writes only the files that do not exist yet.
"""

import json
import os
from pathlib import Path

STORED = Path(__file__).with_name("stored")
TYPES = {
    dict: "object",
    list: "array",
    str: "string",
    int: "number",
    float: "number",
    bool: "boolean",
    type(None): "null",
}


def documents_in(text):
    """Return the JSON document of each line."""
    return [json.loads(line) for line in text.splitlines()]


def check_values(name, documents, varying=()):
    """Fail unless these are the stored documents. Of `varying` fields only the type counts."""
    lines = _stored_lines(f"{name}.jsonl", map(json.dumps, documents))
    assert list(differences([json.loads(line) for line in lines], documents, varying)) == []


def check_fields(name, document):
    """Fail unless a document, whose values are measured, has all stored fields and types."""
    fields = set(fields_of(document))
    stored = _stored_lines(f"{name}.fields", sorted(fields))
    # A field that had no value in the release's run may have one in this run.
    fields |= {f"{each.rpartition(' ')[0]} null" for each in fields}
    assert [each for each in stored if each not in fields] == []


def differences(stored, printed, varying=(), path=""):
    """Yield a line for each place at which a reader of `stored` would find something else."""
    if TYPES[type(stored)] != TYPES[type(printed)]:
        yield f"{path}: {printed!r} has not the type of {stored!r}"
    elif isinstance(stored, dict):
        for name, value in stored.items():
            if name in printed:
                yield from differences(value, printed[name], varying, f"{path}.{name}")
            else:
                yield f"{path}.{name} is missing"
    elif isinstance(stored, list):
        if len(stored) != len(printed):
            yield f"{path}: {len(printed)} rows in place of {len(stored)}"
        for place, pair in enumerate(zip(stored, printed, strict=False)):
            yield from differences(*pair, varying, f"{path}[{place}]")
    elif stored != printed and path.rpartition(".")[2] not in varying:
        yield f"{path}: {printed!r} in place of {stored!r}"


def fields_of(value, path="$"):
    """Yield the path and the type of everything in a document; rows of an array share a path."""
    yield f"{path} {TYPES[type(value)]}"
    if isinstance(value, dict):
        for name, each in value.items():
            yield from fields_of(each, f"{path}.{name}")
    elif isinstance(value, list):
        for each in value:
            yield from fields_of(each, f"{path}[]")


def _stored_lines(name, printed):
    file = STORED / name
    if os.environ.get("STORE_OUTPUT") and not file.exists():
        file.write_text("".join(f"{line}\n" for line in printed))
    lines = file.read_text().splitlines()
    assert lines, f"{file} is empty, so it would check nothing"
    return lines
