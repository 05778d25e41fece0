"""The files, folders and modules that the manual, docstrings and comments name exist.

A name may be short. It is looked up from the root, `cluster/` and `cluster/core/`, from each folder
around the file that gives it, and in a page from each folder that the page names. A name that a
module defines may follow the bare name of that module, as in `clock.ballot`.
"""

import functools
import os
import posixpath
import re
import sys
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PRODUCT = ("actors", "chaos", "cluster")
TOPS = (*PRODUCT, "docs", "tests", ".ci", ".github")
BASES = ("", "cluster", "cluster/core")

FOREIGN_PACKAGES = {*sys.stdlib_module_names, "flask", "trio"}
VARIABLES = {"cache", "hypercache_cluster", "load", "node", "nodes", "world"}
FILE_ENDINGS = {"hc", "html", "json", "lock", "partial", "stat", "token", "toml", "trace", "yaml"}
LOOKALIKES = {
    # files that users write or build
    *("conftest.py", "crash.py", "dist/", "drain.env", "old_shop.py", "shop.py"),
    *("costs/jobs.py", "manage.py", "sales/jobs.py", "cluster/services/census.py"),
    # a file of a data directory
    "journal.reserve",
    # an attribute of FastAPI
    "app.state",
    # IDs of Django checks
    "hypercache.W002",
    # a Kubernetes object
    "statefulset/hypercache",
    # functions of Lua scripts
    *("redis.call", "redis.error_reply", "redis.pcall", "redis.setresp", "redis.sha1hex"),
    *("redis.status_reply", "redis.REDIS_VERSION", "redis.REDIS_VERSION_NUM"),
    # files of control groups
    *("memory.high", "memory.max"),
    # media types
    *("application/json", "application/msgpack"),
    # host names
    *("hypercache.default.svc", "tasks.NAME"),
    # values in logs and spans, which stay when modules move
    *("cluster.gateway.access_control", "hypercache.chain"),
}
"""What looks like a name of one of our files or modules, and is none."""

QUOTED = re.compile(r"`([^`\n]+)`")
LINK = re.compile(r"\]\(([\w./-]+)(?:#[^)]*)?\)")
LINKED_FILE_NAME = re.compile(r"\[`(\w+\.py)`\](?=\([\w./-]*/\1\))")
FULL_PATH = re.compile(r"(?<![\w./-])(?:actors|chaos|cluster|docs|tests)/[\w./-]*[\w/](?![\w<{*-])")
IMPORTED = re.compile(r"(?:from|import|-m) ((?:actors|chaos|cluster|docs|tests)(?:\.\w+)+)")
SHORT_PATH = re.compile(r"\w[\w./-]*(?:\.py|\.md|\.lua|/)")
PATH_OF_FOLDER = re.compile(r"\w+(?:/\w+)+")
DOTTED = re.compile(r"[a-z_]\w*(?:\.\w+)+")


class Tree:
    """The files and folders of the project, by their paths from the root."""

    def __init__(self):
        self.files = {path.name for path in ROOT.iterdir() if path.is_file()}
        for top in TOPS:
            for folder, _, names in os.walk(ROOT / top):
                path = Path(folder).relative_to(ROOT).as_posix()
                self.files.update(f"{path}/{name}" for name in names if not name.endswith(".pyc"))
        self.folders = {folder for file in self.files for folder in folders_around(file)}
        self.sources = sorted(
            file for file in self.files if file.startswith(PRODUCT) and file.endswith(".py")
        )
        self.modules = defaultdict(list)
        """The sources by the bare names of their modules."""
        for file in self.sources:
            self.modules[Path(file).stem].append(file)
        self.packages = {Path(file).parent.name for file in self.sources}

    def has_path(self, path, bases):
        paths = (posixpath.normpath(posixpath.join(base, path)) for base in bases)
        return any(each in self.files or each in self.folders for each in paths)

    def has_dotted(self, name, bases):
        names = name.split(".")
        if any(self._has_below(base, names) for base in bases):
            return True
        return any(defines(file, names[1]) for file in self.modules.get(names[0], ()))

    def _has_below(self, folder, names):
        if not names:
            return True
        path = posixpath.join(folder, names[0])
        if path in self.folders:
            return self._has_below(path, names[1:])
        if f"{path}.py" in self.files:
            return len(names) == 1 or defines(f"{path}.py", names[1])
        package = f"{folder}/__init__.py"
        return package in self.files and defines(package, names[0])

    def is_path(self, word):
        if SHORT_PATH.fullmatch(word):
            return True
        return bool(PATH_OF_FOLDER.fullmatch(word)) and self._is_ours(word.split("/"))

    def is_dotted(self, word):
        names = word.split(".")
        if not DOTTED.fullmatch(word) or names[0] in VARIABLES or names[-1] in FILE_ENDINGS:
            return False
        return self._is_ours(names)

    def _is_ours(self, names):
        """One of the first two names is enough, since the other one may be out of date."""
        if names[0] in FOREIGN_PACKAGES:
            return False
        return any(name in self.packages or name in self.modules for name in names[:2])


