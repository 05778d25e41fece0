"""The log of a node: lines for people or programs on standard error, each with the node id."""

import json
import logging
import re
import sys
from typing import TYPE_CHECKING, Final

from loguru import logger

from cluster.config import Config
from cluster.core.telemetry.log_throttle import LogThrottle

if TYPE_CHECKING:
    from loguru import Message, Record

_STANDARD_FIELDS: Final = frozenset({"node", "peer", "audit"})
"""Extra fields that a text line does not repeat: they are in the line or its text anyway."""
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def set_up_logging(config: Config) -> None:
    """Write log lines of the configured level to standard error, each with the id of the node."""
    as_json = config.log_format == "json"
    logger.remove()
    logger.configure(extra={"node": config.node_id}, patcher=None if as_json else _keep_apart)
    # `diagnose` would print the values of variables, including keys and values of users.
    logger.add(
        _write_json if as_json else sys.stderr,
        level=config.log_level.upper(),
        format=_text_format,
        backtrace=False,
        diagnose=False,
    )
    # The actor runtime and other libraries use only the standard `logging`.
    logging.basicConfig(handlers=[_PassOn()], level=logging.WARNING, force=True)
    logging.captureWarnings(True)


class _PassOn(logging.Handler):
    """Writes lines of the standard `logging` to the node's log.

    Lines that a library repeats are counted, even if the figures in them differ.
    """

    def __init__(self) -> None:
        super().__init__()
        self._lines: Final = LogThrottle()

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = record.getMessage()
        except Exception:  # noqa: BLE001 - the library's mistake, as in all handlers of `logging`
            text = f"{record.msg} (its arguments do not match)"
        repeats_suffix = self._lines.suffix(f"{record.name} {record.msg}", record.created)
        if repeats_suffix is None:  # this repeat is only counted
            return
        try:
            level: str | int = logger.level(record.levelname).name
        except ValueError:  # a level that the library has defined
            level = record.levelno
        with_its_name = logger.patch(lambda found: found.update({"name": record.name}))
        with_its_name.opt(exception=record.exc_info).log(level, "{}{}", text, repeats_suffix)


def _keep_apart(record: "Record") -> None:
    """Escape control characters and indent further lines.

    So a peer's text can neither look like a line of this node nor control a terminal.
    """
    message = _CONTROLS.sub(lambda found: repr(found[0])[1:-1], record["message"])
    record["message"] = message.replace("\n", "\n    ")


def _text_format(record: "Record") -> str:
    rest = (name for name in record["extra"] if name not in _STANDARD_FIELDS)
    extra = "".join(f" {name}={{extra[{name}]}}" for name in rest)
    return (
        "{time:YYYY-MM-DD HH:mm:ss.SSS} <level>{level: <7}</level> {extra[node]} "
        f"<cyan>{{name}}</cyan>: {{message}}{extra}\n{{exception}}"
    )


def _write_json(message: "Message") -> None:
    record = message.record
    line = {
        "at": record["time"].isoformat(timespec="milliseconds"),
        "level": record["level"].name.lower(),
        "module": record["name"],
        "message": record["message"],
        **record["extra"],
    }
    if record["exception"] is not None:
        line["error"] = repr(record["exception"].value)
        line["text"] = str(message)
    sys.stderr.write(json.dumps(line, default=str) + "\n")
