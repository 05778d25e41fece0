"""Finds the mutable objects that two actors of a running node can both reach.

The walk begins at each behaviour and at the variables of its tasks. It follows attributes, slots,
containers, closures and bound methods. It ends at the runtimes (`actors`, trio's scheduler), at
classes and at modules, so it does not see global variables.
"""

import enum
import functools
import gc
import inspect
import re
import types
from collections import deque
from pathlib import PurePath

import attrs
import trio

from actors.introspection import actors

LEAVES = (
    *(types.NoneType, int, float, str, bytes, range, enum.Enum, re.Pattern, PurePath),
    *(type, types.ModuleType, types.CodeType, types.WrapperDescriptorType),
)
RUNTIME = trio.lowlevel.Task, trio.Nursery, trio.lowlevel.TrioToken
FIXED = (
    *(tuple, frozenset, functools.partial, types.FunctionType, types.MethodType),
    *(types.BuiltinFunctionType, types.MethodWrapperType),
)


def attributes(thing):
    """Return the attributes of an object, whether it keeps them in a dict or in slots."""
    found = dict(getattr(thing, "__dict__", {}))
    for kind in type(thing).__mro__:
        for name, slot in vars(kind).items() if "__slots__" in vars(kind) else ():
            if isinstance(slot, types.MemberDescriptorType) and hasattr(thing, name):
                found[name] = getattr(thing, name)
    return found


def is_ours(thing):
    return type(thing).__module__.startswith(("cluster.", "chaos.", "tests."))


def parts(thing):
    """Return the objects that one refers to, each with the name of that step."""
    if isinstance(thing, types.FunctionType):
        cells = zip(thing.__code__.co_freevars, thing.__closure__ or (), strict=True)
        closed = [(f"<{name}>", each) for name, cell in cells for each in gc.get_referents(cell)]
        defaults = [*(thing.__defaults__ or ()), *(thing.__kwdefaults__ or {}).values()]
        return closed + [("<default>", each) for each in defaults]
    if isinstance(thing, functools.partial):
        return [("<partial>", each) for each in (thing.func, *thing.args, *thing.keywords.values())]
    if is_ours(thing) and not isinstance(thing, (dict, list, tuple, set, deque)):
        return [(f".{name}", each) for name, each in attributes(thing).items()]
    step = f"<{thing.__name__}>" if isinstance(thing, types.MethodType) else "[]"
    return [(step, each) for each in gc.get_referents(thing)]


@functools.cache
def final_names(kind):
    return set(re.findall(r"self\.(\w+): Final", inspect.getsource(kind)))


def is_mutable(thing):
    """Whether an object itself can change: it is not frozen, and not all attributes are `Final`."""
    kind = type(thing)
    if isinstance(thing, FIXED) or kind is object or kind.__setattr__ is Sharing.__setattr__:
        return False
    if not is_ours(thing) or isinstance(thing, (dict, list, set, deque)):
        return True
    return not final_names(kind).issuperset(attributes(thing))


@attrs.frozen
class Sharing:
    """A mutable object, and by actor the way to it."""

    thing: object = attrs.field(repr=lambda thing: type(thing).__qualname__)
    ways: dict


def variables(task):
    """Yield the variables of a task and of all tasks below it, up to those of other actors."""
    for frame, _ in task.iter_await_frames():
        if frame.f_globals["__name__"].startswith(("cluster.", "tests.")):
            for name, each in frame.f_locals.items():
                yield f"{frame.f_code.co_name}():{name}", each
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            if not child.name.endswith("/*"):  # the supervisor of an actor's children
                yield from variables(child)


def walk(roots, is_end):
    """Return by id each object that can be reached, a shortest way to it, and its holder's id."""
    found, waiting = {}, deque((way, thing, None) for way, thing in roots)
    while waiting:
        way, thing, holder = waiting.popleft()
        is_runtime = isinstance(thing, RUNTIME) or type(thing).__module__.startswith(
            ("actors.", "trio._core.")
        )
        if id(thing) in found or is_runtime or isinstance(thing, LEAVES) or is_end(thing):
            continue
        found[id(thing)] = thing, way, holder
        if not isinstance(thing, trio.CancelScope):  # its parts are the scheduler's
            waiting.extend((way + step, each, id(thing)) for step, each in parts(thing))
    return found


def shared(node, is_allowed):
    """Return the outermost shared objects. A walk ends where `is_allowed(actor, object)`."""
    reached, ways = {}, {}
    for actor in actors(node.system.introspect()):
        running, name = node.system.cell(actor.path).current, actor.path.rpartition("/")[2]
        roots = [("self", running._behaviour), *variables(running._nursery.parent_task)]
        reached[name] = walk(roots, functools.partial(is_allowed, name))
        for key, (thing, way, _) in reached[name].items():
            ways.setdefault(key, Sharing(thing, {})).ways[name] = way
    found = {key: each for key, each in ways.items() if len(each.ways) > 1}
    found = {key: each for key, each in found.items() if is_mutable(each.thing)}

    def is_outermost(name, key):
        while (key := reached[name][key][2]) is not None:
            if key in found:
                return False
        return True

    return [
        each for key, each in found.items() if any(is_outermost(name, key) for name in each.ways)
    ]
