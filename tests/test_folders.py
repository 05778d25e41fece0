"""Folders stay small, and each says what belongs in it."""

import ast
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).parents[1]
PRODUCT = ("actors", "cluster", "chaos")
MODULES_MAX = 15


def modules_by_folder(*tops):
    paths = (path for top in tops for path in (ROOT / top).rglob("*.py"))
    return Counter(path.parent for path in paths if path.name != "__init__.py")


def test_only_the_catalogue_of_scenarios_has_more_than_15_modules():
    counts = modules_by_folder(*PRODUCT, "tests")
    large = [folder for folder, count in counts.items() if count > MODULES_MAX]
    assert large == [ROOT / "chaos" / "scenarios"]


def test_each_folder_of_the_product_has_a_docstring():
    folders = modules_by_folder(*PRODUCT)
    assert len(folders) > 50
    for folder in folders:
        assert ast.get_docstring(ast.parse((folder / "__init__.py").read_text())), folder
