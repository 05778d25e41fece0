"""The log for machines, also with lines of libraries at any level."""

import json
import logging
import sys
from contextlib import contextmanager

import pytest
from loguru import logger

from actors.testing import virtual
from cluster.config import Config
from cluster.process.log import set_up_logging
from tests.cluster.kit.memory_cluster import memory_cluster


@contextmanager
def log_of_a_node(log_format="json"):
    """Set up logging like a node with this `--log-format`, and restore it afterwards."""
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    try:
        set_up_logging(Config(node_id="n7", log_format=log_format))
        yield
    finally:
        logging.captureWarnings(False)
        logging.basicConfig(handlers=handlers, level=level, force=True)
        logger.remove()
        logger.configure(extra={}, patcher=None)
        logger.add(sys.__stderr__)


def test_a_line_of_the_audit_log_is_as_the_manual_shows_it(capsys):
    with log_of_a_node("text"):
        logger.bind(audit="allowed", who="ops", what="drain", source="10.0.0.9:5").info(
            "audit: allowed"
        )
    line = capsys.readouterr().err
    assert line.endswith(": audit: allowed who=ops what=drain source=10.0.0.9:5\n")


def test_a_level_of_a_librarys_own_is_a_number(capsys):
    with log_of_a_node():
        logging.getLogger("library").log(35, "between warning and error")
    line = json.loads(capsys.readouterr().err)
    assert (line["module"], line["level"]) == ("library", "level 35")


@pytest.mark.slow
@virtual()
async def test_lines_about_a_peer_name_it_apart_from_the_text():
    lines = []
    handler = logger.add(lambda line: lines.append(line.record), format="{message}")
    try:
        async with memory_cluster() as cluster:
            cluster.kill("n3")
            await cluster.wait_reachable("n1", "n2")
    finally:
        logger.remove(handler)
    told = next(each for each in lines if each["message"] == "n3 cannot be reached")
    assert told["extra"]["peer"] == "n3"
    assert told["extra"]["node"] in {"n1", "n2"}


def test_a_library_that_repeats_itself_is_counted(capsys):
    with log_of_a_node():
        for number in range(50):
            logging.getLogger("library").warning("attempt %d failed", number)
        logging.getLogger("library").warning("something else")
    lines = [json.loads(line)["message"] for line in capsys.readouterr().err.splitlines()]
    assert lines == ["attempt 0 failed", "something else"]


def test_a_line_with_other_arguments_than_it_takes_does_not_end_who_writes_it(capsys):
    with log_of_a_node():
        logging.getLogger("library").warning("attempt %d failed", "one")
    line = json.loads(capsys.readouterr().err)
    assert line["message"] == "attempt %d failed (its arguments do not match)"
