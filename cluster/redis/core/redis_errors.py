"""The errors that Redis gives, too. A node's every other error counts as a refusal.

A command that answers with one of these texts promises that Redis refuses the same call. For an
option or a size that only nodes lack, write an error in other words.
"""

import re
from typing import Final

_CODES: Final = (
    "BUSYGROUP", "INVALIDOBJ", "NOAUTH", "NOGROUP", "NOPERM", "NOPROTO", "NOSCRIPT", "NOTBUSY",
    "WRONGPASS", "WRONGTYPE",
)  # fmt: skip
_STARTS: Final = (
    # numbers and arguments
    "syntax error",
    "wrong number of arguments",
    "unknown subcommand or wrong number of arguments",
    "value is not an integer",
    "value is not a valid float",
    "value is NaN or Infinity",
    "value is out of range,",
    "timeout is ",
    "invalid cursor",
    "count should be greater than",
    "numkeys should be greater than 0",
    "Number of keys can't be ",
    "at least 1 input key is needed",
    *(f"{option} can't be negative" for option in ("COUNT", "LIMIT", "MAXLEN")),
    # keys, strings and bits
    "no such key",
    "source and destination objects are the same",
    "invalid expire time",
    "Unsupported option",
    "NX and XX, GT or LT options",
    "GT and LT options",
    "offset is out of range",
    "decrement would overflow",
    "increment or decrement would overflow",
    "increment would produce NaN",
    "bit is not an integer",
    "bit offset is not an integer",
    "The bit argument must be",
    "BITOP NOT must be called",
    "BITFIELD_RO only supports",
    "Invalid bitfield type",
    "Invalid OVERFLOW type",
    # collections
    "index out of range",
    "RANK can't be zero",
    "hash value is not ",
    "XX and NX options",
    "GT, LT, and/or NX options",
    "INCR option supports",
    "resulting score is not a number",
    "min or max ",
    "weight value is not a float",
    "NOVALUES option can only be used",
    # hash fields
    "FIELDS ",
    "Mandatory argument FIELDS",
    "missing FIELDS argument",
    "missing expire time",
    "Number of fields must be",
    "invalid number of fields",
    "Parameter `numFields`",
    "The `numfields` parameter",
    "Multiple condition flags",
    "Only one of ",
    "unknown argument: ",
    # streams
    "Invalid stream ID",
    "invalid start ID",
    "invalid end ID",
    "The ID specified in XADD",
    "The stream has exhausted",
    "The MAXLEN argument",
    "The LIMIT argument",
    "The XGROUP subcommand requires",
    *(f"The {sign} ID is meaningless" for sign in "$+"),
    "Missing GROUP option",
    "Unbalanced '",
    "value for ENTRIESREAD",
    "Invalid min-idle-time argument",
    *(f"Invalid {option} option argument" for option in ("IDLE", "RETRYCOUNT", "TIME")),
    "Unrecognized XCLAIM option",
    "COUNT must be > 0",
    # transactions and scripts
    "MULTI calls can not be nested",
    "DISCARD without MULTI",
    "EXEC without MULTI",
    "WATCH inside MULTI",
    "Error compiling script",
    "Invalid script shebang",
    "Unexpected engine in script shebang",
    "Unexpected flag in script shebang",
    "Unknown lua shebang option",
    "Can not execute a script with write flag",
    "Write commands are not allowed from read-only scripts",
    "Wrong number of args calling Redis command",
    "SCRIPT FLUSH only support",
    # connections and the server
    "Can't execute '",
    "AUTH <password> called without",
    "Protocol version is not",
    "Syntax error in HELLO option",
    "Client names cannot contain",
    "lib-name cannot contain",
    "lib-ver cannot contain",
    "Unrecognized option",
    "Unknown client type",
    "client-id should be greater",
    "Invalid client ID",
    "maxage ",
    "CONFIG SET failed",
    "No such client",
    "No such master",
    "Invalid command specified",
    "Invalid number of arguments specified",
    "The command has no key arguments",
    "WAITAOF cannot be used when numlocal",
)
"""How they go on after `ERR`."""

_OF_REDIS: Final = re.compile(
    rf"(?:{'|'.join(_CODES)}) "
    r"|OOM command not allowed when used memory"
    r"|EXECABORT Transaction discarded because of previous errors"
    rf"|(?:ERR )?(?:{'|'.join(map(re.escape, _STARTS))}|value is out of range\s*$)"
)


def is_error_of_redis(error: str) -> bool:
    """Whether Redis has an error, given with its code or as the reason of an `EXECABORT`."""
    return _OF_REDIS.match(error) is not None
