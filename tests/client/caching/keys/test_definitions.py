"""Fingerprints of annotated local classes. Python 3.14 changed how annotations are stored."""

import abc
import copy
import dataclasses
import typing

import attrs
import pydantic
import pytest

from cluster.client.caching.keys.definitions import fingerprint_of_definition


@pytest.mark.parametrize(
    ("base", "decorator"),
    [
        (object, None),
        (object, dataclasses.dataclass),
        (object, attrs.define),
        (abc.ABC, dataclasses.dataclass),
        (typing.NamedTuple, None),
        (pydantic.BaseModel, None),
    ],
)
def test_a_fingerprint_depends_on_the_annotations_but_not_on_earlier_use(base, decorator):
    def define(amount_type):
        class Price(base):
            amount: amount_type = 1

        return decorator(Price) if decorator else Price

    used = define(int)
    assert typing.get_type_hints(used)["amount"] is int
    copy.copy(used())
    assert fingerprint_of_definition(used) == fingerprint_of_definition(define(int))
    assert fingerprint_of_definition(used) != fingerprint_of_definition(define(float))