def folders_around(file):
    while file := posixpath.dirname(file):
        yield file


@functools.cache
def text_of(file):
    return (ROOT / file).read_text()


def defines(file, name):
    """Whether a module defines or exports a name."""
    forms = (
        f"def {name}(",
        f"def {name}[",
        f"class {name}(",
        f"class {name}[",
        f"type {name}[",
        f"class {name}:",
        f"{name}: ",
        f"{name} = ",
        f'"{name}"',
    )
    return any(form in text_of(file) for form in forms)


def missing_in(tree, file, text):
    """Return the names in the text of a file that lead nowhere."""
    quoted = QUOTED.findall(LINKED_FILE_NAME.sub("[]", text))
    words = {word for each in quoted for word in each.split()}
    paths = set(filter(tree.is_path, words))
    for line in text.splitlines():
        if "/" in line:  # this saves most of the time
            paths.update(FULL_PATH.findall(line))
    dotted = set(filter(tree.is_dotted, words - paths))
    bases = [*BASES, *folders_around(file)]
    missing = set()
    if file.endswith(".md"):
        dotted.update(IMPORTED.findall(text))
        here = posixpath.dirname(file)
        missing.update(link for link in LINK.findall(text) if not tree.has_path(link, [here]))
        named = {posixpath.join(base, path).rstrip("/") for base in BASES for path in paths}
        bases += named & tree.folders
    missing.update(path for path in paths if not tree.has_path(path, bases))
    missing.update(name for name in dotted if not tree.has_dotted(name, bases))
    return missing - LOOKALIKES


@pytest.fixture(scope="module")
def tree():
    return Tree()


def test_all_that_is_named_exists(tree):
    pages = [file for file in tree.files if file.startswith("docs/") and file.endswith(".md")]
    assert len(pages) > 100
    missing = {
        (file, name)
        for file in ("README.md", "CONTRIBUTING.md", "tests/README.md", *pages, *tree.sources)
        for name in missing_in(tree, file, text_of(file))
    }
    assert sorted(missing) == [], "mend these names, or add them to LOOKALIKES"


@pytest.mark.parametrize(
    ("true", "false"),
    [
        ("`cluster/core/storage/table.py`", "`cluster/core/table.py`"),
        ("See docs/glossary.md.", "See docs/words.md."),
        ("`core/storage`", "`core/store`"),
        ("`table.py` in `core/storage/`", "`table.py` in `core/ring/`"),
        ("`storage.table`", "`store.table`"),
        ("`storage.table.RecordTable`", "`storage.table.Records`"),
        ("`clock.ballot`", "`clock.vote`"),
        ("from cluster.client import connect", "from cluster.clients import connect"),
        ("[words](glossary.md#requests)", "[words](words.md#requests)"),
    ],
)
def test_a_false_name_is_noticed(tree, true, false):
    assert not missing_in(tree, "docs/page.md", true)
    assert missing_in(tree, "docs/page.md", false)
