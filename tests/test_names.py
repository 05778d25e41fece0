"""Public class names are unique, so that a search finds the right class.

This file also checks the documentation for merge conflict markers.
"""

import ast
import re
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]

ALIKE = {
    "Cache",  # the name of the class in each client and framework backend
    "World",  # the name of the test environment for actors, the explorer and scenarios
}


def test_no_page_holds_the_marks_of_a_merge_that_was_not_finished():
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    assert len(pages) > 20
    marks = re.compile(r"^(<{7}|>{7}) ", re.MULTILINE)
    assert [str(page) for page in pages if marks.search(page.read_text())] == []


@pytest.mark.slow
def test_no_two_public_classes_share_a_name():
    places = defaultdict(list)
    for top in ("actors", "cluster", "chaos"):
        for path in sorted((ROOT / top).rglob("*.py")):
            for node in ast.parse(path.read_text()).body:
                if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                    places[node.name].append(str(path.relative_to(ROOT)))
    assert len(places) > 500
    assert {name: found for name, found in places.items() if len(found) > 1}.keys() == ALIKE
