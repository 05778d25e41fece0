"""Runs a benchmark, and stores its unprocessed output with the commit and the hardware."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
import tomllib
from contextlib import suppress
from pathlib import Path

from cluster.bench.accounting import machine

ROOT = Path(__file__).resolve().parents[3]
RESULTS = Path(__file__).with_name("results")
LOGS = ROOT / "build" / "benchmarks"
TIMEOUT_FACTOR = 3
BUSY_TIMEOUT_FACTOR = 10
GRACE_S = 10


class BenchmarkFailed(Exception):
    """A command crashed or timed out, so the stored result was kept."""


def output_of(*command):
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def setup(programs):
    is_dirty = output_of("git", "status", "--short", "--", "*.py")
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "version": tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"],
        "commit": output_of("git", "rev-parse", "--short=8", "HEAD") + "-dirty" * bool(is_dirty),
        "cpu": model[1] if model else "unknown model",
        **machine(),
        "programs": {
            name: re.search(r"\d+\.\d+\.\d+", output_of(name, "--version"))[0] for name in programs
        },
    }


def execute(command, out, err, timeout_s):
    """Return the exit code of a Python command, after ending any servers that it left behind."""
    _, *arguments = shlex.split(command)
    with out.open("w") as stdout, err.open("w") as stderr:
        process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=ROOT,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )
    try:
        return process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        raise BenchmarkFailed(f"timed out after {timeout_s:g} s; see {out}") from None
    finally:
        process.send_signal(signal.SIGINT)
        with suppress(subprocess.TimeoutExpired):
            process.wait(GRACE_S)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run(name, benchmark, *, is_busy):
    result = setup(benchmark.programs) | {"is_busy": is_busy, "runs": []}
    LOGS.mkdir(parents=True, exist_ok=True)
    factor = BUSY_TIMEOUT_FACTOR if is_busy else TIMEOUT_FACTOR
    timeout_s = 60 * benchmark.minutes * factor / len(benchmark.commands)
    for number, command in enumerate(benchmark.commands, 1):
        out, err = LOGS / f"{name}-{number}.out", LOGS / f"{name}-{number}.err"
        began = time.monotonic()
        code = execute(command, out, err, timeout_s)
        text = out.read_text()
        # An uncaught exception has the same exit code as a missed target.
        has_crashed = code and "Traceback (most recent call last)" in err.read_text()
        if code not in benchmark.exit_codes or has_crashed or not text:
            raise BenchmarkFailed(f"failed with exit code {code}; see {out} and {err}")
        output = json.loads(text) if text.startswith("{") else text.splitlines()
        seconds = round(time.monotonic() - began)
        result["runs"].append({"command": command, "seconds": seconds, "output": output})
    text = json.dumps(result, indent=1, ensure_ascii=False)
    (RESULTS / f"{name}.json").write_text(text + "\n", "utf-8")


def stored(name):
    return json.loads((RESULTS / f"{name}.json").read_text("utf-8"))


def outputs(name):
    return [each["output"] for each in stored(name)["runs"]]
