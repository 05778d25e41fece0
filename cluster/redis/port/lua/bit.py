"""The library `bit`: operations on signed integers of 32 bits."""

import operator
import struct
from collections.abc import Callable, Sequence
from functools import reduce
from typing import Any, Final

from cluster.redis.port.lua.bridge import Bridge, Function, Library

_BITS: Final = 32
_ALL: Final = (1 << _BITS) - 1
_SIGN: Final = 1 << (_BITS - 1)
_DIGITS: Final = 8
_ROUNDING: Final = 2.0**52 + 2.0**51
"""A sum with this has the nearest integer in its lowest bits."""


def _bits(bridge: Bridge, arguments: Sequence[Any], at: int) -> int:
    """An argument as an integer without a sign."""
    packed = struct.pack("<d", bridge.number(arguments, at) + _ROUNDING)
    return int.from_bytes(packed[:4], "little")


def _signed(bits: int) -> int:
    return ((bits & _ALL) ^ _SIGN) - _SIGN


def _unary(change: Callable[[int], int]) -> Function:
    return lambda bridge, arguments: [_signed(change(_bits(bridge, arguments, 0)))]


def _variadic(join: Callable[[int, int], int]) -> Function:
    def function(bridge: Bridge, arguments: Sequence[Any]) -> list[int]:
        every = [_bits(bridge, arguments, at) for at in range(max(1, len(arguments)))]
        return [_signed(reduce(join, every))]

    return function


def _moved(move: Callable[[int, int], int]) -> Function:
    def function(bridge: Bridge, arguments: Sequence[Any]) -> list[int]:
        return [_signed(move(_bits(bridge, arguments, 0), _bits(bridge, arguments, 1) % _BITS))]

    return function


def _tohex(bridge: Bridge, arguments: Sequence[Any]) -> list[bytes]:
    """The last digits; in capitals if their number is negative."""
    text = b"%08x" % _bits(bridge, arguments, 0)
    digits = _signed(_bits(bridge, arguments, 1)) if len(arguments) > 1 else _DIGITS
    text = text[max(0, _DIGITS - abs(digits)) :]
    return [text.upper() if digits < 0 else text]


FUNCTIONS: Final[Library] = {
    "tobit": _unary(int),
    "bnot": _unary(operator.invert),
    "bswap": _unary(lambda bits: int.from_bytes(bits.to_bytes(4, "little"), "big")),
    "band": _variadic(operator.and_),
    "bor": _variadic(operator.or_),
    "bxor": _variadic(operator.xor),
    "lshift": _moved(operator.lshift),
    "rshift": _moved(operator.rshift),
    "arshift": _moved(lambda bits, by: _signed(bits) >> by),
    "rol": _moved(lambda bits, by: bits << by | bits >> (_BITS - by)),
    "ror": _moved(lambda bits, by: bits >> by | bits << (_BITS - by)),
    "tohex": _tohex,
}
