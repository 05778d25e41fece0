"""Every package has a docstring."""

import ast
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PRODUCT = ("actors", "cluster", "chaos")


@pytest.mark.slow
def test_each_folder_of_the_product_has_a_docstring():
    folders = {path.parent for top in PRODUCT for path in (ROOT / top).rglob("*.py")}
    assert len(folders) > 50
    for folder in folders:
        assert ast.get_docstring(ast.parse((folder / "__init__.py").read_text())), folder
