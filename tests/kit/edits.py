"""Plants a bug by an edit: in `file`, the text `old` within a function becomes `new`."""

import ast
import contextlib
import functools
import importlib
import inspect
from types import CodeType

_parse = functools.lru_cache(maxsize=8)(ast.parse)  # consecutive mutants often edit the same file


def _codes(code):
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield each
            yield from _codes(each)


def _function_at(tree, line):
    """The names that lead to the outermost function around a line."""
    node = next(each for each in tree.body if each.lineno <= line <= each.end_lineno)
    return [node.name, *(_function_at(node, line) if isinstance(node, ast.ClassDef) else ())]


@contextlib.contextmanager
def edited(name, *edits):
    """Swap the code of the edited functions, so that all their importers get the mutant."""
    sources = {}
    with contextlib.ExitStack() as undo:
        for edit in edits:
            module = importlib.import_module(edit["file"].removesuffix(".py").replace("/", "."))
            source = sources.get(module) or inspect.getsource(module)
            assert source.count(edit["old"]) == 1, f"the code has changed: adapt the mutant {name}"
            line = source.count("\n", 0, source.index(edit["old"])) + 1
            path = _function_at(_parse(source), line)
            function = functools.reduce(inspect.getattr_static, path, module)
            function = inspect.unwrap(getattr(function, "fget", function))
            undo.callback(setattr, function, "__code__", function.__code__)
            sources[module] = source.replace(edit["old"], edit["new"])
            codes = _codes(compile(sources[module], module.__file__, "exec"))
            function.__code__ = next(each for each in codes if each.co_qualname == ".".join(path))
        yield
