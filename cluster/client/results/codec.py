"""Decides how the results of one cached function are stored, and which stored ones it may use.

A plain result is stored as `set` would store it. Any other one is stored as a tree, which names its
classes by their fingerprints. A process builds only objects of classes that it knows for this
function: those that the return annotation leads to, and those that the function has returned in
this process. A result with any other class, or with another shape of one, is computed again.

Any thread may call this module. A race can only cost a further call of the function.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final

from cluster.client._interruption import is_of_signal_handler
from cluster.client.methods.loading.load_codec import (
    NOT_ACCEPTED,
    CopyDiffers,
    LoadCodec,
    check_copy,
)
from cluster.client.results.annotations import Expected, expected_of
from cluster.client.results.forms import STANDARD_FORMS, Form, form_of_class
from cluster.client.results.trees import decode_tree, encode_tree, is_tree
from cluster.client.values import ValueCodec, record_of
from cluster.errors import InvalidValue

RETURNED_CLASSES_MAX: Final = 1_000
"""Classes of which a process remembers that one function has returned them."""


class ResultCodec(LoadCodec):
    """Encodes and decodes the results of one function.

    The annotation is read at the first call, since it may name classes that are defined later.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function: Final = function
        self._returned: Final = dict[str, Form]()
        self._undeclared: Final = set[type]()
        """The types of the results that the function has returned against its annotation."""

    @cached_property
    def _expected(self) -> Expected:
        return expected_of(self._function)

    @cached_property
    def _declared(self) -> dict[str, Form]:
        """The forms of the classes that the annotation leads to, by name."""
        forms = map(form_of_class, self._expected.reachable_classes())
        return {form.name: form for form in forms if form is not None}

    @cached_property
    def _expects_objects(self) -> bool:
        """Whether the annotation names a class whose objects are no plain values."""
        return any(kind is tuple or form_of_class(kind) for kind in self._expected.named_classes())

    def encode(self, values: ValueCodec, value: Any) -> bytes:
        """Encode a result as a plain value if that is faithful, and else as a tree."""
        if not self._fits(value):
            self._note_undeclared(type(value))
        try:
            return super().encode(values, value)
        except (InvalidValue, CopyDiffers):
            if values.has_serializer:  # it may encrypt, so no result goes around it
                raise
        return self._encode_tree(value)

    def decode(self, values: ValueCodec, record: bytes) -> Any:
        """Decode a plain value or a tree."""
        if not is_tree(record):
            return values.decode(record)
        with _as_invalid_value("a result cannot be built from its stored form"):
            result = decode_tree(record, self._form_named)
        if not self._fits(result):
            raise InvalidValue(NOT_ACCEPTED)
        return result

    def accepts(self, value: Any, /) -> bool:
        """Whether a value fits the annotation, if that names classes.

        An earlier release of the function may have stored a dict in place of a model.
        """
        return not self._expects_objects or self._fits(value)

    def _fits(self, result: Any) -> bool:
        return self._expected.fits(result) or type(result) in self._undeclared

    def _note_undeclared(self, kind: type) -> None:
        if len(self._undeclared) >= RETURNED_CLASSES_MAX:
            self._undeclared.clear()
        self._undeclared.add(kind)

    def _encode_tree(self, result: Any) -> bytes:
        with _as_invalid_value("it cannot be taken apart and built again"):
            body, forms = encode_tree(result)
            self._remember(forms)
            copy = decode_tree(record_of(body), self._form_named)
        check_copy(result, copy)
        return body

    def _remember(self, forms: list[Form]) -> None:
        if len(self._returned) >= RETURNED_CLASSES_MAX:
            self._returned.clear()
        self._returned.update({form.name: form for form in forms})

    def _form_named(self, name: str) -> Form:
        form = STANDARD_FORMS.get(name) or self._returned.get(name) or self._declared.get(name)
        if form is None:
            shown = name.partition("#")[0]
            raise InvalidValue(
                f"a stored result has the class {shown!r:.200}, which has changed, or which the "
                "return annotation does not lead to"
            )
        return form


@contextmanager
def _as_invalid_value(what: str) -> Iterator[None]:
    """Turn the errors of stored data and of the program's classes into `InvalidValue`."""
    try:
        yield
    except InvalidValue:
        raise
    except Exception as error:
        if is_of_signal_handler(error):
            raise
        raise InvalidValue(f"{what} ({type(error).__name__})") from error
