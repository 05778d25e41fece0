"""The tests in the guide for Redis users find their bugs, and pass after the fixes."""

import re
import socket
from pathlib import Path

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

GUIDE = (Path(__file__).parents[2] / "docs" / "testing-redis.md").read_text()
# If the simulation failed to redirect them, the examples must still not leave this machine.
FILES = {
    name: code.replace("redis.example.com", "127.0.0.1:1")
    for code, name in re.findall(r"```python\n(# (\S+)\n.*?)```", GUIDE, re.DOTALL)
}
CELERY = FILES.pop("test_invoices.py")


@pytest.mark.nightly
def test_the_celery_example_finds_a_lost_task(tmp_path):
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        code = CELERY.replace("127.0.0.1:1", "{}:{}".format(*held.getsockname()))
        (tmp_path / "test_invoices.py").write_text(code)
        out = run_pytest(tmp_path)
    assert ("assert [] == [7]" in out, "BRPOP" in out) == (True, True), out
    assert "replay differed" not in out


def test_the_examples_fail_as_shown_and_the_fix_holds(tmp_path):
    for name, code in FILES.items():
        (tmp_path / name).write_text(code)
    fixed = FILES["test_coupons.py"].replace("store.get(code)", "store.delete(code)")
    (tmp_path / "test_fixed.py").write_text(fixed.replace("redis=True", "redis=True, seeds=3"))
    out = re.sub(r"PYTHONHASHSEED=\d+ ", "", run_pytest(tmp_path, "-W", "error"))
    assert ("2 failed, 1 passed" in out, out.count("E       AssertionError: assert 2 <= 1")) == (
        True,
        2,
    ), out
    shown = re.search(r"```text\n(.*?)```", GUIDE, re.DOTALL)[1]
    for part in re.split(r"E +(?:[\d.]+ s)?|\.\.\.", shown):
        assert part.strip() in out
